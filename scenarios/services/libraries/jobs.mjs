// The load and the work of the Node.js examples. Both leave files in FERRET_DATA for check.sh.
import { existsSync, writeFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';

const JOBS = 8;
const WORK_MS = Number(process.env.WORK_MS ?? 100);
const data = process.env.FERRET_DATA;

// Keeps the process alive while it has no connection, as the listening socket of a server would.
setInterval(() => {}, 3_600_000);

/** Does a job, and stores its result. @param {string} job */
export async function work(job) {
  await sleep(WORK_MS);
  await writeFile(`${data}/${job}.done`, '', { flush: true });
}

/** Sends a job every 200 ms, and returns when all are sent. @param {(job: string) => Promise<unknown>} send */
export async function produce(send) {
  const submitted = [];
  for (let number = 1; number <= JOBS; number++) {
    submitted.push(submit(`job-${number}`, send));
    await sleep(200);
  }
  await Promise.all(submitted);
}

/** Sends a job that is not yet sent. @param {string} job @param {(job: string) => Promise<unknown>} send */
async function submit(job, send) {
  const mark = `${data}/${job}.sent`;
  if (existsSync(mark)) return;
  await retry(job, () => send(job));
  writeFileSync(mark, '');
}

/**
 * Repeats an operation until it succeeds.
 * @template T
 * @param {string} name
 * @param {() => Promise<T>} operation
 */
export async function retry(name, operation) {
  for (;;) {
    try {
      return await operation();
    } catch (error) {
      console.error(`${name} failed: ${error}`);
      await sleep(5000);
    }
  }
}
