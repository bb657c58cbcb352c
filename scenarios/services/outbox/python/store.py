"""The database: PostgreSQL if SHOP_POSTGRES_PORT is set, otherwise SQLite. Run this file to create the tables."""

import os
from typing import Any

from mistakes import MISTAKE

ORDER_COUNT = 10

if port := os.environ.get("SHOP_POSTGRES_PORT"):
    import pg8000.native

    postgres = pg8000.native.Connection("shop", host="127.0.0.1", port=int(port), database="postgres")
else:
    import sqlite3

    sqlite = sqlite3.connect(os.path.join(os.environ["FERRET_DATA"], "shop.db"), isolation_level=None, timeout=60)
    sqlite.execute("pragma synchronous = off")  # Survives the crash of a process, but not a power loss.


def sql(statement: str, **values: object) -> list[Any]:
    """Runs one statement and returns its rows. Outside `begin` and `commit`, it is a transaction of its own."""
    rows = postgres.run(statement, **values) if port else sqlite.execute(statement, values)
    return list(rows or [])


if __name__ == "__main__":
    unique = "" if MISTAKE == "twice" else "unique"
    sql("create table orders (id text primary key, amount text)")
    sql("create table outbox (id text primary key, body text, sent boolean default false)")
    sql(f"create table bills (order_id text {unique}, cents integer)")
