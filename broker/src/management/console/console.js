// What the node knows, drawn anew every two seconds. All of it comes from the HTTP API; text from outside only ever
// becomes text nodes.

import { api, create, get, part, signOut } from "./api.js";
import { chart, remember } from "./chart.js";
import { ackWait, consumerState, deadLetters, limits, warnings } from "./diagnostics.js";
import { ask, closeDialog, tell } from "./dialog.js";
import { count, facts, make, number, queueLinks } from "./elements.js";
import { patch } from "./patch.js";

const INTERVAL = 2000;

const rate = (details) => `${(details?.rate ?? 0).toLocaleString("en")}/s`;
const queuePath = ({ vhost, name }) => `queues/${part(vhost)}/${part(name)}`;
const clock = () => new Date().toLocaleTimeString("en-GB");

/** The user who is signed in. It is loaded before each page, because another tab can change the browser's login. */
let me = null;

/** What needs one of these tags, or null without one. */
const getAs = (path, ...needed) => me.tags.some((tag) => ["administrator", ...needed].includes(tag)) ? get(path) : null;

const figures = (pairs) => make("div", { class: "figures" },
  pairs.map(([value, name]) => make("div", {}, make("b", {}, value), make("span", {}, name))));

// --- Tables -----------------------------------------------------------------------------------------------------

const order = new Map();
let filter = "";

/** Columns: [title, value for sorting, cell or null, numeric]. */
const table = (id, rows, columns) => {
  const [by, down] = order.get(id) ?? [0, false];
  const value = columns[by][1];
  const sorted = [...rows].sort((a, b) => {
    const [x, y] = [value(a) ?? "", value(b) ?? ""];
    return (typeof x === "number" ? x - y : String(x).localeCompare(String(y))) * (down ? -1 : 1);
  });
  const head = columns.map(([title, , , numeric], index) =>
    make("th", { class: numeric ? "r" : null, "aria-sort": index === by ? (down ? "descending" : "ascending") : null },
      make("button", { onclick: () => { order.set(id, [index, index === by ? !down : Boolean(numeric)]); draw(); } }, title)));
  const cell = (row) => ([, of, shown, numeric], index) =>
    make("td", { class: numeric ? "r" : index ? null : "name" }, shown ? shown(row) : numeric ? number(of(row)) : String(of(row) ?? ""));
  if (!rows.length) return make("p", { class: "faint" }, "None.");
  return make("div", { class: "scroll", tabindex: "0", id: `table-${id}` }, make("table", {}, make("thead", {}, make("tr", {}, head)),
    make("tbody", {}, sorted.map((row) => make("tr", { "data-key": JSON.stringify([row.vhost, columns[0][1](row)]) }, columns.map(cell(row)))))));
};

const search = (what) => make("input", {
  type: "search", placeholder: `Find ${what} by name`, "aria-label": `Find ${what}`, value: filter, id: "filter",
  oninput: (event) => { filter = event.target.value; draw(); },
});
const found = (rows) => rows.filter((row) => row.name.toLowerCase().includes(filter.toLowerCase()));

// --- Pages ------------------------------------------------------------------------------------------------------

const overview = {
  load: async () => {
    const [all, nodes] = await Promise.all([get("overview"), getAs("nodes", "monitoring")]);
    remember("depth", all.queue_totals.messages_ready, all.queue_totals.messages_unacknowledged);
    remember("rates", all.message_stats.publish_details.rate, all.message_stats.deliver_get_details.rate);
    return { all, nodes };
  },
  draw: ({ all, nodes }) => [
    ...(all.attention.length ? all.attention : [{ severity: "good", text: "Nothing needs you", remedy: "Every node answers, and every queue has a leader." }])
      .concat(redundancy(all.redundancy, all.attention))
      .map(({ severity, text, remedy, stalled_queues: stalled }) => make("div", { class: `note ${stalled ? "warn" : severity}` },
        make("b", {}, text), make("p", {}, remedy), stalled?.length ? make("p", {}, "Open ", queueLinks(stalled)) : null)),
    figures([
      [number(all.queue_totals.messages_ready), "messages ready"], [number(all.queue_totals.messages_unacknowledged), "not acked yet"],
      [rate(all.message_stats.publish_details), publishLabel(all)], [rate(all.message_stats.deliver_get_details), "delivered"],
      [number(all.object_totals.queues), "queues"], [number(all.object_totals.connections), "connections"],
    ]),
    make("div", { class: "charts" }, chart("depth", "Messages", ["ready", "not acked"]), chart("rates", "Messages/s", [publishLabel(all), "delivered"])),
    make("h2", {}, "Nodes"),
    !nodes ? make("p", { class: "faint" }, "For users with the tag monitoring or administrator.") : table("nodes", nodes, [
      ["node", (node) => node.name],
      ["state", (node) => node.running, (node) => make("span", { class: node.running ? node.being_drained ? "state warn" : "state" : "state bad" },
        node.running ? node.being_drained ? "out of service" : "running" : "does not answer")],
      ["connections", (node) => node.connections, null, true],
      ["memory", (node) => node.mem_used, (node) => node.running ? `${number(Math.round((node.mem_used ?? 0) / 1048576))} MB` : "", true],
      ["running for", (node) => node.uptime, (node) => node.running ? duration(node.uptime) : "", true],
      ["version", (node) => node.version],
      ["", () => "", (node) => node.running && nodes.length > 1 ? make("button", { onclick: () => serve(node) }, node.being_drained ? "Take back" : "Drain") : ""],
    ]),
  ],
};

/** What the next failure of a node would stop, in a cluster that was set up that way. `attention` has the failures. */
const redundancy = ({ nodes, queues_without_spare_replica: unsafe }, attention) => {
  if (attention.some((it) => it.severity !== "note")) return [];
  if (nodes < 3) {
    const remedy = `If ${nodes === 1 ? "it" : "either"} fails, the cluster is unavailable until that node is back. Three nodes survive the failure of one.`;
    return [{ severity: "note", text: `${nodes === 1 ? "A single node has" : "Two nodes have"} no replica to spare`, remedy }];
  }
  if (!unsafe) return [];
  const remedy = "A transient queue is lost with its node. A durable one needs three members to stay available when one fails.";
  return [{ severity: "note", text: `${count(unsafe, "queue")} ${unsafe === 1 ? "has" : "have"} no replica to spare`, remedy }];
};

/** While the cluster has an older node, the overview counts a message once for each of its queues. */
const publishLabel = (all) => all.message_stats_source === "clients" ? "published" : "copies enqueued";

const serve = (node) => node.being_drained
  ? ask(`Take ${node.name} back?`, [], "Take back", async () => { await api("POST", `nodes/${part(node.name)}/revive`); })
  : ask(`Take ${node.name} out of service?`, [], "Drain", async () => { await api("POST", `nodes/${part(node.name)}/drain`); },
    { text: "Others lead its queues, and its clients have to connect elsewhere, until you take it back or it starts anew." });

const duration = (ms) => {
  const minutes = Math.floor(ms / 60000);
  return minutes < 60 ? `${minutes} min` : minutes < 2880 ? `${Math.floor(minutes / 60)} h` : `${Math.floor(minutes / 1440)} days`;
};

const state = (queue) => make("span", { class: queue.state === "running" ? "state" : "state bad" },
  queue.state === "running" ? "running" : queue.state === "minority" ? "no majority" : "no leader");
const members = (queue) => `${queue.online.length} of ${queue.members.length}`;

/** A phone has no space for the columns of the virtual host and the state, so they also appear under the name. */
const queueName = (queue) => [
  ...queueLinks([queue]),
  queue.vhost === "/" ? null : make("div", { class: "narrow faint" }, `in ${queue.vhost}`),
  queue.state === "running" ? null : make("div", { class: "narrow" }, state(queue)),
  queue.consumers_stalled ? make("div", { class: "state warn" }, `${queue.consumers_stalled} stalled consumer${queue.consumers_stalled > 1 ? "s" : ""}`) : null,
];

const queues = {
  load: () => get("queues?diagnostics=true"),
  draw: (all) => [
    make("div", { class: "tools" }, search("queues"), make("button", { onclick: declareQueue }, "Declare a queue")),
    table("queues", found(all), [
      ["queue", (queue) => queue.name, queueName],
      ["ready", (queue) => queue.messages_ready, null, true], ["not acked", (queue) => queue.messages_unacknowledged, null, true],
      ["consumers", (queue) => queue.consumers, null, true],
      ["in", (queue) => queue.message_stats.publish_details.rate, (queue) => rate(queue.message_stats.publish_details), true],
      ["out", (queue) => queue.message_stats.deliver_get_details.rate, (queue) => rate(queue.message_stats.deliver_get_details), true],
      ["virtual host", (queue) => queue.vhost], ["state", (queue) => queue.state, state], ["leader", (queue) => queue.node],
      ["members", (queue) => queue.online.length, members, true],
    ]),
  ],
};

const declareQueue = () => ask("Declare a queue", [
  ["name", "Name", "name"], ["vhost", "Virtual host", "name", "/"], ["durable", "Durable: it has replicas, and outlives its node", "checkbox", true],
  ["arguments", 'Arguments, as JSON such as {"x-message-ttl": 60000}', "json"],
], "Declare", ({ name, vhost, durable, arguments: given }) => create(`queue '${name}'`, queuePath({ vhost, name }), { durable, arguments: given }));

const queue = {
  load: async (vhost, name) => {
    const it = await get(`${queuePath({ vhost, name })}?diagnostics=true`);
    remember(queuePath(it), it.messages_ready, it.messages_unacknowledged);
    remember(`${queuePath(it)} rates`, it.message_stats.publish_details.rate, it.message_stats.deliver_get_details.rate);
    return { it, bindings: (await get(`${queuePath(it)}/bindings`)).filter((binding) => binding.source) };
  },
  draw: ({ it, bindings }) => [
    make("h1", {}, it.name),
    warnings(it),
    make("div", { class: "tools" },
      make("button", { onclick: () => publish("amq.default", it.vhost, it.name) }, "Publish a message"),
      it.exclusive ? make("span", { class: "faint" }, "This queue is exclusive: only its connection can read, purge or delete it.") : [
        make("button", { onclick: () => look(it) }, "Look at messages"),
        otherMembers(it).length ? make("button", { onclick: () => lead(it) }, "Move the leader") : null,
        make("button", { class: "danger", onclick: () => purge(it) }, "Purge"),
        make("button", { class: "danger", onclick: () => deleteQueue(it) }, "Delete")]),
    figures([
      [number(it.messages_ready), "messages ready"], [number(it.messages_unacknowledged), "not acked yet"], [number(it.consumers), "consumers"],
      [rate(it.message_stats.publish_details), "published"], [rate(it.message_stats.deliver_get_details), "delivered"], [rate(it.message_stats.ack_details), "acked or dropped"],
    ]),
    make("div", { class: "charts" }, chart(queuePath(it), "Messages", ["ready", "not acked"]), chart(`${queuePath(it)} rates`, "Messages/s", ["published", "delivered"])),
    it.effective_settings && make("div", { class: "panels" },
      make("section", {}, make("h2", {}, "Limits"), limits(it)), make("section", {}, make("h2", {}, "Dead letters"), deadLetters(it))),
    make("h2", {}, "Consumers"),
    table("consumers", it.consumer_details, [
      ["consumer", (of) => of.consumer_tag], ["state", (of) => of.stalled ? 0 : of.active ? 1 : 2, consumerState],
      ["not acked", (of) => of.messages_unacknowledged ?? -1, (of) => of.messages_unacknowledged?.toLocaleString("en"), true],
      ["no ack for", (of) => of.ack_wait_ms ?? -1, ackWait, true], ["prefetch", (of) => of.prefetch_count, null, true],
      ["acks", (of) => of.ack_required, (of) => of.ack_required ? "manual" : "automatic"],
      ["client", (of) => of.channel_details.connection_name], ["user", (of) => of.channel_details.user],
    ]),
    make("h2", {}, "Details"),
    facts([
      ["State", state(it)], ["Leader", it.node ?? "none"], ["Members", it.members.map((node) => it.online.includes(node) ? `${node}${lag(it.behind?.[node])}` : `${node} (away)`).join(", ")],
      ["Virtual host", it.vhost], ["Kind", it.type === "quorum" ? "replicated" : "on one node"], ["Arguments", JSON.stringify(it.arguments)],
      ["Policies", [it.policy, it.operator_policy].filter(Boolean).join(", ") || "none"],
    ]),
    make("h2", {}, "Bound to"),
    table("bound", bindings, [
      ["exchange", (binding) => binding.source], ["routing key", (binding) => binding.routing_key], ["arguments", (binding) => JSON.stringify(binding.arguments)],
      ["", () => "", (binding) => make("button", { class: "danger", onclick: () => unbind(binding) }, "Unbind")],
    ]),
  ],
};

const unbind = (it) => ask(`Unbind ${it.destination} from ${it.source}?`, [], "Unbind", async () => {
  const kind = it.destination_type === "queue" ? "q" : "e";
  await api("DELETE", `bindings/${part(it.vhost)}/e/${part(it.source)}/${kind}/${part(it.destination)}/${part(it.properties_key)}`);
}, { text: `This removes the binding with the routing key '${it.routing_key}'.`, danger: true });

const lag = (entries) => entries ? ` (${number(entries)} behind)` : "";

/** With a `queue`, the message goes to that queue through the default exchange. */
const publish = (exchange, vhost, queue) => ask(`Publish to ${queue ?? exchange}`, [
  ...(queue ? [] : [["key", "Routing key", "line"]]), ["payload", "Message", "area"], ["headers", 'Headers, as JSON such as {"kind": "new"}', "json"],
  ["durable", "Persistent", "checkbox", true],
], "Publish", async ({ key, payload, headers, durable }) => {
  const body = { routing_key: queue ?? key, payload, payload_encoding: "string", properties: { delivery_mode: durable ? 2 : 1, headers } };
  const { routed } = await api("POST", `exchanges/${part(vhost)}/${part(exchange)}/publish`, body);
  if (routed) return make("p", { class: "note good" }, `Published at ${clock()}. A queue has it.`);
  return make("p", { class: "note warn" }, `${queue ? "The queue no longer exists" : "No queue is bound for it"}: the message was dropped.`);
}, { again: "Publish it again" });

const look = (it) => ask(`Messages of ${it.name}`, [["count", "How many", "number", "5"]], "Look", async ({ count: wanted }) => {
  const messages = await get(`${queuePath(it)}/messages?count=${wanted}`);
  if (!messages.length) return make("p", { class: "note" }, "It has none that are ready.");
  const ready = count(messages[0].message_count + 1, "ready message");
  return [make("p", { class: "faint" }, `${number(messages.length)} of ${ready} at ${clock()}, next delivery first.`), ...messages.map(showMessage)];
}, { text: "They stay in the queue as they are. Looking does not count as a delivery." });

const showMessage = (message) => {
  const isText = message.payload_encoding === "string";
  const shownBytes = isText ? new TextEncoder().encode(message.payload).length : atob(message.payload).length;
  const remarks = [
    shownBytes < message.payload_bytes ? `the first ${number(shownBytes)} of ${count(message.payload_bytes, "byte")}` : count(shownBytes, "byte"),
    isText ? null : "shown as base64", message.redelivered ? "delivered before" : null,
  ];
  const route = `${message.exchange || "(default exchange)"} → ${message.routing_key}`;
  return make("pre", {}, `${route} (${remarks.filter(Boolean).join(", ")})\n${JSON.stringify(message.properties)}\n\n${message.payload}`);
};

const otherMembers = (it) => it.online.filter((node) => node !== it.node);

const lead = (it) => ask(`Move the leader of ${it.name}`, [["node", `Now it is ${it.node ?? "missing"}. Nothing is lost meanwhile.`, otherMembers(it)]], "Move",
  async ({ node }) => { await api("POST", `${queuePath(it)}/leader`, { node }); });

// Messages can arrive until the very moment of a purge or a deletion. So these buttons name no count.

const purge = (it) => ask(`Purge ${it.name}?`, [], "Drop all ready messages", async () => { await api("DELETE", `${queuePath(it)}/contents`); }, {
  text: "This drops every message that is ready when you confirm, also those that arrive until then. Messages that consumers hold stay.",
  watch: () => contents(it), danger: true,
});

const deleteQueue = (it) => ask(`Delete ${it.name}?`, [], "Delete it with all its messages", async () => {
  await api("DELETE", queuePath(it));
  location.hash = "#/queues";
}, { text: "This drops every message that it has when you confirm, and cancels its consumers.", watch: () => contents(it), danger: true });

const contents = async (queue) => {
  const it = await get(queuePath(queue));
  if (it.state !== "running") return "The queue has no leader, so its number of messages is not known.";
  return `At ${clock()} it had ${count(it.messages_ready, "ready message")}, ${number(it.messages_unacknowledged)} not acked yet, and ${count(it.consumers, "consumer")}.`;
};

const exchanges = {
  load: async () => {
    const [all, bindings] = await Promise.all([get("exchanges"), get("bindings")]);
    return all.map((it) => ({ ...it, bindings: bindings.filter((binding) => binding.source === it.name && binding.vhost === it.vhost) }));
  },
  draw: (all) => [
    make("div", { class: "tools" }, search("exchanges"), make("button", { onclick: declareExchange }, "Declare an exchange")),
    table("exchanges", found(all), [
      ["exchange", (it) => it.name, (it) => it.name || "(default)"], ["virtual host", (it) => it.vhost], ["type", (it) => it.type], ["bindings", (it) => it.bindings.length, null, true],
      ["leads to", (it) => it.bindings.length, (it) => it.bindings.slice(0, 4).map((binding) => binding.destination).join(", ") + (it.bindings.length > 4 ? ", …" : "")],
      ["", () => "", (it) => [
        make("button", { onclick: () => publish(it.name || "amq.default", it.vhost) }, "Publish"), " ",
        it.name ? make("button", { onclick: () => bind(it) }, "Bind") : null, " ",
        it.name && !it.name.startsWith("amq.") ? forget(`the exchange ${it.name}`, () => `exchanges/${part(it.vhost)}/${part(it.name)}`, `This also removes its bindings in the virtual host ${it.vhost}.`) : null]],
    ]),
  ],
};

const declareExchange = () => ask("Declare an exchange", [
  ["name", "Name", "name"], ["vhost", "Virtual host", "name", "/"], ["type", "Type", ["direct", "topic", "fanout", "headers"]],
  ["arguments", 'Arguments, as JSON such as {"alternate-exchange": "unrouted"}', "json"],
], "Declare", ({ name, vhost, type, arguments: given }) =>
  create(`exchange '${name}'`, `exchanges/${part(vhost)}/${part(name)}`, { type, durable: true, arguments: given }));

const bind = (it) => ask(`Bind a queue to ${it.name}`, [
  ["queue", "Queue", "name"], ["routing_key", "Routing key", "line"], ["arguments", "Arguments, as JSON, for headers exchanges", "json"],
], "Bind", async ({ queue: name, routing_key, arguments: given }) => {
  await api("POST", `bindings/${part(it.vhost)}/e/${part(it.name)}/q/${part(name)}`, { routing_key, arguments: given });
});

const connections = {
  load: async () => {
    const [all, channels] = await Promise.all([get("connections"), get("channels")]);
    return all.map((it) => {
      const own = channels.filter((channel) => channel.connection_details.name === it.name);
      const sum = (field) => own.reduce((total, channel) => total + channel[field], 0);
      return { ...it, unacked: sum("messages_unacknowledged"), unconfirmed: sum("messages_unconfirmed"), consumers: sum("consumer_count") };
    });
  },
  draw: (all) => [
    make("div", { class: "tools" }, search("connections")),
    table("connections", found(all), [
      ["client", (it) => it.name, (it) => it.user_provided_name ? `${it.user_provided_name} (${it.name})` : it.name],
      ["library", (it) => it.client_properties.product], ["user", (it) => it.user], ["node", (it) => it.node],
      ["state", (it) => it.state, (it) => make("span", { class: it.state === "running" ? "state" : "state bad" }, it.state === "running" ? "running" : "asked to hold back")],
      ["channels", (it) => it.channels, null, true], ["consumers", (it) => it.consumers, null, true],
      ["not acked", (it) => it.unacked, null, true], ["not confirmed", (it) => it.unconfirmed, null, true],
      ["", () => "", (it) => make("button", { class: "danger", onclick: () => ask(`Close ${it.name}?`, [], "Close the connection", async () => { await api("DELETE", `connections/${part(it.name)}`); },
        { text: "Its messages that are not acked yet are requeued, and its exclusive queues are deleted.", danger: true }) }, "Close")],
    ]),
  ],
};

const admin = {
  load: async () => {
    const [policies, limits, users, permissions, vhosts] = await Promise.all([
      getAs("policies", "policymaker"), getAs("operator-policies", "policymaker"), getAs("users"), getAs("permissions"), get("vhosts"),
    ]);
    const own = (user) => permissions?.filter((it) => it.user === user.name) ?? [];
    return {
      policies: policies && [...policies.map((it) => ({ ...it, path: "policies" })), ...limits.map((it) => ({ ...it, path: "operator-policies" }))],
      users: users?.map((user) => ({ ...user, permissions: own(user) })),
      vhosts,
    };
  },
  draw: ({ policies, users, vhosts }) => [
    make("h2", {}, "Policies"),
    ...(policies ? [
      make("div", { class: "tools" }, make("button", { onclick: setPolicy }, "Set a policy")),
      table("policies", policies, [
        ["policy", (it) => it.name], ["virtual host", (it) => it.vhost], ["for", (it) => it["apply-to"]], ["whose names fit", (it) => it.pattern],
        ["says", (it) => JSON.stringify(it.definition)], ["priority", (it) => it.priority, null, true],
        ["by", (it) => it.path === "policies" ? "policymakers" : "operators"],
        ["", () => "", (it) => forget(`the policy ${it.name}`, () => `${it.path}/${part(it.vhost)}/${part(it.name)}`, `It applies in the virtual host ${it.vhost}.`)],
      ]),
    ] : [make("p", { class: "faint" }, "For users with the tag policymaker or administrator.")]),
    make("h2", {}, "Users"),
    ...(users ? [
      make("div", { class: "tools" }, make("button", { onclick: addUser }, "Add a user")),
      table("users", users, [
        ["user", (it) => it.name], ["tags", (it) => it.tags.join(", ")],
        ["may configure, write to, read from", (it) => it.permissions.length, (it) => it.permissions.length
          ? it.permissions.map((to) => make("div", {}, `${to.vhost}: ${[to.configure, to.write, to.read].map((names) => names || "nothing").join(", ")}`)) : "nothing"],
        ["", () => "", forgetUser],
      ]),
    ] : [make("p", { class: "faint" }, "For users with the tag administrator.")]),
    make("h2", {}, "Virtual hosts"),
    users ? make("div", { class: "tools" }, make("button", { onclick: addVhost }, "Add a virtual host")) : null,
    table("vhosts", vhosts, [
      ["virtual host", (it) => it.name], ["messages", (it) => it.messages, null, true],
      ["", () => "", (it) => users && it.name !== "/" ? forget(`the virtual host ${it.name}`, () => `vhosts/${part(it.name)}`, "This deletes all its queues with their messages, and closes its connections.") : ""],
    ]),
  ],
};

const addVhost = () => ask("Add a virtual host", [["name", "Name", "name"]], "Add", ({ name }) => create(`virtual host '${name}'`, `vhosts/${part(name)}`));

/** `path` is a function, so that a name that no path can have fails in the dialog. */
const forget = (what, path, text) => make("button", { class: "danger", onclick: () =>
  ask(`Delete ${what}?`, [], "Delete", async () => { await api("DELETE", path()); }, { text, danger: true }) }, "Delete");

/** Only another administrator can delete a user. That proves that someone can still sign in afterwards. */
const forgetUser = ({ name }) => name !== me.name
  ? forget(`the user ${name}`, () => `users/${part(name)}?keep-administrator=true`, "This also closes the user's connections.")
  : make("button", { class: "danger", onclick: () => tell("You cannot delete your own user",
    `That could leave the cluster without an administrator. To delete ${name}, sign in as another administrator.`) }, "Delete");

const setPolicy = () => ask("Set a policy", [
  ["name", "Name", "name"], ["vhost", "Virtual host", "name", "/"], ["kind", "For", ["queues", "exchanges", "all"]],
  ["pattern", "Whose names fit this regular expression", "line", "^"], ["definition", "It says, as JSON", "json", '{"max-length": 100000}'],
  ["priority", "Priority: of several that fit, the highest counts", "number", "0"],
  ["operator", "Limits by an operator, which count beside any other policy", "checkbox", false],
  ["replace", "Replace a policy of the same name", "checkbox", false],
], "Set", async ({ name, vhost, kind, pattern, definition, priority, operator, replace }) => {
  const kinds = operator ? "operator-policies" : "policies";
  if (!replace && (await get(kinds)).some((it) => it.vhost === vhost && it.name === name)) {
    throw new Error(`The policy '${name}' exists already. Choose another name, or tick “Replace a policy of the same name”.`);
  }
  await api("PUT", `${kinds}/${part(vhost)}/${part(name)}`, { pattern, "apply-to": kind, definition, priority });
});

const addUser = () => ask("Add a user", [
  ["name", "Name", "name"], ["password", "Password", "password"], ["tags", "May use this console and the HTTP API as", ["", "management", "monitoring", "policymaker", "administrator"]],
  ["vhost", "Virtual host", "name", "/"], ["configure", "May configure what fits", "line", ".*"], ["write", "May write to", "line", ".*"], ["read", "May read from", "line", ".*"],
], "Add", async (user) => {
  // In an HTTP login, a colon ends the name.
  if (user.tags && user.name.includes(":")) throw new Error("A user with a colon in the name cannot sign in to the console. Choose another name.");
  await api("POST", "users", user);
});

// --- The page that is open --------------------------------------------------------------------------------------

const pages = { "": overview, queues, exchanges, connections, admin };
const page = document.getElementById("page");
const live = document.getElementById("live");
let shown = null;

/** Counts the loads, so that a slow answer replaces neither a newer one nor another page. */
let lastLoad = 0;
let isLoading = false;

/** The browser would ask for a password again at every poll. */
let isLoginRefused = false;

/** The page that the address names, and the arguments for loading it. */
const where = () => {
  const [name = "", ...rest] = location.hash.slice(2).split("/").filter(Boolean);
  try {
    if (name === "queues" && rest.length === 2) return [queue, ...rest.map(decodeURIComponent)];
  } catch {
    // A stray percent sign.
    return [null];
  }
  return [Object.hasOwn(pages, name) && !rest.length ? pages[name] : null];
};

const problem = {
  draw: ({ title, text }) => [
    make("div", { class: "note bad", role: "alert" }, make("b", {}, title), make("p", {}, text)),
    make("p", {}, make("a", { href: "#/queues" }, "All queues")),
  ],
};

const draw = () => patch(page, shown ? shown.page.draw(shown.data).flat().filter(Boolean) : [make("p", { class: "faint" }, "Loading…")]);

const load = async () => {
  const [current, ...rest] = where();
  try {
    me = await get("whoami");
    isLoginRefused = false;
    patch(document.getElementById("user"), [new Text("Signed in as "), make("b", {}, me.name)]);
    if (!current) return { page: problem, data: { title: "No such page", text: "Check the address, or choose a page above." } };
    return { page: current, data: await current.load(...rest) };
  } catch (error) {
    isLoginRefused = error.status === 401;
    if (isLoginRefused) document.getElementById("user").replaceChildren();
    const title = current === queue && error.status === 404 ? "No such queue" : "This page cannot be shown";
    return { page: problem, data: { title, text: error.message } };
  }
};

/** After a failure, nothing stays of the page: its figures would be old, and its buttons may act on something else. */
const refresh = async () => {
  const own = ++lastLoad;
  isLoading = true;
  const loaded = await load();
  if (own !== lastLoad) return;
  isLoading = false;
  shown = loaded;
  draw();
  live.textContent = `as of ${clock()}`;
};

const go = () => {
  shown = null;
  filter = "";
  closeDialog();
  draw();
  for (const link of document.querySelectorAll("nav a")) {
    if (link.getAttribute("href") === `#/${location.hash.split("/")[1] ?? ""}`) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  refresh();
};

const poll = () => { if (!document.hidden && !isLoading && !isLoginRefused) refresh(); };

addEventListener("hashchange", go);
addEventListener("keydown", (event) => {
  if (event.key === "/" && !event.target.matches("input, textarea, select")) { event.preventDefault(); document.getElementById("filter")?.focus(); }
});
document.addEventListener("visibilitychange", poll);
document.getElementById("dialog").addEventListener("done", refresh);
document.getElementById("sign-out").addEventListener("click", () => signOut().catch((error) => tell("Not signed out", error.message)));
get("cluster-name").then(({ name }) => { document.getElementById("cluster").textContent = name; }, () => {});
setInterval(poll, INTERVAL);
go();
