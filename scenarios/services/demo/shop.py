"""A shop in three commands: `orders` publishes, `billing` consumes, and `check` compares.

With MISTAKE=ack-early, billing acks before its work. With MISTAKE=twice, it does not skip an order that it has billed.
"""

import fcntl
import os
import sys
import time

from amqp import Channel

ORDERS = [f"order-{number}" for number in range(1, 1 + int(os.environ.get("ORDERS", "5")))]
MISTAKE = os.environ.get("MISTAKE")


def read(name: str) -> list[str]:
    with open(os.path.join(os.environ["FERRET_DATA"], name), "a+") as file:
        file.seek(0)
        return file.read().split()


def append(name: str, order: str) -> None:
    with open(os.path.join(os.environ["FERRET_DATA"], name), "a", opener=open_synced) as file:
        file.write(order + "\n")


def orders(channel: Channel) -> None:
    for order in ORDERS[len(read("sent")) :]:
        channel.publish(order)
        append("sent", order)
        time.sleep(0.1)


def billing(channel: Channel) -> None:
    channel.consume()
    while True:
        tag, order = channel.receive()
        if MISTAKE == "ack-early":
            channel.ack(tag)
        # During a deploy, two processes can have the same order.
        with open(os.path.join(os.environ["FERRET_DATA"], "lock"), "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if MISTAKE == "twice" or order not in set(read("bills")):
                time.sleep(0.08)  # the payment provider
                append("bills", order)
                print("billed", order)
        if MISTAKE != "ack-early":
            channel.ack(tag)


def check() -> None:
    bills = read("bills")
    for order in ORDERS:
        if bills.count(order) != 1:
            sys.exit(f"{order} was {'billed twice' if order in bills else 'never billed'}")


def open_synced(path: str, flags: int) -> int:
    """Each write then returns only when it would survive a power loss."""
    return os.open(path, flags | os.O_SYNC, 0o666)


def main(command: str) -> None:
    if command == "check":
        return check()
    while True:
        try:
            return {"orders": orders, "billing": billing}[command](Channel("orders"))
        except OSError as error:
            print("reconnecting:", error)
        time.sleep(float(os.environ.get("BACKOFF", "0.3")))


main(sys.argv[1])
