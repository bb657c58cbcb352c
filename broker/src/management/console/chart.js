// Line charts of the samples that this browser tab has collected. The broker keeps no history.

import { make, number } from "./elements.js";

/** @typedef {{time: number, values: number[]}} Sample */

const SPAN_MIN_MS = 60_000;
const SPAN_MAX_MS = 600_000;
/** A longer pause between samples breaks the line, because the values in between are unknown. */
const GAP_MAX_MS = 10_000;
const TIME_STEPS_MS = [20_000, 30_000, 60_000, 120_000];

/** @type {Map<string, Sample[]>} */
const histories = new Map();

/**
 * Adds a sample to the chart `name`.
 * @param {string} name
 * @param {number[]} values One for each line.
 */
export const remember = (name, ...values) => {
  const time = Date.now();
  const kept = (histories.get(name) ?? []).filter((it) => it.time <= time && time - it.time <= SPAN_MAX_MS);
  histories.set(name, [...kept, { time, values }]);
};

/**
 * Draws the chart `name`. The axes are placed in percent, so their labels keep their size at every width.
 * @param {string} name
 * @param {string} title
 * @param {string[]} keys The names of the lines.
 */
export const chart = (name, title, keys) => {
  const samples = histories.get(name) ?? [];
  const end = samples.at(-1)?.time ?? Date.now();
  const start = Math.min(samples[0]?.time ?? end, end - SPAN_MIN_MS);
  const ticks = valueTicks(Math.max(1, ...samples.flatMap((it) => it.values)));
  const x = (/** @type {number} */ time) => (100 * (time - start) / (end - start)).toFixed(2);
  const y = (/** @type {number} */ value) => (100 - 100 * value / Math.max(...ticks)).toFixed(2);
  const lines = keys.map((_, index) => unbrokenRuns(samples).map((run) => make("polyline", {
    // The first point is repeated, so that a single sample shows as a dot.
    points: [run[0], ...run].map((it) => `${x(it.time)},${y(it.values[index])}`).join(" "),
    class: index ? "second" : "first",
  })));
  const latest = keys.map((key, index) => `${key} ${number(samples.at(-1)?.values[index])}`).join(", ");
  return make("div", { class: "chart" },
    make("h3", {}, title, keys.map((key, index) => make("span", { class: index ? "key second" : "key" }, key))),
    make("svg", { role: "img", "aria-label": `${title}: ${latest}` },
      ticks.map((value) => [
        make("line", { class: value ? "grid" : null, x2: "100%", y1: `${y(value)}%`, y2: `${y(value)}%` }),
        make("text", { class: "value", x: -6, y: `${y(value)}%` }, value.toLocaleString("en", { notation: "compact" })),
      ]),
      timeTicks(start, end).map(({ time, label }) => [
        make("line", { x1: `${x(time)}%`, x2: `${x(time)}%`, y1: "100%", y2: "104%" }),
        make("text", { class: "time", x: `${x(time)}%`, y: "100%", dy: 17 }, label),
      ]),
      make("line", { y2: "100%" }),
      make("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none" }, lines)));
};

/**
 * Returns up to five round whole numbers, from 0 to at least `highest`.
 * @param {number} highest
 */
const valueTicks = (highest) => {
  const power = 10 ** Math.max(0, Math.floor(Math.log10(highest / 4)));
  const step = power * ([1, 2, 5].find((factor) => 4 * factor * power >= highest) ?? 10);
  return Array.from({ length: Math.ceil(highest / step) + 1 }, (_, index) => index * step);
};

/**
 * Returns round times of day, few enough for the width of a phone.
 * @param {number} start
 * @param {number} end
 */
const timeTicks = (start, end) => {
  const step = TIME_STEPS_MS.find((it) => end - start <= 4 * it) ?? Math.max(...TIME_STEPS_MS);
  const timeStyle = step < 60_000 ? "medium" : "short";
  const ticks = [];
  for (let time = Math.ceil(start / step) * step; time <= end; time += step) {
    ticks.push({ time, label: new Date(time).toLocaleTimeString("en-GB", { timeStyle }) });
  }
  return ticks;
};

/** @param {Sample[]} samples */
const unbrokenRuns = (samples) => {
  /** @type {Sample[][]} */
  const runs = [];
  samples.forEach((sample, index) => {
    if (index === 0 || sample.time - samples[index - 1].time > GAP_MAX_MS) runs.push([]);
    runs.at(-1)?.push(sample);
  });
  return runs;
};
