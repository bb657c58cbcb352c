// Estimates the depth of each queue in a live run from the clients' traffic, which needs no request to the broker.
// Traffic does not show when a message expired, was dropped or was lost, so undelivered messages are counted apart.
// This file uses no name from the other scripts. Times are in milliseconds.

/**
 * @typedef {Record<string, ArrayLike<number>> & { rows: number }} Table
 * @typedef {object} Depth Step functions with one value for each time in `at`.
 * @property {number[]} at
 * @property {number[]} depth The messages that waited for a delivery.
 * @property {number[][]} held The unacked messages, by the consumer's node.
 * @property {number[]} undelivered The confirmed messages that this queue never delivered.
 * @property {number} indirect The number of deliveries for which the time of arrival in the queue is unknown.
 */

/** The series of a queue. The unacked messages of node `n` are in `unacked + n`. */
const SERIES = { ready: 0, undelivered: 1, unacked: 2 };

/**
 * @param {number} nodes
 * @param {{ queues: string[], channels: number[][] }} layout
 * @param {{ publishes: Table, receipts: Table }} tables
 * @param {Record<"outcomeAt" | "settledAt", ArrayLike<number>>} index
 * @param {(publish: number) => boolean} isConfirmed
 * @returns {Depth[]} One for each of `layout.queues`.
 */
// oxlint-disable-next-line no-unused-vars -- run.js calls it
function estimateDepths(nodes, layout, { publishes, receipts }, index, isConfirmed) {
  /** @type {{ changes: number[][], lastReceipt: Map<number, number>, indirect: number }[]} */
  const queues = layout.queues.map(() => ({ changes: [], lastReceipt: new Map(), indirect: 0 }));
  /** @type {(receipt: number) => number} */
  const unackedSeries = (receipt) => SERIES.unacked + (layout.channels[receipts.channel[receipt]]?.[1] ?? 0);
  for (let row = 0; row < receipts.rows; row++) {
    const [queue, publish, at] = [queues[receipts.queue[row]], receipts.publish[row] - 1, receipts.at[row]];
    /** @type {(series: number, from: number, to: number) => void} */
    const add = (series, from, to) => { if (from < to) queue.changes.push([from, series, 1], [to, series, -1]); };
    const previous = queue.lastReceipt.get(publish);
    const isRedelivery = (receipts.how[row] & 1) !== 0;
    if (previous !== undefined && isRedelivery) {
      const released = Math.min(index.settledAt[previous], at);
      // Only a redelivery shows that an unsettled delivery was not acked automatically.
      if (!receipts.settled[previous]) add(unackedSeries(previous), receipts.at[previous], released);
      add(SERIES.ready, released, at);
    } else if (previous === undefined && publishes.queue[publish] === receipts.queue[row]) {
      add(SERIES.ready, isConfirmed(publish) ? index.outcomeAt[publish] : publishes.at[publish], at);
    } else {
      queue.indirect++;
    }
    if (receipts.settled[row]) add(unackedSeries(row), at, index.settledAt[row]);
    if (publish >= 0) queue.lastReceipt.set(publish, row);
  }
  for (let row = 0; row < publishes.rows; row++) {
    const queue = queues[publishes.queue[row]];
    if (isConfirmed(row) && !queue.lastReceipt.has(row)) queue.changes.push([index.outcomeAt[row], SERIES.undelivered, 1]);
  }
  return queues.map(({ changes, indirect }) => ({ ...accumulate(changes, nodes), indirect }));
}

/**
 * @param {number[][]} changes Each has a time, a series and an increment.
 * @param {number} nodes
 * @returns {Omit<Depth, "indirect">}
 */
function accumulate(changes, nodes) {
  const at = [0];
  const series = Array.from({ length: SERIES.unacked + nodes }, () => [0]);
  for (const [time, changed, by] of changes.sort((a, b) => a[0] - b[0])) {
    if (time > at[at.length - 1]) {
      at.push(time);
      for (const values of series) values.push(values[values.length - 1]);
    }
    series[changed][at.length - 1] += by;
  }
  return { at, depth: series[SERIES.ready], undelivered: series[SERIES.undelivered], held: series.slice(SERIES.unacked) };
}
