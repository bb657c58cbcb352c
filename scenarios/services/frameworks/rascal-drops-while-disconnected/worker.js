// Records each job as a file, and then acks it.

const fs = require('node:fs');
const { connect } = require('./broker');

/** @param {unknown} _message @param {string} job @param {() => void} ack */
function work(_message, job, ack) {
  fs.writeFileSync(`${process.env.FERRET_DATA}/${job}`, '');
  ack();
}

setInterval(() => {}, 60_000); // Keeps the process alive during a reconnect, as a server's socket would.

connect().then(async (broker) => {
  const subscription = await broker.subscribe('jobs');
  subscription.on('message', work).on('error', (/** @type {Error} */ error) => console.log(error.message));
});
