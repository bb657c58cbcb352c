// Takes one item from the stock for each order, however often its message arrives, and then acks.

const { Readable } = require('node:stream');
const { setTimeout: sleep } = require('node:timers/promises');
const broker = require('./broker');
const { pool } = require('./database');

const { MISTAKE } = process.env;
if (MISTAKE && MISTAKE !== 'retry-statement') throw new Error(`unknown MISTAKE ${MISTAKE}: choose retry-statement`);

/** @param {string} order @param {string} product */
async function reserve(order, product) {
  const connection = await pool.getConnection();
  const takeItem = () => connection.execute('update stock set items = items - 1 where product = ?', [product]);
  try {
    await connection.beginTransaction();
    await connection.execute('insert into reservations values (?)', [order]);
    // A deadlock rolls back the whole transaction, so it is wrong to repeat only the statement that failed.
    await (MISTAKE === 'retry-statement' ? takeItem().catch(takeItem) : takeItem());
    await connection.commit();
  } catch (error) {
    await connection.rollback().catch(() => connection.destroy());
    const isRepeat = error instanceof Error && 'code' in error && error.code === 'ER_DUP_ENTRY';
    if (!isRepeat) throw error;
  } finally {
    connection.release();
  }
}

/** Throws when the subscription ends, so that `run` renews it. @param {import('amqplib').Channel} channel */
async function consume(channel) {
  const inbox = new Readable({ objectMode: true, read() {} });
  channel.once('close', () => inbox.push(null));
  await channel.prefetch(1);
  await channel.consume(broker.QUEUE, (message) => inbox.push(message)); // basic.cancel arrives as null.
  for await (const message of inbox) {
    const order = message.properties.messageId;
    try {
      await reserve(order, message.content.toString());
    } catch (error) {
      console.log(`${order} failed: ${error}`);
      await sleep(1000);
      channel.reject(message, true);
      continue;
    }
    channel.ack(message);
  }
  throw new Error('the subscription has ended');
}

broker.run(consume);
