"""Three ways to store bills. With MISTAKE=no-fsync, each returns before the bill is on the disk."""

import os
import sqlite3
import subprocess
from pathlib import Path

DATA = Path(os.environ["FERRET_DATA"])
MISTAKE = os.environ.get("MISTAKE")


class File:
    """One line for each bill."""

    def add(self, order: str) -> None:
        with (DATA / "bills").open("a") as file:
            # The first newline ends a line that a power loss has cut short.
            file.write(f"\n{order}\n")
            if MISTAKE != "no-fsync":
                file.flush()
                os.fsync(file.fileno())

    def orders(self) -> list[str]:
        return (DATA / "bills").read_text().split() if (DATA / "bills").exists() else []


class Sqlite:
    """With MISTAKE=rollback-journal, it has SQLite's default journal mode."""

    def __init__(self) -> None:
        self.database = sqlite3.connect(DATA / "shop.db", isolation_level=None)
        if MISTAKE != "rollback-journal":
            self.database.execute("pragma journal_mode = wal")
        self.database.execute("create table if not exists bills (id text primary key)")
        self.database.execute(f"pragma synchronous = {'off' if MISTAKE == 'no-fsync' else 'full'}")

    def add(self, order: str) -> None:
        self.database.execute("insert or ignore into bills values (?)", [order])

    def orders(self) -> list[str]:
        return [order for (order,) in self.database.execute("select id from bills")]


class Postgres:
    """With MISTAKE=async-commit, the server has `synchronous_commit = off`."""

    def create(self) -> None:
        self.sql("create table bills (id text primary key)")
        if setting := {"no-fsync": "fsync", "async-commit": "synchronous_commit"}.get(MISTAKE or ""):
            self.sql(f"alter system set {setting} = off; select pg_reload_conf()")

    def add(self, order: str) -> None:
        self.sql("insert into bills values (:'order') on conflict do nothing", order)

    def orders(self) -> list[str]:
        return self.sql("select id from bills").split()

    def sql(self, statements: str, order: str = "") -> str:
        """Uses psql, so that the example needs no package."""
        command = ["psql", "--no-psqlrc", "--tuples-only", "--set=ON_ERROR_STOP=1", f"--set=order={order}"]
        result = subprocess.run(command, input=statements, capture_output=True, text=True, check=False)
        if result.returncode != 0:
            raise ConnectionError(result.stderr.strip())
        return result.stdout
