// Puts a run's page together: unpacks the events once the page is in sight, then wires lanes, search and keys.

const LINKS_WITHOUT_ASKING = 12;
/** An application can have a temporary queue for each request. A live run shows only the busiest queues. */
const LIVE_QUEUES_MAX = 8;
/** A client and a number: `pub-1/417`, `worker#2/9`. */
const MESSAGE_NAME = /[\w.#-]+\/\d+/;

const parsed = (id) => JSON.parse(document.getElementById(id)?.textContent || "null");

const EMPTY = { unit: 1, bytes: 0, tables: null, sources: [], sample: 1, queues: [], groups: ["meta"], channels: [], drained: false, silences: [] };

function emptyTables() {
  const table = (...names) => Object.fromEntries([["rows", 0], ...names.map((name) => [name, []])]);
  return {
    publishes: table("client", "at", "channel", "queue", "sequence", "attempt", "outcome", "after", "number"),
    receipts: table("channel", "at", "queue", "publish", "how", "tag", "settled", "after"),
    replicas: table("source", "at", "what", "more"),
    disks: table("node", "at", "syncs", "held", "slowed", "failed", "stored", "memory"),
    links: table("from", "at", "to", "sent", "dropped", "delayed"),
  };
}

async function openRun() {
  const run = parsed("record");
  const layout = parsed("layout") ?? EMPTY;
  const application = parsed("application")?.record;
  foldSections();
  reveal();
  // The first screen is there already: let the browser show it before anything else.
  await new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
  const tables = layout.tables ? await decode(layout, document.getElementById("events").textContent) : emptyTables();
  const index = await buildIndex(run, layout, tables);
  await buildQueues(run, layout, tables, index);
  index.committedAt = (row) => tables.replicas.what[row];
  ink.refresh();

  const view = new View(run.end / 1e6);
  // A long run lacks its early events, but its load began at 0.
  const load = application ? [tables.receipts.at, layout.gaps ? [0] : []] : [[0, (run.phases[0] ?? run.end) / 1e6]];
  const active = activeSpan(run, [tables.publishes.at, ...load]);
  if (active) view.set(...active);
  const openingSpan = view.span;
  const section = document.getElementById("timeline");
  const host = document.getElementById("panels");
  const life = document.getElementById("life");
  let selected = -1;

  const span = document.getElementById("span");
  const tellSpan = () => { span.textContent = `${instant(view.from)} to ${instant(view.to)} (${duration(view.span)})`; };

  function openFault(fault, { scroll = true } = {}) {
    const row = document.getElementById(`run-1-fault-${run.faults.indexOf(fault) + 1}`);
    if (!scroll || !row) return;
    location.hash = row.id;
    reveal();
  }
  function showFault(fault) {
    if (fault.from === null) return;
    view.show(fault.from / 1e6, (fault.to ?? run.end) / 1e6);
    section.scrollIntoView({ block: "start" });
  }
  function select(publish, { land = false } = {}) {
    selected = publish;
    const told = lifeOf(publish, run, layout, tables, index);
    panels.marks = told.rows.filter((row) => row.mark?.startsWith("client") || row.fatal)
      .map(({ at, fatal }) => ({ at, colour: fatal ? ink.colours.bad : ink.colours.ink }));
    const show = () => {
      view.show(told.from, Math.max(told.to, told.from + 2));
      section.scrollIntoView({ block: "start" });
    };
    drawLife(life, told, run, { onShow: show, onClose: () => { life.hidden = true; panels.marks = []; selected = -1; panels.redraw(); } });
    if (land) view.show(told.from, Math.max(told.to, told.from + 2));
    life.scrollIntoView({ block: "start" });
    panels.redraw();
  }

  document.getElementById("waiting")?.remove();
  const panels = new Panels(run, view, host);
  const { gaps } = layout;
  if (gaps) section.querySelector(".tools").after(element("p", { class: "caption", id: "gaps" }, gaps.words));
  const live = run.live ? liveQueues(run, layout, tables, index) : undefined;
  const groups = live?.led ?? [...new Set(run.leaders.map(([group]) => group))].sort((a, b) => (a === "meta") - (b === "meta") || (a < b ? -1 : 1));
  const links = linkLanes(run, layout, tables);
  const shownLinks = (all) => all || links.length <= LINKS_WITHOUT_ASKING ? links : links.filter((lane) => lane.disturbed);
  panels.add("cluster", "Cluster", [["band", "an active fault"], ...groups.length ? [["fill n0", "the leader, in its node's colour"]] : []], [faultLane(run, openFault), phaseLane(run), ...groups.map((group) => leaderLane(run, group))], { axis: true, note: live?.leaderNote });
  const processes = application?.processes ?? [];
  const clientKeys = [["fill busy", "confirmed, or delivered afresh"], ["fill other", "unknown or refused, or redelivered"], ["under n1", "connected to that node"]];
  /** The operations of a process. If it both consumes and publishes, its deliveries are above its publishes. */
  const traffic = (name) => run.clients.flatMap((lane, client) => {
    if (lane.name !== name) return [];
    const own = index.operations[client];
    const rows = own.isPublisher && index.received[client].rows.length > 0 ? [index.operationsOf(client, false), own] : [own];
    return rows.map((shown) => clientLane(run, layout, tables, index, client, select, shown));
  });
  if (processes.length > 0) {
    panels.add("processes", "Processes", [["running", "running"], ["tick", "killed or exited"], ["tick n2", "a line of output"], ...clientKeys],
      processes.map((process, position) => processLane(process, position, traffic(process.name), ink.colours)), { axis: true, gaps });
  }
  const nodeLanes = parsed("node-lanes") ?? [];
  if (nodeLanes.length > 0) {
    panels.add("node-logs", "Logs of the nodes", [["running", "running"], ["tick bad", "an error"], ["tick warn", "a warning"], ["tick n0", "an election, or a node up or down"]],
      nodeLanes.map((node) => processLane(node, node.name, [], ink.colours)), { axis: true });
  }
  const byNode = run.nodes.map((name, node) => [`fill n${node % NODE_COLOURS}`, `unacked via ${name}`]);
  live?.queues.forEach((queue, position) => {
    const keys = [["fill busy", "ready"], ...byNode, ...queue.undelivered.at(-1) ? [["dashed warn", "confirmed, never delivered"]] : []];
    panels.add(`queue-${position + 1}`, `Queue ${queue.name}, estimated depth`, keys, queueChart(run, queue), { gaps, note: depthNote(queue, position, live.omitted, layout) });
  });
  // Of real nodes, only their size is known.
  const seenInside = tables.disks.syncs.some((syncs) => syncs > 0);
  if (seenInside) {
    panels.add("nodes", "Nodes and disks", [["fill n0", "entries applied"], ["hatched", "not running"], ["vote", "a vote"], ["fill busy", "syncs"], ["fill warn", "slowed"], ["fill other", "held or failed"]],
      run.nodes.flatMap((_, node) => [nodeLane(run, index, node), diskLane(run, layout, tables, index, node)]), { gaps });
  } else {
    panels.add("nodes", "Nodes", [["hatched", "not running"]], run.nodes.map((_, node) => nodeLane(run, index, node)));
  }
  const linkPanel = links.length === 0 ? undefined
    : panels.add("links", "Links", [["fill busy", "packets"], ["fill warn", "held up"], ["fill other", "dropped"]], shownLinks(false));
  const clients = run.clients.map((_, client) => clientLane(run, layout, tables, index, client, select))
    .filter((lane) => !processes.some((process) => process.name === lane.name));
  if (clients.length > 0) panels.add("clients", "Clients", clientKeys, clients, { axis: true, gaps });
  const quantiles = [["line n0", "p50"], ["dashed n1", "p99"], ["dotted faint", "max"], ["point", "a message, when near"]];
  panels.add("confirm", "Publish to confirm", [...quantiles, ["vote other", "no answer"], ["block", "unavailable"]], latencyChart(run, layout, index, index.confirmLatency, { unanswered: true, select, gaps, steps: gaps?.confirms }));
  panels.add("delivery", "Publish to delivery", quantiles, latencyChart(run, layout, index, index.deliveryLatency, { unanswered: false, select, gaps, steps: gaps?.deliveries }));
  panels.add("throughput", "Messages per second", [["dotted faint", "published"], ["line n0", "confirmed"], ["dashed n2", "delivered"]], throughputChart(tables, index, gaps));
  const nodeLines = run.nodes.map((node, i) => [`${["line", "dashed", "dotted"][i % 3]} n${i % NODE_COLOURS}`, node]);
  if (tables.disks.rows > 0) {
    panels.add("disk", "On each node's disk, in KiB", nodeLines, growthChart(run, tables, "stored"));
    panels.add("memory", `${seenInside ? "Messages in each" : "Each"} node's memory, in KiB`, nodeLines, growthChart(run, tables, "memory"));
  }
  layout.groups.forEach((name, group) => {
    if (group === 0) return;
    panels.add(`queue-${group}`, `Queue ${name}`, [["fill busy", "ready"], ...byNode], queueChart(run, index.queues[group], gaps, gaps?.depths[group]));
    panels.add(`commit-${group}`, `Commit index of ${name}, by replica`, nodeLines, commitChart(run, index, group),
      { axis: group === layout.groups.length - 1, gaps });
  });
  foldPanels(host, () => panels.redraw());
  overviewStrip(run, view, index, panels, host.parentElement.querySelector(".overview-strip"), gaps);
  view.onChange(tellSpan);
  tellSpan();

  const go = {
    message: (row) => select(row, { land: true }),
    time: (at) => { view.show(at - 250, at + 250); panels.marks = [{ at, colour: ink.colours.ink }]; section.scrollIntoView({ block: "start" }); panels.redraw(); },
    fault: showFault,
  };
  const search = searchBox(run, tables, index, go);

  const buttons = { in: () => view.zoom(0.5), out: () => view.zoom(2), fit: () => view.fit() };
  for (const button of section.querySelectorAll("[data-do]")) {
    if (buttons[button.dataset.do]) button.addEventListener("click", buttons[button.dataset.do]);
  }
  const linkButton = section.querySelector("[data-do=links]");
  linkButton.hidden = links.length <= LINKS_WITHOUT_ASKING;
  let all = false;
  linkButton.addEventListener("click", () => {
    all = !all;
    linkButton.textContent = all ? "Disturbed links" : "All links";
    panels.replace(linkPanel, shownLinks(all));
  });

  const stepFault = (by) => {
    const isWhole = view.span > view.end * 0.99 || view.span === openingSpan;
    const middle = isWhole ? (by > 0 ? -Infinity : Infinity) : (view.from + view.to) / 2;
    const starts = run.faults.filter((fault) => fault.from !== null).sort((a, b) => a.from - b.from);
    const centre = (fault) => (fault.from + (fault.to ?? run.end)) / 2e6;
    const next = by > 0 ? starts.find((fault) => centre(fault) > middle + 1) : starts.findLast((fault) => centre(fault) < middle - 1);
    if (next) showFault(next);
  };
  const keys = {
    "/": () => { search.focus(); search.select(); }, "t": () => theme.toggle(), "+": buttons.in, "=": buttons.in, "-": buttons.out,
    "0": buttons.fit, "[": () => stepFault(-1), "]": () => stepFault(1), "?": toggleHelp,
    "ArrowLeft": () => view.pan(-view.span * 0.2), "ArrowRight": () => view.pan(view.span * 0.2),
    "Escape": () => { life.hidden = true; panels.marks = []; panels.leave(); panels.redraw(); },
  };
  addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest?.("input, .source, .scroll[tabindex]")) return;
    if (!keys[event.key]) return;
    // The browser closes the help at Escape.
    if (event.key === "Escape" && document.querySelector("dialog")) return;
    event.preventDefault();
    keys[event.key]();
  });
  document.getElementById("help").addEventListener("click", toggleHelp);

  /** What a link of the page leads to: a message, a time, or a fault's row. */
  const follow = () => {
    const [, what, value] = /^#(message|at)=(.*)$/.exec(decodeURIComponent(location.hash)) ?? [];
    if (what === "message") {
      const row = index.findMessage(value);
      if (row >= 0) go.message(row);
    } else if (what === "at") {
      go.time(Number(value) / 1e6);
    }
  };
  addEventListener("hashchange", follow);
  // The same link again is no change of the address.
  document.addEventListener("click", (event) => {
    const link = event.target.closest?.("a[href^='#']");
    if (link && link.hash === location.hash) { reveal(); follow(); }
  });
  for (const button of document.querySelectorAll("[data-fault]")) {
    button.addEventListener("click", () => showFault(run.faults[Number(button.dataset.fault) - 1]));
  }
  addLifeToEvidence(run, layout, tables, index);
  // The panels have moved the target of the address, and may contain it.
  reveal();
  document.getElementById(location.hash.slice(1))?.scrollIntoView();
  follow();
  linkMessages(index);
  document.documentElement.dataset.ready = "";
}

/** The queues that a live run shows, the busiest first, and the names of those that get a leader lane. */
function liveQueues(run, layout, tables, index) {
  const isConfirmed = (row) => tables.publishes.outcome[row] === OUTCOME.confirmed;
  const depths = estimateDepths(run.nodes.length, layout, tables, index, isConfirmed);
  const known = new Set(run.leaders.map(([name]) => name));
  const queues = depths.map((depth, queue) => ({ ...depth, name: layout.queues[queue] }))
    .filter((queue) => queue.at.length > 1 || queue.indirect > 0 || known.has(queue.name))
    // The history files a publish that reached no queue under its exchange.
    .filter((queue) => known.has(queue.name) || !/^(exchange |the default exchange$)/.test(queue.name))
    .sort((a, b) => b.at.length - a.at.length);
  const led = [...new Set([...queues.map(({ name }) => name).filter((name) => known.has(name)), ...known])];
  const hidden = led.splice(LIVE_QUEUES_MAX).length;
  const leaderNote = known.size === 0 ? "The leaders are unknown. Ferret samples them only in a cluster that it has started."
    : "Leaders are sampled, so a change appears late. A paused or isolated leader stays until another is reported. "
      + `In a gap, no leader is known.${hidden ? ` Not shown: ${some(hidden, "queue")}.` : ""}`;
  return { queues, omitted: queues.splice(LIVE_QUEUES_MAX).length, led, leaderNote };
}

function depthNote(queue, position, omitted, layout) {
  return [
    position === 0 && "Counted from the clients' publishes, deliveries and acks, not read from the broker.",
    position === 0 && omitted > 0 && `Not shown: ${some(omitted, "queue")} with less traffic.`,
    position === 0 && !layout.drained && "The final drain did not finish, so the depth may be too low.",
    queue.undelivered.at(-1) > 0 && "It is unknown how long the undelivered messages were in the queue.",
    queue.indirect > 0 && `Not counted as ready: ${some(queue.indirect, "message")} with an unknown time of arrival, such as dead letters.`,
  ].filter(Boolean).join(" ");
}

/** If the evidence names a message and has no diagram, adds what the clients saw of that message. */
function addLifeToEvidence(run, layout, tables, index) {
  const sentence = document.querySelector("#diagnosis:not(:has(.events)) .case");
  const row = index.findMessage(MESSAGE_NAME.exec(sentence?.textContent ?? "")?.[0] ?? "");
  if (row < 0) return;
  const rows = lifeOf(row, run, layout, tables, index).rows.filter((event) => event.goes || !(event.ends || run.nodes.includes(event.who)));
  sentence.after(lifeDiagram({ rows: rows.map((event) => event.begins ? { ...event, what: run.faults[event.fault].kind } : event) }, run));
}

/** Names of messages in sentences become links to them. */
function linkMessages(index) {
  for (const place of document.querySelectorAll(".why, .facts p, .witness summary p, .witness td.what")) {
    const walker = document.createTreeWalker(place, NodeFilter.SHOW_TEXT);
    const texts = [];
    while (walker.nextNode()) texts.push(walker.currentNode);
    for (const text of texts) {
      const match = MESSAGE_NAME.exec(text.data);
      if (!match || text.parentElement.closest("a") || index.findMessage(match[0]) < 0) continue;
      const name = text.splitText(match.index);
      name.splitText(match[0].length);
      const link = element("a", { href: `#message=${match[0]}` });
      name.replaceWith(link);
      link.append(name);
    }
  }
}

const KEYS = [["/", "find a message, a time or a fault"], ["← →", "move along"], ["+ −", "zoom"], ["0", "the whole run"], ["[ ]", "previous and next fault"],
  ["t", "dark or light"], ["Esc", "close"], ["drag", "move along"], ["Ctrl + wheel, pinch, double click", "zoom where the pointer is"], ["Shift + wheel", "move along"], ["click", "open the message under the pointer"]];

function toggleHelp() {
  const open = document.querySelector("dialog");
  if (open) { open.remove(); return; }
  const dialog = element("dialog", { "aria-label": "Keyboard and pointer" },
    element("h3", {}, "Keyboard and pointer"),
    element("dl", {}, ...KEYS.flatMap(([key, what]) => [element("dt", {}, key), element("dd", {}, what)])),
    element("button", { type: "button" }, "Close"));
  // The sandbox of `ferret serve` blocks forms.
  dialog.lastChild.addEventListener("click", () => dialog.close());
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
}

document.getElementById("all-results").hidden = !/\/seed-\d+\/report\.html$/.test(location.pathname);

openRun().catch((error) => {
  const waiting = document.getElementById("waiting") ?? document.getElementById("panels");
  const old = typeof DecompressionStream === "undefined"
    ? "This browser is too old to unpack the events (it lacks DecompressionStream): the lanes and charts need Chrome 103, Firefox 113 or Safari 16.4, or newer. "
    : "";
  waiting.textContent = `${old}The lanes and charts cannot be drawn: ${error.message}. Everything else is here, and all events are in history.jsonl.gz.`;
});
