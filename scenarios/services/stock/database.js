// Connects to the database. As a program, creates the tables.

const mysql = require('mysql2/promise');

const INITIAL_STOCK = 100;
const pool = mysql.createPool(String(process.env.DATABASE_URL));

async function createTables() {
  await pool.query('create table stock (product varchar(40) primary key, items integer not null)');
  await pool.query('create table reservations (order_id varchar(40) primary key)');
  await pool.execute('insert into stock values (?, ?)', ['tea', INITIAL_STOCK]);
  await pool.end();
}

if (require.main === module) createTables();

module.exports = { INITIAL_STOCK, pool };
