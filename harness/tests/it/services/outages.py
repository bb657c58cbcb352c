"""Sends a mail for each order. ON_ERROR is its action after two failed attempts, and LOCK adds an exclusive queue."""

import os
import socket
import sys
import time

from amqp import Channel, long, short


def send(order: str) -> bool:
    try:
        with socket.create_connection(("127.0.0.1", int(os.environ["FERRET_PORT_MAIL"]))) as mail:
            mail.sendall(f"PUT /mails/{order} HTTP/1.1\r\nHost: mail\r\nContent-Length: 0\r\n\r\n".encode())
            return mail.recv(999).startswith(b"HTTP/1.1 2")
    except OSError:
        return False


def work(channel: Channel) -> None:
    if os.environ.get("LOCK"):
        channel.call(50, 10, b"\0\0" + short("lock") + b"\4" + long(b""))
    channel.consume()
    while True:
        tag, order = channel.receive()
        if not send(order):
            time.sleep(float(os.environ.get("PAUSE", "1")))
            if not send(order):
                if os.environ["ON_ERROR"] == "requeue":
                    channel.send(60, 90, tag + b"\1")
                    continue
                if os.environ["ON_ERROR"] == "park":
                    Channel("errors").publish(order)
        channel.ack(tag)


if sys.argv[1:] == ["check"]:
    with open(os.environ["FERRET_DATA"] + "/mail.jsonl") as file:
        sent = file.read()
    sys.exit(next((f"{order} was never sent" for order in ["m-1", "m-2"] if order not in sent), 0))
while True:
    try:
        work(Channel("orders"))
    except OSError as error:
        print("reconnecting:", error, flush=True)
    time.sleep(0.3)
