// The order service: stores each order, and publishes from its outbox, which is the orders not yet marked as sent.

const { setTimeout: sleep } = require('node:timers/promises');
const broker = require('./broker');
const { MISTAKE } = require('./mistakes');
const store = require('./store');

/** @param {import('amqplib').Channel} channel */
async function takeOrders(channel) {
  await sendOutbox(channel);
  for (let number = store.rows('orders').length + 1; number <= store.ORDER_COUNT; number++) {
    store.append('orders', { id: `order-${number}`, amount: number === 7 ? 'unknown' : String(100 * number) });
    await sendOutbox(channel);
    await sleep(100);
  }
}

/** @param {import('amqplib').Channel} channel */
async function sendOutbox(channel) {
  for (const { id, amount } of store.rows('orders').filter((order) => store.count('sent', order.id) === 0)) {
    if (MISTAKE === 'mark-early') store.append('sent', { id });
    const queue = ['ignore-returns', 'unroutable'].includes(MISTAKE) && id === 'order-5' ? 'odrers' : 'orders';
    await broker.publish(channel, queue, id, Buffer.from(String(amount))).catch((error) => {
      if (MISTAKE === 'ignore-nacks' && error.message === 'message nacked') return;
      if (MISTAKE === 'ignore-returns' && error.message === 'message returned') return;
      throw error;
    });
    store.append('sent', { id });
  }
}

broker.run({ confirms: MISTAKE !== 'no-confirms' }, takeOrders);
