// Checks that every order has exactly one bill. Ferret links the printed ids to their messages.

const store = require('./store');

const problems = [];
for (let number = 1; number <= store.ORDER_COUNT; number++) {
  const id = `order-${number}`;
  const count = store.count('bills', id);
  if (count !== 1) problems.push(count ? `${id} was billed ${count} times` : `${id} was never billed`);
}
console.log(problems.join('\n') || `all ${store.ORDER_COUNT} orders were billed once`);
process.exitCode = problems.length ? 1 : 0;
