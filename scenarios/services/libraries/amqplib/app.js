// A worker and a producer on amqplib, with its opt-in recovery. Usage: node app.js worker|producer
import { connect } from 'amqplib';
import { produce, work } from '../jobs.mjs';

const isWorker = process.argv[2] === 'worker';
/** @type {import('amqplib').ConfirmChannel} */
let current;

/** Runs on each new connection. @param {import('amqplib').ChannelModel} model */
async function setup(model) {
  // Recovery covers only the connection. Closing it also repairs a closed channel or a cancelled consumer.
  const reconnect = () => model.close().catch(() => {});
  const channel = await model.createConfirmChannel();
  channel.on('error', reconnect);
  await channel.assertQueue('jobs', { durable: true, arguments: { 'x-queue-type': 'quorum' } });
  current = channel;
  if (!isWorker) return;

  await channel.prefetch(5);
  await channel.consume('jobs', async (message) => {
    if (message === null) return reconnect();
    await work(message.content.toString());
    try {
      channel.ack(message);
    } catch (error) {
      console.error(`The job will be redelivered: ${error}`);
    }
  });
}

const connection = await connect(String(process.env.AMQP_URL), { timeout: 10_000, recovery: { setup } });
connection.on('error', (error) => console.error(`connection: ${error}`));

if (!isWorker) {
  await produce((job) => new Promise((resolve, reject) => {
    const options = { persistent: true, messageId: job };
    current.sendToQueue('jobs', Buffer.from(job), options, (error) => (error ? reject(error) : resolve(job)));
  }));
  await connection.close();
  process.exit();
}
