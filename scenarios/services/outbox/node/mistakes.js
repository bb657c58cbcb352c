// Reads MISTAKE, which switches on one of the mistakes that ../README.md describes.

const KNOWN = [
  'ack-early', 'auto-ack', 'twice', 'skip-redelivered', 'ignore-cancel', 'relay-ack-early',
  'mark-early', 'no-confirms', 'ignore-nacks', 'ignore-returns', 'unroutable', 'poison',
];
const MISTAKE = process.env.MISTAKE ?? '';

if (MISTAKE && !KNOWN.includes(MISTAKE)) {
  console.error(`unknown MISTAKE '${MISTAKE}': choose one of ${KNOWN.join(', ')}`);
  process.exit(1);
}

module.exports = { MISTAKE };
