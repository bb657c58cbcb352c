// Checks that every order has a reservation, and has taken one item. Ferret links the printed id to its requests.

const { INITIAL_STOCK, pool } = require('./database');
const { ORDERS } = require('./orders');

/** Returns the values of a query's only column. @param {string} sql */
async function column(sql) {
  const [rows] = await pool.query({ sql, rowsAsArray: true });
  return Array.isArray(rows) ? rows.flat() : [];
}

async function findProblem() {
  const reserved = (await column('select order_id from reservations')).map(String);
  const missing = ORDERS.find((order) => !reserved.includes(order));
  if (missing) return `${missing} has no reservation`;
  const [items] = await column('select items from stock');
  const taken = INITIAL_STOCK - Number(items);
  return taken === ORDERS.length ? undefined : `${ORDERS.length} orders took ${taken} items`;
}

findProblem().then((problem) => {
  console.log(problem ?? `all ${ORDERS.length} orders took one item`);
  process.exitCode = problem ? 1 : 0;
  return pool.end();
});
