// Runs a test against a live cluster, and fails it unless Ferret's verdict is a pass.
// `harness/packages/build` generates index.d.ts from the types in this file.
'use strict';
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');

const STOP_TIMEOUT_MS = 5000;
const POLL_MS = 20;

// Ferret runs this in place of an application. It saves the variables, and exits with the status that the test runner
// sends. If the runner is killed, the pipe closes and the run ends. With `--serve`, the cluster would keep running.
const PLACEHOLDER =
  'env | grep -E "^(AMQPS?_(URLS?|HOST|PORT|CA)|FERRET_(URL|DATA))=" >"$0~" && mv "$0~" "$0"' +
  ' && read -r status && exit "$status"';

/**
 * @typedef {object} Options
 * @property {string} [name] The test's name, for its folder of results. The default is the name of the test's file.
 * @property {string} [scenario] The scenario file. The default is `builtin:live/from-tests.toml`.
 * @property {string[]} [args] More options for `ferret live`, such as `['--broker', 'rabbitmq']`.
 * @property {string} [out] The folder for results. The default is `target/ferret`.
 * @property {number} [timeoutMs] The time to wait for the start, an answer or the verdict. The default is 5 minutes.
 */

/**
 * @typedef {object} Ferret
 * @property {string} url The AMQP URL of the first node.
 * @property {string[]} urls The AMQP URLs of all nodes.
 * @property {Record<string, string>} env `AMQP_URL`, `FERRET_URL` and the other variables, for a child process.
 * @property {string} report The path of the HTML report, which is written when the run ends.
 * @property {(step: Record<string, unknown>) => Promise<void>} fault Begins a timeline step.
 * @property {() => Promise<void>} heal Ends all faults, and waits until every node accepts clients.
 */

/** The run did not pass, or Ferret refused a request. */
class FerretError extends Error {
  name = 'FerretError';
}

/**
 * Starts a cluster, calls `body`, and ends the run. Rejects if `body` fails or the verdict is not a pass.
 * @template T
 * @param {(ferret: Ferret) => T | Promise<T>} body
 * @param {Options} [options]
 * @returns {Promise<T>}
 */
async function withFerret(body, options = {}) {
  // `node --test` starts one process for each file. Other runners do not reveal the file.
  const file = process.env.NODE_TEST_CONTEXT && path.relative('', process.argv[1]);
  const {
    name = path.basename(file || 'test'),
    scenario = 'builtin:live/from-tests.toml',
    args = [],
    out = 'target/ferret',
    timeoutMs = 300_000,
    ...rest
  } = options;
  const [unknown] = Object.keys(rest);
  if (unknown) throw new TypeError(`unknown option ${unknown}: use name, scenario, args, out or timeoutMs`);
  if (!Number.isInteger(timeoutMs) || timeoutMs <= 0) {
    throw new TypeError(`timeoutMs is ${timeoutMs}: give a positive integer`);
  }
  const rerun = file ? `node --test '${file.replaceAll("'", "'\\''")}'` : 'npm test';
  const prefix = path.resolve(out, `${name.replace(/[^\w-]/g, '-').slice(0, 60)}-`);
  const run = new Run([scenario, ...args, '--rerun-with', rerun], prefix, timeoutMs);
  try {
    const ferret = await run.ready();
    let result;
    try {
      result = await body(ferret);
    } catch (cause) {
      const verdict = await run.finish(1).catch((error) => error.message);
      // The test's own error keeps its type and its diff, unless Ferret has found something too.
      const results = run.results();
      if (results.length && results.every((it) => it.name === 'app-command' || it.verdict !== 'violated')) throw cause;
      throw new FerretError(`${cause}\n\n${verdict}`, { cause });
    }
    await run.finish(0);
    for (const { name: code, lost, explanation } of run.results().filter((it) => it.warning)) {
      const text = [lost, explanation].filter(Boolean).join('. ');
      process.emitWarning(text, { type: 'FerretWarning', code, detail: `report: ${ferret.report}` });
    }
    return result;
  } finally {
    await run.stop();
  }
}

/** One `ferret live` process. */
class Run {
  /**
   * @param {string[]} args
   * @param {string} prefix The start of the output folder's path.
   * @param {number} timeoutMs
   */
  constructor(args, prefix, timeoutMs) {
    fs.mkdirSync(path.dirname(prefix), { recursive: true });
    this.out = fs.mkdtempSync(prefix);
    this.timeoutMs = timeoutMs;
    this.variables = path.join(fs.mkdtempSync(path.join(os.tmpdir(), 'ferret-')), 'variables');
    const program = process.env.FERRET_PROGRAM || path.join(__dirname, 'bin', 'ferret');
    const log = fs.openSync(path.join(this.out, 'output.log'), 'w');
    const command = ['sh', '-c', PLACEHOLDER, this.variables];
    this.child = spawn(program, ['live', ...args, '--out', this.out, '--', ...command], { stdio: ['pipe', log, log] });
    fs.closeSync(log);
    // A broken pipe means that Ferret has exited, which `finish` reports.
    this.child.stdin?.on('error', () => {});
    // The runner must be able to exit after it abandons a test that timed out.
    this.child.unref();
  }

  /** @returns {Promise<Ferret>} */
  async ready() {
    let lines;
    try {
      await once(this.child, 'spawn');
      if (!(await until(() => this.hasExited() || fs.existsSync(this.variables), this.timeoutMs))) {
        throw await this.abort(`Ferret was not ready within ${this.timeoutMs} ms: raise timeoutMs`);
      }
      if (this.hasExited()) throw await this.abort('Ferret exited before the cluster was ready');
      lines = fs.readFileSync(this.variables, 'utf8').matchAll(/^(\w+)=(.*)$/gm);
    } finally {
      fs.rmSync(path.dirname(this.variables), { recursive: true, force: true });
    }
    const env = Object.fromEntries([...lines].map(([, name, value]) => [name, value]));
    return {
      env,
      url: env.AMQP_URL,
      urls: env.AMQP_URLS.split(','),
      report: path.join(this.out, 'report.html'),
      fault: (step) => this.post(`${env.FERRET_URL}/faults`, JSON.stringify(step)),
      heal: () => this.post(`${env.FERRET_URL}/heal`, ''),
    };
  }

  /**
   * @param {string} url
   * @param {string} body
   */
  async post(url, body) {
    let response, answer;
    try {
      response = await fetch(url, { method: 'POST', body, signal: AbortSignal.timeout(this.timeoutMs) });
      answer = JSON.parse(await response.text());
    } catch (error) {
      throw await this.abort(`Ferret did not answer POST ${url}: ${error}`);
    }
    if (!response.ok) throw new FerretError(`Ferret refused POST ${url}: ${answer.error}`);
  }

  /**
   * Returns the stored results of the invariants and findings.
   * @returns {{name: string, verdict: string, warning?: boolean, lost?: string, explanation?: string}[]}
   */
  results() {
    const files = fs.readdirSync(this.out, { recursive: true, encoding: 'utf8' });
    const runs = files.filter((file) => path.basename(file) === 'run.json');
    return runs.flatMap((file) => JSON.parse(fs.readFileSync(path.join(this.out, file), 'utf8')).invariants);
  }

  /**
   * Ends the run. Both the exit code and the stored verdict must show a pass.
   * @param {number} status 1 if the test has failed, and otherwise 0.
   */
  async finish(status) {
    if (this.hasExited()) throw await this.abort('Ferret exited before the test ended');
    this.child.stdin?.end(`${status}\n`);
    if (!(await until(() => this.hasExited(), this.timeoutMs))) {
      throw await this.abort(`Ferret gave no verdict within ${this.timeoutMs} ms: raise timeoutMs`);
    }
    const { exitCode, signalCode } = this.child;
    if (signalCode) throw await this.abort(`Ferret was killed by ${signalCode}`);
    if (exitCode !== 0) throw await this.abort(`Ferret exited with code ${exitCode}`);
    const sweep = path.join(this.out, 'sweep.json');
    if (!fs.existsSync(sweep) || JSON.parse(fs.readFileSync(sweep, 'utf8')).verdict !== 'pass') {
      throw await this.abort('Ferret exited without a verdict');
    }
  }

  /**
   * Stops Ferret. Returns an error with its output, which has the explanation and the report's path.
   * @param {string} reason
   */
  async abort(reason) {
    await this.stop();
    const output = fs.readFileSync(path.join(this.out, 'output.log'), 'utf8');
    return new FerretError(`${reason}\n${output}`.trimEnd());
  }

  /** Ends Ferret if it is running. Its nodes stop when it exits. */
  async stop() {
    this.child.stdin?.destroy();
    for (const signal of /** @type {const} */ (['SIGTERM', 'SIGKILL'])) {
      if (this.hasExited()) return;
      this.child.kill(signal);
      await until(() => this.hasExited(), STOP_TIMEOUT_MS);
    }
  }

  hasExited() {
    return this.child.exitCode !== null || this.child.signalCode !== null;
  }
}

/**
 * Returns whether `condition` became true in time. It reads no clock, because tests often replace the clocks.
 * @param {() => boolean} condition
 * @param {number} timeoutMs
 */
async function until(condition, timeoutMs) {
  for (let waitedMs = 0; waitedMs < timeoutMs && !condition(); waitedMs += POLL_MS) await sleep(POLL_MS);
  return condition();
}

exports.withFerret = withFerret;
exports.FerretError = FerretError;
