// Tests the installed npm package against real clusters.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import amqp from 'amqplib';
import { withFerret } from 'ferret-chaos';

async function publish(url, key, type = 'quorum') {
  const connection = await amqp.connect(url);
  const channel = await connection.createConfirmChannel();
  await channel.assertQueue('orders', { arguments: { 'x-queue-type': type } });
  channel.sendToQueue(key, Buffer.from('two coffees'), { persistent: true });
  await channel.waitForConfirms();
  await connection.close();
}

const words = (program, ...args) => spawnSync(program, args, { encoding: 'utf8' }).stdout.match(/\S+/g) ?? [];

test('an order survives a crash', () =>
  withFerret(async (ferret) => {
    await publish(ferret.url, 'orders');
    await assert.rejects(ferret.fault({ kil: {} }), /Ferret refused.*kil/s);
    await ferret.fault({ kill: { node: 'leader:orders' } });
    await ferret.heal();
    await publish(ferret.urls[1], 'orders');
  }));

test('a wrong routing key fails with the explanation and the report', () =>
  assert.rejects(
    withFerret((ferret) => publish(ferret.url, 'odrers')),
    ({ message }) => /because.*app-routing/.test(message) && existsSync(message.match(/^report: (.*)/m)[1]),
  ));

test('a vacuous run fails', () =>
  assert.rejects(withFerret(async (ferret) => (await amqp.connect(ferret.url)).close()), /code 104/));

test('an error of the test is kept, and fails the stored run', async (t) => {
  let report;
  const body = async (ferret) => {
    report = ferret.report;
    await publish(ferret.url, 'orders');
    assert.fail('mine');
  };
  await assert.rejects(withFerret(body, { name: t.name }), { name: 'AssertionError', message: 'mine' });
  assert.match(report, /an-error-of-the-test/);
  const run = JSON.parse(readFileSync(report.replace('report.html', 'from-tests/seed-1/run.json')));
  assert.deepEqual([run.verdict, run.replay], ['violated', "node --test 'helper.test.mjs'"]);
});

test('a warning is emitted', async (t) => {
  const { mock } = t.mock.method(process, 'emitWarning', () => {});
  await withFerret((ferret) => publish(ferret.url, 'orders', 'classic'));
  assert(mock.calls.some((call) => call.arguments[1].code === 'app-durability'));
});

test('bad options fail before the test runs', async () => {
  await assert.rejects(withFerret(assert.fail, { scenario: 'missing.toml' }), /was ready.*missing.toml/s);
  await assert.rejects(withFerret(assert.fail, { senario: 'a.toml' }), /unknown option senario/);
});

test('a program that hangs or is missing fails', async (t) => {
  t.after(() => delete process.env.FERRET_PROGRAM);
  process.env.FERRET_PROGRAM = './hangs';
  await assert.rejects(withFerret(assert.fail), /ENOENT/);
  writeFileSync('hangs', '#!/bin/sh\nexec cat\n', { mode: 0o755 });
  await assert.rejects(withFerret(assert.fail, { timeoutMs: 1 }), /not ready within/);
});

test('a crash of Ferret fails, and leaves no process', { timeout: 120_000 }, async ({ signal }) => {
  let children;
  const crash = () => {
    const [pid] = words('pgrep', '-P', `${process.pid}`);
    children = words('pgrep', '-P', pid);
    process.kill(Number(pid), 'SIGKILL');
  };
  await assert.rejects(withFerret(crash), /killed by SIGKILL/);
  assert(children.length > 3);
  while (words('ps', '-o', 'state=', '-p', children.join()).some((state) => state !== 'Z')) {
    await sleep(50, undefined, { signal });
  }
});
