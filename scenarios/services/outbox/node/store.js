// The database: one append-only file of JSON lines for each table. Each table has a single writer.
// A row survives the crash of a process, but not a power loss.

const fs = require('node:fs');

/** @typedef {{ id: string, amount?: string, cents?: number | null }} Row */

const ORDER_COUNT = 10;

/** @param {string} table */
const path = (table) => `${process.env.FERRET_DATA}/${table}.jsonl`;

/** @param {string} table @param {Row} row */
function append(table, row) {
  fs.appendFileSync(path(table), `${JSON.stringify(row)}\n`);
}

/** @param {string} table @returns {Row[]} */
function rows(table) {
  const text = fs.existsSync(path(table)) ? fs.readFileSync(path(table), 'utf8') : '';
  return text.split('\n').slice(0, -1).map((line) => JSON.parse(line));
}

/** @param {string} table @param {string} id */
function count(table, id) {
  return rows(table).filter((row) => row.id === id).length;
}

module.exports = { ORDER_COUNT, append, rows, count };
