// The relay: forwards each order to billing with the same id, and acks it after the confirm.

const broker = require('./broker');
const { MISTAKE } = require('./mistakes');

/** @param {import('amqplib').Channel} channel @param {import('amqplib').Message} message */
async function forward(channel, message) {
  if (MISTAKE === 'relay-ack-early') channel.ack(message);
  await broker.publish(channel, 'billing', message.properties.messageId, message.content);
  if (MISTAKE !== 'relay-ack-early') channel.ack(message);
}

broker.run({ confirms: true }, (channel) => broker.consume(channel, 'orders', forward));
