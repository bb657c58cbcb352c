// A worker and a producer on rabbitmq-client. Usage: node app.js worker|producer
import { Connection } from 'rabbitmq-client';
import { produce, work } from '../jobs.mjs';

const queueOptions = /** @type {const} */ ({ durable: true, arguments: { 'x-queue-type': 'quorum' } });
const rabbit = new Connection(process.env.AMQP_URL);
rabbit.on('error', (error) => console.error(`connection: ${error}`));

/** @param {{ close(): Promise<void> }} client */
async function shutDown(client) {
  await client.close();
  await rabbit.close();
  process.exit();
}

if (process.argv[2] === 'worker') {
  // The library acks a message when its handler returns.
  const settings = { queue: 'jobs', queueOptions, qos: { prefetchCount: 5 } };
  const consumer = rabbit.createConsumer(settings, (message) => work(message.body));
  consumer.on('error', (error) => console.error(`consumer: ${error}`));
  process.on('SIGTERM', () => shutDown(consumer));
} else {
  const queues = [{ queue: 'jobs', ...queueOptions }];
  const publisher = rabbit.createPublisher({ confirm: true, maxAttempts: 2, queues });
  await produce((job) => publisher.send({ routingKey: 'jobs', durable: true, messageId: job }, job));
  await shutDown(publisher);
}
