// The parts of a queue's page that come from `?diagnostics=true`: limits, dead letters and stalled consumers.

import { count, facts, make, number, queueLinks } from "./elements.js";

/**
 * @typedef {object} Consumer
 * @property {string} consumer_tag
 * @property {boolean} active
 * @property {boolean} ack_required
 * @property {{connection_name: string}} channel_details
 * @property {boolean | null} stalled Null with automatic acks, or if the consumer's node did not report it.
 * @property {number | null} messages_unacknowledged
 * @property {number | null} ack_wait_ms
 */

/**
 * @typedef {object} Queue
 * @property {string} vhost
 * @property {string | null} policy
 * @property {string | null} operator_policy
 * @property {number} messages_ready
 * @property {number} message_bytes_ready
 * @property {number} messages_dlx
 * @property {Consumer[]} consumer_details
 * @property {Record<string, Setting | undefined>} effective_settings
 * @property {{exchange_exists: boolean, queues: string[] | null} | null} dead_letter_target
 */

/** @typedef {{value: number | string, source: "argument" | "policy" | "operator_policy" | "default"}} Setting */

const TARGETS_MAX = 10;
const STALLED_MAX = 3;

/** @param {Queue} queue */
export const limits = (queue) => {
  const { "max-length": length, "max-length-bytes": size } = queue.effective_settings;
  const used = (/** @type {number} */ amount, /** @type {number} */ limit) =>
    amount >= limit ? "full" : `${Math.floor(100 * amount / limit)}% used`;
  return facts([
    ["Max length", setting(queue, "max-length", (it) =>
      `${count(+it, "message")}, ${used(queue.messages_ready, +it)}`) ?? "none"],
    ["Max size", setting(queue, "max-length-bytes", (it) =>
      `${bytes(+it)}, ${used(queue.message_bytes_ready, +it)}`) ?? "none"],
    ["When full", (length || size) && (setting(queue, "overflow") ?? withSource("drop-head", "default"))],
    ["Message TTL", setting(queue, "message-ttl", (it) => timeSpan(+it)) ?? "none"],
    ["Queue expiry", setting(queue, "expires", (it) => `after ${timeSpan(+it)} without use`)],
    ["Delivery limit", setting(queue, "delivery-limit") ?? "none"],
    ["Ack timeout", setting(queue, "consumer-timeout", (it) => timeSpan(+it)) ?? "none"],
  ]);
};

const OWN_KEY = "each message's own: a key that matches no binding is unroutable";

/** @param {Queue} queue */
export const deadLetters = (queue) => {
  if (!queue.dead_letter_target) return facts([["Exchange", "none: rejected and expired messages are dropped"]]);
  return facts([
    ["Exchange", setting(queue, "dead-letter-exchange", (it) => `${it || "the default exchange"}`)],
    ["Routing key", setting(queue, "dead-letter-routing-key", (it) => `${it || '""'}`) ?? OWN_KEY],
    ["Can reach", targets(queue.vhost, queue.dead_letter_target.queues)],
    ["Unroutable", unroutable(queue)],
    ["Waiting", count(queue.messages_dlx, "message")],
  ]);
};

/**
 * Returns the warnings for the top of a queue's page.
 * @param {Queue} queue
 */
export const warnings = (queue) => {
  const stalled = queue.consumer_details.filter((it) => it.stalled);
  const found = stalled.length ? [[
    count(stalled.length, "stalled consumer"),
    ...stalled.slice(0, STALLED_MAX).map((it) => `${it.consumer_tag} (${it.channel_details.connection_name}) holds `
      + `${count(it.messages_unacknowledged ?? 0, "message")} and has acked none for ${ackWait(it)}.`),
    "Check the application, or close its connection to requeue the messages.",
  ]] : [];
  if (queue.dead_letter_target?.queues?.length === 0) {
    found.push(["Dead letters have no route", `${missingRoute(queue)} Dead letters are ${unroutable(queue)}.`]);
  }
  return found.map(([title, ...lines]) =>
    make("div", { class: "note warn" }, make("b", {}, title), lines.map((line) => make("p", {}, line))));
};

/** @param {Consumer} consumer */
export const consumerState = ({ stalled, active, ack_required }) => {
  if (stalled) return make("span", { class: "state warn" }, "stalled");
  if (!active) return "standby";
  return ack_required && stalled === null ? "not reported" : "active";
};

/** @param {Consumer} consumer */
export const ackWait = ({ messages_unacknowledged, ack_wait_ms }) =>
  messages_unacknowledged ? timeSpan(1000 * Math.floor((ack_wait_ms ?? 0) / 1000)) : "";

/** @type {(vhost: string, names: string[] | null) => import("./elements.js").Content} */
const targets = (vhost, names) => {
  if (!names) return "the queue that the routing key names";
  if (!names.length) return make("span", { class: "state warn" }, "no queue");
  const more = names.length > TARGETS_MAX ? ` and ${number(names.length - TARGETS_MAX)} more` : null;
  return [...queueLinks(names.slice(0, TARGETS_MAX).map((name) => ({ vhost, name }))), more];
};

/** @param {Queue} queue */
const missingRoute = ({ effective_settings: settings, dead_letter_target: target }) => {
  const [exchange, key] = [settings["dead-letter-exchange"]?.value, settings["dead-letter-routing-key"]?.value];
  if (!target?.exchange_exists) return `The exchange '${exchange}' does not exist.`;
  if (exchange === "") return `The queue '${key}' does not exist.`;
  return `No queue is bound to '${exchange}'${key === undefined ? "" : ` for the routing key '${key}'`}.`;
};

/** @param {Queue} queue */
const unroutable = ({ effective_settings: settings }) => {
  if (settings["dead-letter-strategy"]?.value === "at-least-once") return "kept until a route exists";
  return settings["delivery-limit"]?.source === "default" ? "dropped, except those over the delivery limit" : "dropped";
};

/**
 * Shows a setting's value and its source. Returns null if the queue does not have the setting.
 * @param {Queue} queue
 * @param {string} key
 * @param {(value: number | string) => string} format
 */
const setting = (queue, key, format = String) => {
  const found = queue.effective_settings[key];
  if (!found) return null;
  const sources = {
    argument: "argument",
    policy: `policy ${queue.policy}`,
    operator_policy: `operator policy ${queue.operator_policy}`,
    default: "default",
  };
  return withSource(format(found.value), sources[found.source]);
};

/** @type {(text: string, source: string) => (string | Element)[]} */
const withSource = (text, source) => [text, make("span", { class: "faint" }, ` (${source})`)];

/**
 * Formats a size in the largest unit that shows it exactly.
 * @param {number} size
 */
const bytes = (size) => {
  const units = Object.entries({ GiB: 2 ** 30, GB: 1e9, MiB: 2 ** 20, MB: 1e6, KiB: 2 ** 10 });
  const unit = units.find(([, factor]) => size > 0 && size % factor === 0);
  return unit ? `${number(size / unit[1])} ${unit[0]}` : count(size, "byte");
};

/** @param {number} ms */
const timeSpan = (ms) => {
  const parts = [];
  for (const [unit, factor] of Object.entries({ d: 86_400_000, h: 3_600_000, min: 60_000, s: 1000, ms: 1 })) {
    if (ms >= factor) parts.push(`${Math.floor(ms / factor)} ${unit}`);
    ms %= factor;
  }
  return parts.join(" ") || "0 s";
};
