// Connects to the cluster, and reconnects after any failure.

const { Readable } = require('node:stream');
const { setTimeout: sleep } = require('node:timers/promises');
const amqp = require('amqplib');
const { MISTAKE } = require('./mistakes');

/** @typedef {import('amqplib').Channel | import('amqplib').ConfirmChannel} Channel */

/**
 * Calls `work` with a new channel until it returns. Tries the nodes in turn, with exponential backoff.
 * @param {{ confirms: boolean }} options @param {(channel: Channel) => Promise<void>} work
 */
async function run({ confirms }, work) {
  const urls = String(process.env.AMQP_URLS).split(',');
  for (let attempt = 0, delay = 50; ; attempt++) {
    const began = performance.now();
    const url = new URL(urls[attempt % urls.length]);
    url.searchParams.set('heartbeat', '5');
    try {
      return await withChannel(url.href, confirms, work);
    } catch (error) {
      console.log(`reconnecting after ${error}`);
    }
    delay = performance.now() - began > 5000 ? 100 : Math.min(2 * delay, 1000);
    await sleep(delay);
  }
}

/** @param {string} url @param {boolean} confirms @param {(channel: Channel) => Promise<void>} work */
async function withChannel(url, confirms, work) {
  const connection = await amqp.connect(url, { noDelay: true, timeout: 5000 });
  connection.on('error', (error) => console.log(`connection: ${error}`));
  const closed = new Promise((resolve) => connection.once('close', resolve));
  try {
    const channel = await (confirms ? connection.createConfirmChannel() : connection.createChannel());
    channel.on('error', (error) => console.log(`channel: ${error}`));
    // By default, a quorum queue drops a message after 20 failed deliveries.
    const settings = { 'x-queue-type': 'quorum', 'x-delivery-limit': MISTAKE === 'poison' ? 20 : -1 };
    for (const queue of ['orders', 'billing']) await channel.assertQueue(queue, { durable: true, arguments: settings });
    await channel.prefetch(5);
    await work(channel);
  } finally {
    // The connection may be broken already, or may break while it closes.
    await Promise.race([closed, connection.close().catch(() => {})]);
  }
}

/**
 * In confirm mode, waits for the confirm, and throws after a nack or a return. Publish one message at a time.
 * @param {Channel} channel @param {string} queue @param {string} messageId @param {Buffer} body
 */
async function publish(channel, queue, messageId, body) {
  let isReturned = false;
  const onReturn = () => (isReturned = true);
  channel.on('return', onReturn);
  try {
    channel.sendToQueue(queue, body, { messageId, persistent: true, mandatory: MISTAKE !== 'unroutable' });
    if ('waitForConfirms' in channel) await channel.waitForConfirms();
  } finally {
    channel.off('return', onReturn);
  }
  if (isReturned) throw new Error('message returned');
}

/**
 * Handles one message at a time. Throws when the subscription ends, so that `run` renews it.
 * @param {Channel} channel @param {string} queue
 * @param {(channel: Channel, message: import('amqplib').Message) => Promise<void>} handle
 */
async function consume(channel, queue, handle, { noAck = false } = {}) {
  const inbox = new Readable({ objectMode: true, read() {} });
  channel.once('close', () => inbox.push(null));
  await channel.consume(queue, (message) => {
    if (MISTAKE === 'ignore-cancel' && message === null) return;
    inbox.push(message); // basic.cancel arrives as null, which ends the stream.
  }, { noAck });
  for await (const message of inbox) await handle(channel, message);
  throw new Error('the subscription has ended');
}

module.exports = { run, publish, consume };
