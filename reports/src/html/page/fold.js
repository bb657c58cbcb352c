// Folds the details of a run's page on a narrow screen, and the broker's charts in the run of an application.
// This file uses no name from the other scripts.

const NARROW_SCREEN = matchMedia("(max-width: 720px)");
/** The panels of the timeline that stay open. */
const MAIN_PANELS = "#panel-cluster, #panel-processes, #panel-node-logs, #panel-nodes";
const APPLICATION_PANELS = "#panel-cluster, #panel-processes, #panel-node-logs";

/**
 * @param {Node | string} title
 * @param {Node[]} content
 * @returns {HTMLDetailsElement}
 */
function folded(title, content) {
  const [details, summary] = [document.createElement("details"), document.createElement("summary")];
  details.className = "fold";
  summary.append(title);
  details.append(summary, ...content);
  return details;
}

/** Leaves only the heading of each section below the timeline. */
// oxlint-disable-next-line no-unused-vars -- run.js calls it
function foldSections() {
  if (!NARROW_SCREEN.matches) return;
  for (const log of document.querySelectorAll("#log, #node-log")) log.removeAttribute("open");
  for (const section of document.querySelectorAll("#timeline ~ section, .columns section")) {
    const [heading, ...content] = section.children;
    if (heading?.matches("h3") && content.length > 0) section.append(folded(heading, content));
  }
}

/**
 * Leaves the faults and the processes of an application. Otherwise, on a narrow screen, it leaves the main panels and
 * the chart of the first queue.
 * @param {HTMLElement} host
 * @param {() => void} redraw
 */
// oxlint-disable-next-line no-unused-vars -- run.js calls it
function foldPanels(host, redraw) {
  const isApplication = document.getElementById("application") !== null;
  if (!isApplication && !NARROW_SCREEN.matches) return;
  const queue = isApplication ? null : host.querySelector("[id^=panel-queue-]");
  const open = isApplication ? APPLICATION_PANELS : MAIN_PANELS;
  const others = [...host.querySelectorAll(`figure:not(${open})`)].filter((figure) => figure !== queue);
  const details = folded(`${others.length} ${isApplication ? "charts of the broker" : "more charts"}`, others);
  details.addEventListener("toggle", redraw);
  host.append(details);
}
