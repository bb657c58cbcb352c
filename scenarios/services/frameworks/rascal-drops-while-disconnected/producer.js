// Submits ten jobs, and submits a job again after every error that rascal reports.

const { setTimeout: sleep } = require('node:timers/promises');
const { connect } = require('./broker');

setInterval(() => {}, 60_000); // Keeps the process alive during a reconnect, as a server's socket would.

connect().then(async (broker) => {
  /** @param {string} job */
  async function submit(job) {
    try {
      const publication = await broker.publish('jobs', job, { options: { messageId: job } });
      await new Promise((resolve, reject) => publication.on('success', resolve).on('error', reject).on('return', reject));
      console.log(`${job} is confirmed`);
    } catch (error) {
      console.log(`submitting ${job} again after ${error}`);
      setTimeout(submit, 200, job);
    }
  }

  for (let number = 1; number <= 10; number++) {
    submit(`job-${number}`); // Jobs are independent, like the requests of a web server.
    await sleep(300);
  }
});
