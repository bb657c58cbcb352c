// Builds the console's elements. Text from outside only ever becomes text nodes.

/** @typedef {Node | string | null | undefined} Child */
/** @typedef {Child | Child[]} Content */

const SVG_TAGS = new Set(["svg", "polyline", "line", "text"]);

/**
 * Creates an element. An attribute whose value is a function, such as `onclick`, becomes an event handler.
 * @param {string} tag
 * @param {Record<string, string | number | boolean | null | EventListener>} attributes
 * @param {(Content | Content[])[]} children
 * @returns {Element}
 */
export const make = (tag, attributes = {}, ...children) => {
  const made = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") Object.assign(made, { [name]: value });
    else if (value !== null && value !== false) made.setAttribute(name, value === true ? "" : String(value));
  }
  made.append(...children.flat(2).filter((child) => child !== null && child !== undefined));
  return made;
};

/** @param {number | null | undefined} value */
export const number = (value) => (value ?? 0).toLocaleString("en");

/** @type {(amount: number, noun: string) => string} */
export const count = (amount, noun) => `${number(amount)} ${noun}${amount === 1 ? "" : "s"}`;

/**
 * A list of named values. Rows without a value are left out.
 * @param {[string, Content][]} rows
 */
export const facts = (rows) => make("dl", {},
  rows.filter(([, value]) => value).map(([name, value]) => [make("dt", {}, name), make("dd", {}, value)]));

/** @param {{vhost: string, name: string}} queue */
const queuePage = ({ vhost, name }) => `#/queues/${encodeURIComponent(vhost)}/${encodeURIComponent(name)}`;

/** @param {{vhost: string, name: string}[]} queues */
export const queueLinks = (queues) => queues.flatMap((queue, index) =>
  [index ? ", " : null, make("a", { href: queuePage(queue) }, queue.name)]);
