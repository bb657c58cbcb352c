// The Node clients of record.py: `node clients.cjs CLIENT RELAY_PORT SERVER_PORT`.
const assert = require("node:assert/strict");

const host = "127.0.0.1";
const password = "not-a-secret";
const [port, serverPort] = process.argv.slice(3).map(Number);

async function pg() {
  const client = new (require("pg").Client)({ host, port, user: "shop", password, database: "postgres" });
  client.on("error", () => {});
  await client.connect();
  await client.query("");
  await client.query("BEGIN; INSERT INTO orders VALUES ('order-4'), ('order-5'); ROLLBACK");
  await client.query("BEGIN");
  const add = (id) => client.query({ name: "add", text: "INSERT INTO orders VALUES ($1, $2)", values: [id, 70001] });
  await assert.rejects(add("refuse-deadlock"), { code: "40P01" });
  await client.query("COMMIT");
  await add("order-4");
  await assert.rejects(add("order-4"), { code: "23505" });
  await client.query("WITH gone AS (DELETE FROM orders WHERE id = $1 RETURNING id) SELECT * FROM gone", ["order-4"]);
  await assert.rejects(add("refuse-shutdown"), { code: "57P01" });
  await client.end();
}

async function ioredis() {
  const client = new (require("ioredis"))({ host, port, password, lazyConnect: true, enableReadyCheck: false });
  await client.connect();
  const results = await client.pipeline().get("missing").set("refused", "refuse-loading").incr("jobs").exec();
  assert.deepEqual(results.map(([error]) => error?.message.split(" ")[0]), [undefined, "LOADING", "WRONGTYPE"]);
  await client.watch("count:orders");
  await client.incrby("count:orders", 70001);
  assert.equal(await client.multi().set("status:order-3", "paid").exec(), null);
  await client.subscribe("shipped", "paid");
  await client.unsubscribe("shipped", "paid");
  await client.quit();
}

async function mysql2() {
  const connect = (options) => require("mysql2/promise").createConnection({ host, user: "root", ...options });
  const direct = await connect({ port: serverPort, multipleStatements: true });
  await direct.query("CREATE DATABASE shop; USE shop; CREATE TABLE orders (id varchar(20) PRIMARY KEY, total int)");
  const client = await connect({ port, database: "shop", multipleStatements: true });
  client.on("error", () => {});
  await client.ping();
  await client.query("INSERT INTO orders VALUES ?", [[["order-3", 1], ["it's", -2]]]);
  await client.beginTransaction();
  await client.execute("UPDATE orders SET total = total + ? WHERE id = ?", [70001, "order-3"]);
  await assert.rejects(client.query("INSERT INTO orders VALUES ('order-3', 0)"), { errno: 1062 });
  await client.commit();
  await client.beginTransaction();
  await client.query("DELETE FROM orders");
  const lock = (id) => client.execute("SELECT * FROM orders WHERE id <> ? FOR UPDATE", [id]);
  await assert.rejects(lock("refuse-deadlock"), { code: "ER_LOCK_DEADLOCK" });
  assert.equal((await lock("order-4"))[0].length, 2);
  client.unprepare("SELECT * FROM orders WHERE id <> ? FOR UPDATE");
  await client.query("SELECT id FROM orders; INSERT IGNORE INTO orders VALUES ('order-3', 0); SELECT 1");
  await assert.rejects(client.query("DELETE FROM orders WHERE id <> 'refuse-shutdown'"), { errno: 1053 });
  client.destroy();
  assert.equal((await direct.query("SELECT * FROM orders"))[0].length, 2);
  // Without its system tables, MariaDB cannot store a procedure.
  await direct.query("CREATE PROCEDURE report() BEGIN SELECT 1; SELECT * FROM orders; END").catch(() => {});
  await direct.end();
}

({ pg, ioredis, mysql2 })[process.argv[2]]();
