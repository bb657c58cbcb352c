// A worker and a producer on Rascal, whose defaults include confirms and reconnects. Usage: node app.js worker|producer
import rascal from 'rascal';
import { produce, retry, work } from '../jobs.mjs';

const config = rascal.withDefaultConfig({
  vhosts: {
    '/': {
      connection: { url: `${process.env.AMQP_URL}/?heartbeat=10` },
      queues: { jobs: { options: { durable: true, arguments: { 'x-queue-type': 'quorum' } } } },
      publications: { jobs: { queue: 'jobs' } },
      subscriptions: { jobs: { queue: 'jobs', prefetch: 5 } },
    },
  },
});
// Rascal reconnects only after its first connection has succeeded.
const broker = await retry('connect', () => rascal.BrokerAsPromised.create(config));
broker.on('error', (error) => console.error(`broker: ${error}`));

async function shutDown() {
  await broker.shutdown();
  process.exit();
}

if (process.argv[2] === 'worker') {
  const subscription = await broker.subscribe('jobs');
  subscription.on('error', (error) => console.error(`subscription: ${error}`));
  subscription.on('message', async (_message, job, ackOrNack) => {
    await work(job);
    ackOrNack();
  });
  process.on('SIGTERM', shutDown);
} else {
  await produce(async (job) => {
    const publication = await broker.publish('jobs', job, { options: { messageId: job } });
    await new Promise((resolve, reject) => publication.on('success', resolve).on('error', reject).on('return', reject));
  });
  await shutDown();
}
