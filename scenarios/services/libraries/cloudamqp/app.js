// A worker and a producer on the high-level API of @cloudamqp/amqp-client. Usage: node app.js worker|producer
import { AMQPSession } from '@cloudamqp/amqp-client';
import { produce, retry, work } from '../jobs.mjs';

// The session reconnects by itself, but it does not repeat a call that has failed.
const session = await retry('connect', () => AMQPSession.connect(String(process.env.AMQP_URL), {
  ondisconnect: (error) => console.error(`connection: ${error}`),
}));
const queueOptions = { durable: true, arguments: { 'x-queue-type': 'quorum' } };
const queue = await retry('declare', () => session.queue('jobs', queueOptions));

if (process.argv[2] === 'worker') {
  // The library acks a message when its handler returns.
  await retry('subscribe', () => queue.subscribe({ prefetch: 5 }, (message) => work(String(message.bodyString()))));
} else {
  // By default a message is persistent, and `publish` waits for its confirm.
  await produce((job) => queue.publish(job, { messageId: job }));
  await session.stop();
  process.exit();
}
