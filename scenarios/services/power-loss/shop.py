"""`orders` publishes, `billing` stores a bill and then acks, and `check` looks for the bills. See README.md."""

import os
import sys
import time

from amqp import Channel
from stores import File, Postgres, Sqlite

ORDERS = [f"order-{number}" for number in range(1, 6)]
STORES: dict[str, type[File | Sqlite | Postgres]] = {"file": File, "sqlite": Sqlite, "postgres": Postgres}
Store = STORES[os.environ["STORE"]]


def orders() -> None:
    channel = Channel("orders")
    for order in ORDERS:
        channel.publish(order)
        time.sleep(0.2)


def billing() -> None:
    store = Store()
    channel = Channel("orders")
    channel.consume()
    while True:
        tag, order = channel.receive()
        store.add(order)
        channel.ack(tag)


def check() -> None:
    billed = Store().orders()
    for order in ORDERS:
        if order not in billed:
            sys.exit(f"{order} was never billed")


while True:
    try:
        {"orders": orders, "billing": billing, "check": check, "create": Postgres().create}[sys.argv[1]]()
        break
    except OSError as error:
        print("retrying:", error)
        time.sleep(0.3)
