// A worker and a producer on amqp-connection-manager. Usage: node app.js worker|producer
import { connect } from 'amqp-connection-manager';
import { produce, work } from '../jobs.mjs';

const connection = connect(String(process.env.AMQP_URLS).split(','));
connection.on('disconnect', ({ err }) => console.error(`connection: ${err}`));

const channel = connection.createChannel({
  setup: (/** @type {import('amqplib').ConfirmChannel} */ opened) =>
    opened.assertQueue('jobs', { durable: true, arguments: { 'x-queue-type': 'quorum' } }),
});
channel.on('error', (error) => console.error(`channel: ${error}`));

if (process.argv[2] === 'worker') {
  await channel.consume('jobs', async (message) => {
    await work(message.content.toString());
    channel.ack(message);
  }, { prefetch: 5 });
} else {
  await produce((job) => channel.sendToQueue('jobs', Buffer.from(job), { persistent: true, messageId: job }));
  await connection.close();
  process.exit();
}
