// The lanes of an application's processes, and of the logs of RabbitMQ nodes.
// This file uses no name from the other scripts, so it is checked alone.

/**
 * @typedef {{ from_ns: number, to_ns: number | null, end: string | null }} Life
 * @typedef {{ at_ns: number, text: string, level?: string, colour?: string, row?: number }} OutputLine
 * @typedef {{ name: string, lives: Life[], output: OutputLine[] }} ProcessRecord
 * @typedef {object} Scale Converts milliseconds to pixels.
 * @property {number} left
 * @property {number} width
 * @property {(at: number) => number} x
 * @property {(from: number, to: number, least?: number) => [number, number] | null} clip
 * @typedef {object} Lane
 * @property {string} name
 * @property {number} height
 * @property {(context: CanvasRenderingContext2D, plot: Scale, top: number) => void} draw
 * @property {(at: number, x: number, y: number, plot: Scale) => string[][]} hover
 * @property {(at: number, x: number, y: number, plot: Scale) => boolean} click
 */

/** The height of the lives and the output marks, in pixels. */
const PROCESS_STRIP = 28;
/** The pointer selects the marks within this many pixels. */
const MARK_REACH = 4;
const READOUT_LINES_MAX = 4;

/**
 * One lane for a process: its lives, a mark for each line of output, and then the operations on its connections.
 * @param {ProcessRecord} record
 * @param {number | string} position The index of the process or the name of the node, which is part of the ids in the log.
 * @param {Lane[]} traffic Lanes of equal height. Empty if the process never connected.
 * @param {Record<string, string>} colours
 * @returns {Lane}
 */
// oxlint-disable-next-line no-unused-vars -- run.js calls it
function processLane(record, position, traffic, colours) {
  const lives = record.lives.map((life) => ({ from: life.from_ns / 1e6, to: (life.to_ns ?? Infinity) / 1e6, end: life.end }));
  const lines = record.output.map((line, index) => ({ ...line, at: line.at_ns / 1e6, index: line.row ?? index }));
  const rowHeight = traffic[0]?.height ?? 1;
  const height = PROCESS_STRIP + traffic.length * rowHeight;
  /** @type {(x: number, plot: Scale) => typeof lines} */
  const linesNear = (x, plot) => lines.filter((line) => Math.abs(plot.x(line.at) - x) <= MARK_REACH);
  /** @type {(y: number) => [Lane | undefined, number]} */
  const trafficAt = (y) => [traffic[Math.floor((y - PROCESS_STRIP) / rowHeight)], (y - PROCESS_STRIP) % rowHeight];

  /** @type {Lane["draw"]} */
  function drawLives(context, plot, top) {
    context.textBaseline = "middle";
    for (const { from, to, end } of lives) {
      const clip = plot.clip(from, to, 2);
      if (!clip) continue;
      const [left, width] = clip;
      context.fillStyle = colours.good;
      context.globalAlpha = 0.2;
      context.fillRect(left, top, width, 15);
      context.globalAlpha = 1;
      if (plot.clip(from, from)) context.fillRect(left, top, 2, 15);
      if (!plot.clip(to, to)) continue;
      context.fillStyle = colours.ink;
      context.fillRect(left + width - 3, top - 1, 3, 17);
      const labelWidth = context.measureText(end ?? "").width + 8;
      if (end && labelWidth + 4 < width) context.fillText(end, left + width - labelWidth, top + 8);
    }
  }

  return {
    name: record.name,
    height,
    draw(context, plot, top) {
      drawLives(context, plot, top + 3);
      for (const { at, colour } of lines) {
        context.fillStyle = colours[colour ?? "n2"];
        if (plot.clip(at, at)) context.fillRect(plot.x(at) - 1, top + 20, 2, 6);
      }
      for (const [row, lane] of traffic.entries()) lane.draw(context, plot, top + PROCESS_STRIP + row * rowHeight);
      context.fillStyle = colours.line;
      context.fillRect(0, top + height - 1, plot.left + plot.width, 1);
    },
    hover(at, x, y, plot) {
      const [lane, within] = trafficAt(y);
      if (lane) return lane.hover(at, x, within, plot);
      const life = lives.filter(({ from }) => from <= at).pop();
      const state = !life ? "not started" : at < life.to ? "running" : life.end ?? "ended";
      const near = linesNear(x, plot);
      const rows = near.slice(0, READOUT_LINES_MAX).map((line) => [line.level ?? "output", line.text]);
      if (near.length > rows.length) rows.push(["", `and ${near.length - rows.length} more`]);
      return lives.length > 0 ? [[record.name, state], ...rows] : rows;
    },
    click(at, x, y, plot) {
      const [lane, within] = trafficAt(y);
      if (lane) return lane.click(at, x, within, plot);
      const [line] = linesNear(x, plot);
      if (line) location.assign(`#output-${position}-${line.index}`);
      return Boolean(line);
    },
  };
}

/**
 * The period with the messages and the faults, in milliseconds and with a margin. Null if there is none.
 * @param {{ end: number, phases: (number | null)[], faults: { from: number | null, to: number | null }[] }} run
 * @param {Iterable<number>[]} operations The times of the publishes and of the deliveries.
 * @returns {[number, number] | null}
 */
// oxlint-disable-next-line no-unused-vars -- run.js calls it
function activeSpan(run, operations) {
  const drain = (run.phases[2] ?? run.end) / 1e6;
  const faults = run.faults.flatMap((fault) => [fault.from, fault.to]).flatMap((at) => at === null ? [] : [at / 1e6]);
  let [from, to] = [Infinity, -Infinity];
  for (const times of [faults, ...operations]) {
    for (const at of times) {
      // Packed times are rounded, so a delivery of the drain can seem to precede the drain.
      if (at < drain - 1) [from, to] = [Math.min(from, at), Math.max(to, at)];
    }
  }
  const margin = Math.max((to - from) * 0.05, 20);
  return from <= to ? [Math.max(0, from - margin), to + margin] : null;
}
