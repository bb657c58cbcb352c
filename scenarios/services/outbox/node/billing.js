// The billing worker: stores one bill for each order, however often its message arrives, and then acks.

const { setTimeout: sleep } = require('node:timers/promises');
const broker = require('./broker');
const { MISTAKE } = require('./mistakes');
const store = require('./store');

/** @param {import('amqplib').Channel} channel @param {import('amqplib').Message} message */
async function bill(channel, message) {
  if (MISTAKE === 'skip-redelivered' && message.fields.redelivered) return channel.ack(message);
  if (MISTAKE === 'ack-early') channel.ack(message);
  const id = message.properties.messageId;
  const amount = message.content.toString();
  // A retry cannot fix an invalid amount, so that bill is stored without one, for manual review.
  const cents = /^\d+$/.test(amount) ? Number(amount) : null;
  if (MISTAKE === 'poison' && cents === null) return channel.reject(message, true);
  await sleep(30); // Stands for the real work.
  if (MISTAKE === 'twice' || store.count('bills', id) === 0) store.append('bills', { id, cents });
  if (MISTAKE !== 'ack-early' && MISTAKE !== 'auto-ack') channel.ack(message);
}

const noAck = MISTAKE === 'auto-ack';
broker.run({ confirms: false }, (channel) => broker.consume(channel, 'billing', bill, { noAck }));
