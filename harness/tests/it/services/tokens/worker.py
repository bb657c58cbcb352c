"""Uses each of its tokens in every protocol, and repeats its work after a crash. Each token has a harmless name."""

import base64
import csv
import gzip
import json
import os
import socket
import sqlite3
import struct
import subprocess
import urllib.parse
import urllib.request
from pathlib import Path

from amqp import Channel

IN_CODE = "@CODE@"


def tokens():
    settings = json.loads(Path("shop.json").read_text())
    with open("tenants.csv") as file:
        tenant = next(csv.DictReader(file))
    found = [os.environ[name] for name in ("PARTNER", "REGION_CODE", "MAPS")]
    found += [os.environ["CHAT"].rsplit("/", 1)[1], settings["bot"], tenant["code"], IN_CODE]
    found.append(Path(os.environ["LICENCE"]).read_text().strip())
    found.append(Path("../home/.shop").read_text().split()[1])
    return found


def publish_bytes(channel, body):
    channel.send(60, 40, b"\0\0\0" + channel.queue + b"\0")
    channel.write_frame(2, 1, struct.pack(">HHQHB", 60, 0, len(body), 0x1000, 2))
    channel.write_frame(3, 1, body)
    channel.expect(60, 80)


def use_servers(order, token):
    insert = f"insert into accounts values ('{order}', '{token}')"
    subprocess.run(["psql", "postgres://postgres@db", "-c", insert], check=True)
    with socket.create_connection(("cache", 6379)) as redis:
        redis.sendall(f"RPUSH log:{token} {order}/{token}\r\n".encode())
        redis.recv(100)


def use(order, token):
    encoded = base64.b64encode(f"me:{token}".encode()).decode()
    print(order, "uses", token, encoded)
    with db:
        db.execute("insert into accounts values (?, ?, ?)", [order, token, token.encode() + b"\0"])

    quoted = urllib.parse.quote(token, safe="")
    body = json.dumps({"order": order, "login": token, token: encoded}).encode()
    urllib.request.urlopen(f"http://chat/bot{quoted}/send?key={quoted}", body).close()

    mails.publish(f"{order} for {token}")
    mails.publish(f"{order}, padded so that the cut is {token}")
    publish_bytes(mails, gzip.compress(token.encode(), mtime=0))
    if os.environ["HAS_SERVERS"]:
        use_servers(order, token)


db = sqlite3.connect(os.environ["FERRET_DATA"] + "/shop.db")
db.execute("create table if not exists accounts (name, login, raw)")
mails = Channel(f"mails-{tokens()[0]}")
orders = Channel("orders")
orders.consume()
while True:
    tag, order = orders.receive()
    for token in tokens():
        use(order, token)
    orders.ack(tag)
