// Checks that each of the ten jobs was done.

const fs = require('node:fs');

for (let number = 1; number <= 10; number++) {
  if (!fs.existsSync(`${process.env.FERRET_DATA}/job-${number}`)) {
    console.log(`job-${number} was never done`);
    process.exitCode = 1;
  }
}
