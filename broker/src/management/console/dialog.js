// The console's forms. Each one checks its fields, sends one request for one press, and shows why that failed.

import { make } from "./elements.js";

/**
 * A `name` or a `password` must not be empty. A `number` is a whole number. `json` is an object, and empty means `{}`.
 * A list offers its texts to choose from.
 * @typedef {"name" | "password" | "line" | "area" | "number" | "json" | "checkbox" | string[]} Kind
 */

/** @typedef {[name: string, label: string, kind: Kind, value?: string | boolean]} Field */
/** @typedef {HTMLInputElement | HTMLTextAreaElement | HTMLSelectElement} Input */

/**
 * @typedef {object} Options
 * @property {string} [text] What the action does.
 * @property {() => Promise<string>} [watch] Returns a sentence about the current state. It is called again and again.
 * @property {boolean} [danger] The action destroys something.
 * @property {string} [again] The label of a button that repeats the action. With it, the form's own button works only
 *   once for the same input.
 */

const WATCH_INTERVAL_MS = 1000;

const dialog = /** @type {HTMLDialogElement} */ (document.getElementById("dialog"));

/** Whether a form is waiting for its answer. It stays open until then, so that no error goes unseen. */
let isBusy = false;

/**
 * Opens a form. After an action has succeeded, the dialog sends the event `done`.
 * @param {string} title
 * @param {Field[]} fields
 * @param {string} action The label of its button.
 * @param {(values: Record<string, any>) => Promise<Element | Element[] | void>} submit Returns what to show, or nothing
 *   to close the form.
 * @param {Options} options
 */
export const ask = (title, fields, action, submit, { text, watch, danger, again } = {}) => {
  const inputs = /** @type {Input[]} */ (fields.map(input));
  const button = make("button", { class: danger ? "danger" : null }, action);
  const close = make("button", { type: "button", onclick: closeDialog }, "Close");
  const answer = make("div", { role: "status" });
  let isSpent = false;

  const showState = () => {
    // Not `disabled`, which would take the keyboard's focus away.
    button.setAttribute("aria-disabled", String(isBusy || isSpent));
    close.setAttribute("aria-disabled", String(isBusy));
  };

  const run = async () => {
    if (isBusy) return;
    isBusy = true;
    isSpent = false;
    showState();
    answer.replaceChildren(make("p", { class: "faint" }, "Waiting for the node…"));

    try {
      const values = Object.fromEntries(fields.map((field, index) => [field[0], read(field, inputs[index])]));
      const shown = await submit(values);
      isSpent = !shown || Boolean(again);
      answer.replaceChildren(...[shown ?? []].flat());
      if (again) answer.append(make("button", { type: "button", onclick: run }, again));
      if (!shown && form.isConnected) dialog.close();
      dialog.dispatchEvent(new Event("done"));
    } catch (error) {
      answer.replaceChildren(make("p", { class: "note bad" }, messageOf(error)));
      // A browser lets a second Esc close any dialog.
      if (!dialog.open) open(form);
    }

    isBusy = false;
    showState();
    answer.firstElementChild?.scrollIntoView({ block: "nearest" });
  };

  // The answer comes after the buttons, so that it does not move them under the pointer.
  const current = make("p", { class: "current" });
  const form = make("form", {
    novalidate: true,
    oninput: () => {
      isSpent = false;
      showState();
    },
    onsubmit: (event) => {
      event.preventDefault();
      if (!isSpent) run();
    },
  },
  make("h1", {}, title), text ? make("p", {}, text) : null, watch ? current : null,
  fields.map(([, label, kind], index) =>
    make("label", {}, kind === "checkbox" ? [inputs[index], ` ${label}`] : [make("span", {}, label), inputs[index]])),
  make("div", { class: "tools" }, close, button), answer);

  open(form);
  if (watch) keepCurrent(current, watch);
};

/**
 * Opens a dialog that has no action.
 * @param {string} title
 * @param {string} text
 */
export const tell = (title, text) => open(make("div", {}, make("h1", {}, title), make("p", {}, text),
  make("div", { class: "tools" }, make("button", { onclick: closeDialog }, "Close"))));

export const closeDialog = () => {
  if (!isBusy) dialog.close();
};

/** @param {Element} content */
const open = (content) => {
  dialog.replaceChildren(content);
  dialog.showModal();
};

/**
 * @param {Element} element
 * @param {() => Promise<string>} watch
 */
const keepCurrent = async (element, watch) => {
  if (!dialog.open || !element.isConnected) return;
  element.textContent = await watch().catch(messageOf);
  setTimeout(keepCurrent, WATCH_INTERVAL_MS, element, watch);
};

/** @param {Field} field */
const input = ([name, , kind, value = ""]) => {
  if (Array.isArray(kind)) return make("select", { name }, kind.map((option) => make("option", {}, option)));
  if (kind === "area" || kind === "json") return make("textarea", { name, class: kind }, String(value));
  if (kind === "checkbox") return make("input", { name, type: kind, checked: value === true });
  // Without `new-password`, a browser fills in the login of the administrator.
  if (kind === "password") return make("input", { name, type: kind, autocomplete: "new-password" });
  return make("input", { name, type: kind === "number" ? kind : "text", value, autocapitalize: "off" });
};

/**
 * Returns the value of a field, or fails with what is wrong with it.
 * @param {Field} field
 * @param {Input} element
 */
const read = ([, label, kind], element) => {
  const { value } = element;
  const wrong = (/** @type {string} */ problem) => {
    element.focus();
    // The rest of a label is an explanation or an example.
    return new Error(`The field “${label.split(/[:,]/)[0]}” ${problem}.`);
  };

  if (kind === "checkbox") return /** @type {HTMLInputElement} */ (element).checked;
  if (kind === "name" && !value.trim() || kind === "password" && !value) throw wrong("must not be empty");
  if (kind === "number") {
    if (!value || !Number.isSafeInteger(Number(value))) throw wrong("must be a whole number");
    return Number(value);
  }
  if (kind !== "json") return value;

  let object;
  try {
    object = JSON.parse(value.trim() || "{}");
  } catch (error) {
    throw wrong(`is not valid JSON: ${messageOf(error)}`);
  }
  if (typeof object !== "object" || object === null || Array.isArray(object)) {
    throw wrong('must be a JSON object, such as {"key": 1}');
  }
  return object;
};

/** @param {unknown} error */
const messageOf = (error) => error instanceof Error ? error.message : String(error);

dialog.addEventListener("cancel", (event) => {
  if (isBusy) event.preventDefault();
});

// The second click of a double click presses no button. It could land on one that the first click has uncovered, such
// as the confirmation of a purge. Sorting a table twice is harmless.
addEventListener("click", (event) => {
  const button = event.target instanceof Element ? event.target.closest("button") : null;
  if (event.detail > 1 && button && !button.closest("thead")) {
    event.preventDefault();
    event.stopPropagation();
  }
}, { capture: true });
