"""Small programs whose losses look innocent. The first argument selects one, and MISTAKE selects its mistake."""

import mmap
import os
import struct
import sys
import time
from pathlib import Path

from amqp import Channel, long, short

MISTAKE = os.environ.get("MISTAKE")
DATA = Path(os.environ["FERRET_DATA"])


def publish(channel, message_id, body):
    channel.send(60, 40, b"\0\0\0" + channel.queue + b"\0")
    channel.write_frame(2, 1, struct.pack(">HHQHB", 60, 0, len(body), 0x1080, 2) + short(message_id))
    channel.write_frame(3, 1, body)
    channel.expect(60, 80)


def shop():
    """Sells tea four times. A retry has the same body and a new id."""
    channel = Channel("sales")
    for sale in range(1, 5):
        try:
            publish(channel, f"sale-{sale}", b"tea")
        except OSError:
            if MISTAKE == "stays-away":
                time.sleep(3600)
            channel = Channel("sales")
            if MISTAKE != "no-retry":
                publish(channel, f"retry-{sale}", b"tea")
        time.sleep(0.5)


def patient_shop():
    channel = Channel("sales")
    if MISTAKE == "no-timeout":
        channel.socket.settimeout(None)
    for sale in range(1, 4):
        try:
            channel.publish(f"sale-{sale}")
        except OSError:
            channel = Channel("sales")
            channel.publish(f"sale-{sale}")


def deliveries():
    channel = Channel("sales")
    channel.socket.settimeout(None)
    channel.consume()
    while True:
        tag, body = channel.receive()
        yield body
        channel.ack(tag)


def sink():
    for _ in deliveries():
        pass


def slow_worker():
    """Consumes with automatic acks. Each job takes three seconds."""
    channel = Channel("sales")
    channel.socket.settimeout(None)
    channel.call(60, 20, b"\0\0" + channel.queue + short("c") + b"\2" + long(b""))
    while True:
        _, body = channel.receive()
        time.sleep(3)
        print("finished", body, flush=True)


def parking_worker():
    """Moves each redelivery to an error queue."""
    channel = Channel("sales")
    channel.socket.settimeout(None)
    ttl = short("x-message-ttl") + b"I" + struct.pack(">i", 30_000) if MISTAKE == "ttl" else b""
    channel.call(50, 10, b"\0\0" + short("errors") + b"\2" + long(ttl))
    channel.consume()
    channel.queue = short("errors")
    while True:
        delivery = channel.expect(60, 60)
        channel.read_frame()
        body = channel.read_frame()
        if delivery[10]:
            publish(channel, body.decode(), body)
        channel.ack(delivery[2:10])


def mapped_worker():
    file = os.open(DATA / "paid.txt", os.O_RDWR | os.O_CREAT)
    os.ftruncate(file, 32)
    os.fsync(file)
    os.fsync(os.open(DATA, os.O_RDONLY))
    paid = mmap.mmap(file, 32)
    for body in deliveries():
        start = 8 * (int(body[-1]) - 1)
        paid[start : start + 8] = f"{body:7}\n".encode()
        if MISTAKE != "no-sync":
            paid.flush()


globals()[sys.argv[1]]()
