// Configures rascal with publisher confirms and reconnects.

const rascal = require('rascal');

async function connect() {
  const retry = { min: 500, max: 2000, factor: 2, strategy: /** @type {const} */ ('exponential') };
  const vhost = {
    // RabbitMQ 4.1 and later refuse this amqplib's default frame size of 4096 bytes.
    connection: { url: `${process.env.AMQP_URL}/?heartbeat=5&frameMax=8192`, retry },
    queues: { jobs: { options: { durable: true, arguments: { 'x-queue-type': 'quorum' } } } },
    publications: { jobs: { queue: 'jobs', confirm: true } },
    subscriptions: { jobs: { queue: 'jobs', prefetch: 5 } },
  };
  const broker = await rascal.BrokerAsPromised.create(rascal.withDefaultConfig({ vhosts: { '/': vhost } }));
  broker.on('error', (/** @type {Error} */ error) => console.log(error.message));
  return broker;
}

module.exports = { connect };
