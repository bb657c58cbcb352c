// Each queue over time, put together from what replicas told: how long it is, what consumers hold, which entry of the
// log holds which message. Replicas apply the same entries; the first to apply each is believed.

async function buildQueues(run, layout, tables, index) {
  const { replicas } = tables;
  const nodes = run.nodes.length;
  const queues = layout.groups.map((name) => ({
    name, at: [], depth: [], held: run.nodes.map(() => []), numbered: 0, lastNumbers: [], entries: [], terms: [],
  }));
  const sources = layout.sources;
  const interesting = new Set([KIND.enqueued, KIND.assigned, KIND.settled, KIND.requeued, KIND.applied]);
  // Per queue: where each message is (0 ready, node + 1 held, -1 settled), and the last entry that somebody applied.
  const state = queues.map(() => ({ where: [], ready: 0, held: new Int32Array(nodes), applied: 0, forgotten: 0 }));
  // What a node has told since it last applied an entry: it belongs to the next one.
  const pending = new Map();
  for (let row = 0; row < replicas.rows; row++) {
    if ((row & 4095) === 0) await breathe();
    const [kind, node, group] = sources[replicas.source[row]];
    if (!interesting.has(kind) || group === 0) continue;
    const key = node * 4096 + group;
    if (kind !== KIND.applied) {
      if (pending.has(key)) pending.get(key).push(row); else pending.set(key, [row]);
      continue;
    }
    const told = pending.get(key) ?? [];
    pending.delete(key);
    const now = state[group];
    // Other replicas apply the same later, and whoever restarts does so again.
    if (replicas.what[row] <= now.applied) continue;
    now.applied = replicas.what[row];
    if (told.length === 0) continue;
    const queue = queues[group];
    for (const one of told) {
      const what = replicas.what[one];
      const [kind] = sources[replicas.source[one]];
      if (kind === KIND.enqueued) {
        now.ready += what - queue.numbered - (replicas.more[one] - now.forgotten);
        now.forgotten = replicas.more[one];
        queue.numbered = what;
        queue.lastNumbers.push(what);
        queue.entries.push(now.applied);
        queue.terms.push(replicas.more[row]);
        continue;
      }
      const before = now.where[what] ?? 0;
      const after = kind === KIND.assigned ? replicas.more[one] + 1 : kind === KIND.requeued ? 0 : -1;
      if (before > 0) now.held[before - 1]--; else if (before === 0) now.ready--;
      if (after > 0) now.held[after - 1]++; else if (after === 0) now.ready++;
      now.where[what] = after;
    }
    const at = replicas.at[row];
    const last = queue.at.length - 1;
    const place = last >= 0 && queue.at[last] === at ? last : last + 1;
    queue.at[place] = at;
    queue.depth[place] = Math.max(0, now.ready);
    for (let owner = 0; owner < nodes; owner++) queue.held[owner][place] = Math.max(0, now.held[owner]);
  }
  for (const queue of queues) {
    queue.at = Float64Array.from(queue.at);
    queue.depth = Int32Array.from(queue.depth);
    queue.held = queue.held.map((held) => Int32Array.from(held));
    await breathe();
  }
  index.queues = queues;
  index.groupOfQueue = layout.queues.map((name) => layout.groups.indexOf(name, 1));
  /** The entry of the queue's log that numbered a message, and its term: two entries at one place differ in that. */
  index.entryOf = (group, number) => {
    const queue = queues[group];
    const place = queue ? lowerBound(queue.lastNumbers, number) : 0;
    return queue && number > 0 && place < queue.entries.length ? [queue.entries[place], queue.terms[place]] : [0, 0];
  };
}
