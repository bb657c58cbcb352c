"""The database: one text file of order ids for each table. Each table has a single writer."""

import os
from pathlib import Path

ORDERS = [f"order-{number}" for number in range(1, 11)]
DATA = Path(os.environ["FERRET_DATA"])


def read(table: str) -> list[str]:
    return (DATA / table).read_text().split() if (DATA / table).exists() else []


def append(table: str, order: str) -> None:
    with (DATA / table).open("a") as file:
        file.write(f"{order}\n")
