#!/usr/bin/env python3
"""Writes the data folders that `tests/it/formats.rs` opens, as the given binary stores them.

Usage: broker/tests/with_pika.sh data/make.py BINARY FOLDER [--definitions FILE], with the last binary of the format.
"""

import argparse
import os
import pathlib
import shutil
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).parents[1]))

from pika_leader_kill import NODES, Cluster  # noqa: E402


def fill(cluster):
    connection = cluster.connect("n1")
    channel = connection.channel()
    for queue in ("orders", "audit"):
        channel.queue_declare(queue, durable=True)
    for exchange, kind in (("events", "fanout"), ("tasks", "direct")):
        channel.exchange_declare(exchange, kind, durable=True)
    channel.queue_bind("orders", "events")
    channel.queue_bind("audit", "events")
    channel.queue_bind("orders", "tasks", "order")
    for number in range(100):
        channel.basic_publish("events", "", f"event {number}".encode())
    for number in range(50):
        channel.basic_publish("tasks", "order", f"order {number}".encode())
    while channel.queue_declare("orders", passive=True).method.message_count < 150:
        time.sleep(0.1)
    # One is left that was put back, which counts as a delivery that failed.
    channel.basic_qos(prefetch_count=31)
    held = []
    tag = channel.basic_consume("orders", lambda _, method, *rest: held.append(method.delivery_tag))
    while len(held) < 31:
        connection.process_data_events(0.1)
    channel.basic_cancel(tag)
    channel.basic_ack(held[29], multiple=True)
    channel.basic_reject(held[30], requeue=True)
    share_a_prefetch(connection.channel())
    connection.close()


def share_a_prefetch(channel):
    """A worker has room for one message of two; since format 7 the log says that the other one went back unseen."""
    received = []
    for queue in ("mails", "reports"):
        channel.queue_declare(queue, durable=True)
        channel.basic_publish("", queue, b"")
    channel.basic_qos(prefetch_count=1, global_qos=True)
    for queue in ("mails", "reports"):
        channel.basic_consume(queue, lambda _, method, *rest: received.append(method.delivery_tag))
    for count in (1, 2):
        while len(received) < count:
            channel.connection.process_data_events(0.1)
        channel.connection.process_data_events(1)
        channel.basic_ack(received[-1])


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--warren", required=True)
    arguments.add_argument("folder", type=pathlib.Path)
    arguments.add_argument("--definitions", type=pathlib.Path, help="users and policies, where the format has any")
    options = arguments.parse_args()
    shutil.rmtree(options.folder, ignore_errors=True)
    options.folder.mkdir(parents=True)
    definitions = ("--definitions", str(options.definitions)) if options.definitions else ()
    cluster = Cluster(options.warren, options.folder, definitions)
    try:
        for node in NODES:
            cluster.start(node)
        for node in NODES:
            cluster.wait_ready(node)
        fill(cluster)
    finally:
        cluster.stop()
    for node in NODES:
        cluster.log(node).unlink()
        (options.folder / node / "lock").unlink()
        (options.folder / node / "reserve").unlink(missing_ok=True)
        (options.folder / node / "peers").unlink(missing_ok=True)
        for log in (options.folder / node).glob("wal-*"):
            # A log is extended by zeros before they are needed.
            written = len(log.read_bytes().rstrip(b"\0"))
            os.truncate(log, -(-written // 4096) * 4096)


if __name__ == "__main__":
    main()
