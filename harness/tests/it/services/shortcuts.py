"""Acks each order, and then stores it in the way that STORE names. A second thread has a timer of 10 ms."""

import os
import select
import signal
import socket
import sys
import threading
import time

from amqp import Channel

BILLS = os.environ["FERRET_DATA"] + "/bills"
pending = set()


def flush():
    with open(BILLS, "a") as file:
        file.writelines(f"{order}\n" for order in sorted(pending))
    pending.clear()


def poll():
    with socket.create_connection(("127.0.0.1", int(os.environ["FERRET_PORT_JOBS"]))) as jobs:
        jobs.sendall(b"GET /due HTTP/1.1\r\nHost: jobs\r\n\r\n")
        jobs.recv(999)


def tick(store):
    began = time.monotonic()
    for count in range(1, 10**9):
        select.select([], [], [], 5 if store == "polling" else 0.01)
        if store == "polling":
            poll()
        is_due = {"ticks": count == 2000, "clock": time.monotonic() > began + 250}
        is_due["polling"] = time.monotonic() > began + 600
        if pending and is_due.get(store):
            flush()


def stop(*_):
    print("shutting down", flush=True)
    flush()
    os._exit(0)


if sys.argv[1:] == ["check"]:
    sys.exit(0 if os.path.exists(BILLS) else "nothing was billed")

signal.signal(signal.SIGTERM, stop)
threading.Thread(target=tick, args=[os.environ["STORE"]], daemon=True).start()
channel = Channel("orders")
channel.socket.settimeout(None)
channel.consume()
while True:
    tag, order = channel.receive()
    pending.add(order)
    if os.environ["STORE"] == "now":
        flush()
    channel.ack(tag)
