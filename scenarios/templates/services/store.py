"""The database: one text file of order ids for each table."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ORDERS = [f"order-{number}" for number in range(1, 11)]
DATA = Path(os.environ["FERRET_DATA"])


def read(table: str) -> list[str]:
    return (DATA / table).read_text().split() if (DATA / table).exists() else []


def append(table: str, order: str) -> None:
    with (DATA / table).open("a") as file:
        file.write(f"{order}\n")
        # Without this, a power loss can undo the line after the message was acked.
        file.flush()
        os.fsync(file.fileno())


@contextmanager
def locked(table: str) -> Iterator[None]:
    """Keeps other writers out. During a deploy, two processes can have the same order."""
    with (DATA / table).open("a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
