// A worker and a producer on the high-level API of @cloudamqp/amqp-client. Usage: node app.js worker|producer
import { AMQPSession } from '@cloudamqp/amqp-client';
import { produce, work } from '../jobs.mjs';

const session = await AMQPSession.connect(String(process.env.AMQP_URL), {
  ondisconnect: (error) => console.error(`connection: ${error}`),
});
const queue = await session.queue('jobs', { durable: true, arguments: { 'x-queue-type': 'quorum' } });

if (process.argv[2] === 'worker') {
  // The library acks a message when its handler returns.
  await queue.subscribe({ prefetch: 5 }, (message) => work(String(message.bodyString())));
} else {
  // By default a message is persistent, and `publish` waits for its confirm.
  await produce((job) => queue.publish(job, { messageId: job }));
  await session.stop();
  process.exit();
}
