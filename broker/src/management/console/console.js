// What the node knows, drawn anew every two seconds. All of it comes from the HTTP API; text from outside only ever
// becomes text nodes.

import { chart, remember } from "./chart.js";
import { ackWait, consumerState, deadLetters, limits, warnings } from "./diagnostics.js";
import { facts, make, number, queueLinks, queuePath } from "./elements.js";

const INTERVAL = 2000;

const rate = (details) => `${(details?.rate ?? 0).toLocaleString("en")}/s`;
const part = encodeURIComponent;

const api = async (method, path, body) => {
  // With its origin, or a name and a password in the page's address would spoil it.
  const response = await fetch(`${location.origin}/api/${path}`, { method, body: body && JSON.stringify(body), headers: { "X-Warren-Console": "1" } });
  const text = await response.text();
  const answer = text ? JSON.parse(text) : null;
  if (!response.ok) throw new Error(answer?.reason ?? response.statusText);
  return answer;
};
const get = (path) => api("GET", path);

/** What needs one of these tags, or null without one. */
const tags = get("whoami").then((me) => me.tags, () => []);
const getAs = async (path, ...needed) => (await tags).some((tag) => ["administrator", ...needed].includes(tag)) ? get(path) : null;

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
    make("tbody", {}, sorted.map((row) => make("tr", {}, columns.map(cell(row)))))));
};

const search = (what) => make("input", {
  type: "search", placeholder: `Find ${what} by name`, "aria-label": `Find ${what}`, value: filter, id: "filter",
  oninput: (event) => { filter = event.target.value; draw(); },
});
const found = (rows) => rows.filter((row) => row.name.toLowerCase().includes(filter.toLowerCase()));

// --- Dialogs ----------------------------------------------------------------------------------------------------

const dialog = document.getElementById("dialog");

/** Fields: [name, title, kind or options, value]. */
const ask = (title, fields, action, submit) => {
  const inputs = fields.map(([name, label, kind, value]) => {
    const field = Array.isArray(kind) ? make("select", { name }, kind.map((option) => make("option", {}, option)))
      : kind === "area" ? make("textarea", { name }, value ?? "")
      : make("input", { name, type: kind === "line" ? "text" : kind, checked: kind === "checkbox" && value, value: kind === "checkbox" ? null : value ?? "" });
    return make("label", {}, kind === "checkbox" ? [field, ` ${label}`] : [make("span", {}, label), field]);
  });
  const answer = make("div", { role: "status" });
  const form = make("form", { onsubmit: async (event) => {
    event.preventDefault();
    const values = Object.fromEntries(fields.map(([name, , kind]) => [name, kind === "checkbox" ? form[name].checked : form[name].value]));
    try {
      const shown = await submit(values);
      if (shown) answer.replaceChildren(...[shown].flat());
      else dialog.close();
      refresh();
    } catch (error) {
      answer.replaceChildren(make("p", { class: "note bad" }, error.message));
    }
  } }, make("h1", {}, title), inputs, answer,
    make("div", { class: "tools" }, make("button", { type: "button", onclick: () => dialog.close() }, "Close"), make("button", {}, action)));
  dialog.replaceChildren(form);
  dialog.showModal();
};

const object = (text) => {
  try { return text.trim() ? JSON.parse(text) : {}; } catch (error) { throw new Error(`Arguments are no JSON object: ${error.message}`); }
};

// --- Pages ------------------------------------------------------------------------------------------------------

const overview = {
  load: async () => {
    const [all, nodes] = await Promise.all([get("overview"), getAs("nodes", "monitoring")]);
    remember("depth", all.queue_totals.messages_ready, all.queue_totals.messages_unacknowledged);
    remember("rates", all.message_stats.publish_details.rate, all.message_stats.deliver_get_details.rate);
    return { all, nodes };
  },
  draw: ({ all, nodes }) => [
    ...(all.attention.length ? all.attention : [{ severity: "good", text: "Nothing needs you", remedy: "Every node answers, and every queue has a leader and a member to spare." }])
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

/** While the cluster has an older node, the overview counts a message once for each of its queues. */
const publishLabel = (all) => all.message_stats_source === "clients" ? "published" : "copies enqueued";

const serve = (node) => node.being_drained
  ? ask(`Take ${node.name} back?`, [], "Take back", async () => { await api("POST", `nodes/${part(node.name)}/revive`); })
  : ask(`Take ${node.name} out of service? Others lead its queues, and its clients have to connect elsewhere, until you take it back or it starts anew.`, [], "Drain",
    async () => { await api("POST", `nodes/${part(node.name)}/drain`); });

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
  ["name", "Name", "line"], ["vhost", "Virtual host", "line", "/"], ["durable", "Durable: it has replicas, and outlives its node", "checkbox", true],
  ["arguments", 'Arguments as JSON, such as {"x-message-ttl": 60000}', "area"],
], "Declare", async ({ name, vhost, durable, arguments: given }) => {
  await api("PUT", `queues/${part(vhost)}/${part(name)}`, { durable, arguments: object(given) });
});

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
      make("button", { onclick: () => look(it) }, "Look at messages"),
      it.members.length > 1 ? make("button", { onclick: () => lead(it) }, "Move the leader") : null,
      make("button", { class: "danger", onclick: () => remove(it, "contents") }, "Purge"),
      make("button", { class: "danger", onclick: () => remove(it) }, "Delete")),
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
});

const lag = (entries) => entries ? ` (${number(entries)} behind)` : "";

const publish = (exchange, vhost, key) => ask(`Publish to ${exchange === "amq.default" ? key : exchange}`, [
  ["key", "Routing key", "line", key], ["payload", "Message", "area"], ["headers", 'Headers as JSON, such as {"kind": "new"}', "line"],
  ["durable", "Persistent", "checkbox", true],
], "Publish", async ({ key, payload, headers, durable }) => {
  const body = { routing_key: key, payload, payload_encoding: "string", properties: { delivery_mode: durable ? 2 : 1, headers: object(headers) } };
  const { routed } = await api("POST", `exchanges/${part(vhost)}/${part(exchange)}/publish`, body);
  return make("p", { class: routed ? "note good" : "note warn" }, routed ? "A queue has it." : "No queue is bound for it: it was dropped.");
});

const look = (it) => ask(`Messages of ${it.name}`, [["count", "How many", "number", "5"]], "Look", async ({ count }) => {
  const messages = await api("POST", `${queuePath(it)}/get`, { count: Number(count), ackmode: "ack_requeue_true", encoding: "auto", truncate: 50000 });
  if (!messages.length) return make("p", { class: "note" }, "It has none that are ready.");
  return [make("p", { class: "faint" }, "They stay in the queue, and count as delivered before."), ...messages.map((message) =>
    make("pre", {}, `${message.exchange || "(default exchange)"} → ${message.routing_key}\n${JSON.stringify(message.properties)}\n\n${message.payload}`))];
});

const lead = (it) => ask(`Move the leader of ${it.name}`, [["node", `Now it is ${it.node}. Nothing is lost meanwhile.`, it.online.filter((node) => node !== it.node)]], "Move",
  async ({ node }) => { await api("POST", `${queuePath(it)}/leader`, { node }); });

const remove = (it, contents) => ask(contents ? `Purge ${it.name}?` : `Delete ${it.name}?`, [], contents ? `Drop ${number(it.messages_ready)} messages` : `Delete it with ${number(it.messages)} messages`,
  async () => { await api("DELETE", contents ? `${queuePath(it)}/contents` : queuePath(it)); if (!contents) location.hash = "#/queues"; });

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
        make("button", { onclick: () => publish(it.name || "amq.default", it.vhost, "") }, "Publish"), " ",
        it.name ? make("button", { onclick: () => bind(it) }, "Bind") : null, " ",
        it.name && !it.name.startsWith("amq.") ? forget(`the exchange ${it.name}`, `exchanges/${part(it.vhost)}/${part(it.name)}`) : null]],
    ]),
  ],
};

const declareExchange = () => ask("Declare an exchange", [
  ["name", "Name", "line"], ["vhost", "Virtual host", "line", "/"], ["type", "Type", ["direct", "topic", "fanout", "headers"]],
  ["arguments", 'Arguments as JSON, such as {"alternate-exchange": "unrouted"}', "area"],
], "Declare", async ({ name, vhost, type, arguments: given }) => {
  await api("PUT", `exchanges/${part(vhost)}/${part(name)}`, { type, durable: true, arguments: object(given) });
});

const bind = (it) => ask(`Bind a queue to ${it.name}`, [
  ["queue", "Queue", "line"], ["routing_key", "Routing key", "line"], ["arguments", "Arguments as JSON, for headers exchanges", "area"],
], "Bind", async ({ queue: name, routing_key, arguments: given }) => {
  await api("POST", `bindings/${part(it.vhost)}/e/${part(it.name)}/q/${part(name)}`, { routing_key, arguments: object(given) });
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
      ["", () => "", (it) => make("button", { class: "danger", onclick: () => ask(`Close ${it.name}?`, [], "Close the connection", async () => { await api("DELETE", `connections/${part(it.name)}`); }) }, "Close")],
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
        ["", () => "", (it) => forget(`the policy ${it.name}`, `${it.path}/${part(it.vhost)}/${part(it.name)}`)],
      ]),
    ] : [make("p", { class: "faint" }, "For users with the tag policymaker or administrator.")]),
    make("h2", {}, "Users"),
    ...(users ? [
      make("div", { class: "tools" }, make("button", { onclick: addUser }, "Add a user")),
      table("users", users, [
        ["user", (it) => it.name], ["tags", (it) => it.tags.join(", ")],
        ["may configure, write to, read from", (it) => it.permissions.length, (it) => it.permissions.length
          ? it.permissions.map((to) => make("div", {}, `${to.vhost}: ${[to.configure, to.write, to.read].map((names) => names || "nothing").join(", ")}`)) : "nothing"],
        ["", () => "", (it) => forget(`the user ${it.name}`, `users/${part(it.name)}`)],
      ]),
    ] : [make("p", { class: "faint" }, "For users with the tag administrator.")]),
    make("h2", {}, "Virtual hosts"),
    users ? make("div", { class: "tools" }, make("button", { onclick: addVhost }, "Add a virtual host")) : null,
    table("vhosts", vhosts, [
      ["virtual host", (it) => it.name], ["messages", (it) => it.messages, null, true],
      ["", () => "", (it) => users && it.name !== "/" ? forget(`the virtual host ${it.name} with all its queues`, `vhosts/${part(it.name)}`) : ""],
    ]),
  ],
};

const addVhost = () => ask("Add a virtual host", [["name", "Name", "line"]], "Add", async ({ name }) => { await api("PUT", `vhosts/${part(name)}`); });

const forget = (what, path) => make("button", { class: "danger", onclick: () => ask(`Delete ${what}?`, [], "Delete", async () => { await api("DELETE", path); }) }, "Delete");

const setPolicy = () => ask("Set a policy", [
  ["name", "Name", "line"], ["vhost", "Virtual host", "line", "/"], ["kind", "For", ["queues", "exchanges", "all"]],
  ["pattern", "Whose names fit this regular expression", "line", "^"], ["definition", "It says, as JSON", "area", '{"max-length": 100000}'],
  ["priority", "Priority: of several that fit, the highest counts", "number", "0"],
  ["operator", "Limits by an operator, which count beside any other policy", "checkbox", false],
], "Set", async ({ name, vhost, kind, pattern, definition, priority, operator }) => {
  const body = { pattern, "apply-to": kind, definition: object(definition), priority: Number(priority) };
  await api("PUT", `${operator ? "operator-policies" : "policies"}/${part(vhost)}/${part(name)}`, body);
});

const addUser = () => ask("Add a user", [
  ["name", "Name", "line"], ["password", "Password", "password"], ["tags", "May use this console and the HTTP API as", ["", "management", "monitoring", "policymaker", "administrator"]],
  ["vhost", "Virtual host", "line", "/"], ["configure", "May configure what fits", "line", ".*"], ["write", "May write to", "line", ".*"], ["read", "May read from", "line", ".*"],
], "Add", async ({ name, password, tags, vhost, configure, write, read }) => {
  await api("PUT", `users/${part(name)}`, { password, tags });
  await api("PUT", `permissions/${part(vhost)}/${part(name)}`, { configure, write, read });
});

// --- The page that is open --------------------------------------------------------------------------------------

const pages = { "": overview, queues, exchanges, connections, admin };
const page = document.getElementById("page");
const live = document.getElementById("live");
let shown = null;

const where = () => location.hash.slice(2).split("/").filter(Boolean).map(decodeURIComponent);

/** What a person would call the same element after the page was drawn anew. */
const known = (element) => element.id || `${element.closest("tr")?.cells[0].firstChild?.textContent}\n${element.textContent}`;

const draw = () => {
  if (!shown) return;
  const focused = page.contains(document.activeElement) ? document.activeElement : null;
  const cursor = focused?.id === "filter" ? focused.selectionStart : null;
  const scrolled = [...page.querySelectorAll(".scroll")].map((it) => it.scrollLeft);
  page.replaceChildren(...shown.page.draw(shown.data).flat().filter(Boolean));
  page.querySelectorAll(".scroll").forEach((it, index) => { it.scrollLeft = scrolled[index] ?? 0; });
  const again = focused && [...page.querySelectorAll("a, button, input, [tabindex]")].find((it) => known(it) === known(focused));
  again?.focus({ preventScroll: true });
  if (cursor !== null) again?.setSelectionRange(cursor, cursor);
};

const refresh = async () => {
  const [name = "", ...rest] = where();
  const current = rest.length === 2 && name === "queues" ? queue : pages[name] ?? overview;
  try {
    const data = await current.load(...rest);
    if (where().join("/") !== [name, ...rest].filter(Boolean).join("/")) return;
    shown = { page: current, data };
    live.textContent = `as of ${new Date().toLocaleTimeString("en-GB")}`;
    live.className = "";
    // Who is about to press a button or reads a selection is not disturbed.
    if (!dialog.open && !page.matches(":active") && getSelection().isCollapsed) draw();
  } catch (error) {
    live.textContent = error.message === "Not Found" ? "this is gone" : `no answer: ${error.message}`;
    live.className = "bad";
  }
  for (const link of document.querySelectorAll("nav a")) {
    if (link.getAttribute("href") === `#/${name}`) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
};

const go = () => { shown = null; filter = ""; refresh().then(draw); };
addEventListener("hashchange", go);
addEventListener("keydown", (event) => {
  if (event.key === "/" && !event.target.matches("input, textarea, select")) { event.preventDefault(); document.getElementById("filter")?.focus(); }
});
get("cluster-name").then(({ name }) => { document.getElementById("cluster").textContent = name; }, () => {});
setInterval(() => { if (!document.hidden) refresh(); }, INTERVAL);
go();
