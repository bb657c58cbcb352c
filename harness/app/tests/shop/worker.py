"""Charges and bills each order. It stores the bill with the database's own client, so that it needs no package."""

import json
import os
import shlex
import subprocess
import time
import urllib.request

import amqp


def handle(order: str) -> None:
    charge = json.dumps({"order": order}).encode()
    with urllib.request.urlopen(f"{os.environ['PAYMENTS_URL']}/charges", charge, timeout=5):
        pass
    command = [*shlex.split(os.environ["STORE"]), os.environ["WRITE"].replace("ORDER", order)]
    subprocess.run(command, check=True, timeout=20)


while True:
    try:
        channel = amqp.Channel("orders")
        with channel.socket, channel.input:
            channel.consume()
            channel.socket.settimeout(None)
            while True:
                tag, body = channel.receive()
                handle(body)
                channel.ack(tag)
    except (OSError, subprocess.SubprocessError) as error:
        print(f"starting again after {type(error).__name__}")
        time.sleep(1)
