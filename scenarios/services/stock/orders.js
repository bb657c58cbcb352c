// Publishes four orders. After a failure it begins again with the first, because the worker ignores repeats.

const { setTimeout: sleep } = require('node:timers/promises');
const broker = require('./broker');

const ORDERS = ['order-1', 'order-2', 'order-3', 'order-4'];

/** @param {import('amqplib').ConfirmChannel} channel */
async function publish(channel) {
  for (const messageId of ORDERS) {
    channel.sendToQueue(broker.QUEUE, Buffer.from('tea'), { messageId, type: 'reserve', persistent: true });
    await channel.waitForConfirms();
    await sleep(100);
  }
}

if (require.main === module) broker.run(publish);

module.exports = { ORDERS };
