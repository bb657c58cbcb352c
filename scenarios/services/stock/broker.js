// Connects to the cluster, and reconnects after any failure.

const { setTimeout: sleep } = require('node:timers/promises');
const amqp = require('amqplib');

const QUEUE = 'orders';

/** @typedef {(channel: import('amqplib').ConfirmChannel) => Promise<void>} Work */

/** Calls `work` with a new channel until it returns. Tries the nodes in turn. @param {Work} work */
async function run(work) {
  const urls = String(process.env.AMQP_URLS).split(',');
  for (let attempt = 0; ; attempt++) {
    try {
      return await withChannel(urls[attempt % urls.length], work);
    } catch (error) {
      console.log(`reconnecting after ${error}`);
    }
    await sleep(500);
  }
}

/** @param {string} url @param {Work} work */
async function withChannel(url, work) {
  const connection = await amqp.connect(url, { noDelay: true, timeout: 5000 });
  connection.on('error', (error) => console.log(`connection: ${error}`));
  const closed = new Promise((resolve) => connection.once('close', resolve));
  try {
    const channel = await connection.createConfirmChannel();
    channel.on('error', (error) => console.log(`channel: ${error}`));
    // By default, a quorum queue drops a message after 20 failed deliveries.
    const settings = { 'x-queue-type': 'quorum', 'x-delivery-limit': -1 };
    await channel.assertQueue(QUEUE, { durable: true, arguments: settings });
    await work(channel);
  } finally {
    // The connection may be broken already, or may break while it closes.
    await Promise.race([closed, connection.close().catch(() => {})]);
  }
}

module.exports = { QUEUE, run };
