"""Connects to PostgreSQL. As a program, creates the tables."""

import os

import psycopg
from psycopg.rows import TupleRow

SCHEMA = """
create table products (name text primary key, cents integer not null);
create table customers (name text primary key, points integer not null default 0);
create table orders (
    id text primary key,
    customer text not null references customers,
    cents integer not null,
    is_paid boolean not null default false
);
insert into products values ('tea', 500);
insert into customers values ('alice');
"""

_connection: psycopg.Connection[TupleRow] | None = None


def connection() -> psycopg.Connection[TupleRow]:
    """Returns this process's connection, and replaces it if it has broken. It is in autocommit mode."""
    global _connection
    if _connection is None or _connection.closed:
        _connection = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True, connect_timeout=5)
    return _connection


if __name__ == "__main__":
    with connection() as database:
        database.execute(SCHEMA)
