#!/usr/bin/env python3
"""What real `warren serve` processes do when something runs out.

connections: each node may have 128 files and sockets. Somebody opens 200 connections to each, and as many where the nodes
await each other, while a queue takes more than two files of the log can hold. No node may end, every confirmed message must
be there, and new clients must get in once the others are gone.

full-disk: the disk of one node is full. Publishers at the others have to wait, since their messages go there as well. Once
the node is gone, they go on.

Needs pika (pip install pika). Uses free loopback ports and a temporary folder; stops only what it started.
"""

import argparse
import pathlib
import signal
import socket
import sys
import tempfile
import threading
import time

import pika

from pika_leader_kill import NODES, QUEUE, Cluster, Failed, wait_for

FILES = 128
CONNECTIONS = 200
MESSAGES = 400
BODY = b"x" * 100_000
WAIT_SECONDS = 2
LIMIT_SECONDS = 60


class ScarceCluster(Cluster):
    """Each node with few files and sockets, or with options of its own."""

    def __init__(self, binary, folder):
        program = folder / "limited"
        program.write_text(f'#!/bin/sh\nulimit -n {FILES}\nexec "{binary}" "$@"\n')
        program.chmod(0o755)
        super().__init__(program, folder)

    def start_all(self, **options):
        for node in NODES:
            self.options = options.get(node, ())
            self.start(node)
        for node in NODES:
            self.wait_ready(node)

    def publisher(self):
        channel = self.connect("n1").channel()
        channel.queue_declare(QUEUE, durable=True, arguments={"x-queue-type": "quorum"})
        channel.confirm_delivery()
        return channel

    def flood(self):
        ports = [*self.client_port.values(), *(int(peer.rsplit(":", 1)[1]) for peer in self.peers.split(","))]
        return [socket.create_connection(("127.0.0.1", port)) for port in ports for _ in range(CONNECTIONS)]

    def lets_in(self, node):
        try:
            self.connect(node).close()
            return True
        except (pika.exceptions.AMQPError, OSError):
            return False


def publish(channel, body):
    channel.basic_publish("", QUEUE, body, pika.BasicProperties(delivery_mode=2), mandatory=True)


def connections(cluster):
    cluster.start_all()
    channel = cluster.publisher()
    strangers = cluster.flood()
    for _ in range(MESSAGES):
        publish(channel, BODY)
    for stranger in strangers:
        stranger.close()
    for node in NODES:
        if cluster.process[node].poll() is not None:
            raise Failed(f"{node} ended")
        if "connections is reached" not in cluster.plain_log(node):
            raise Failed(f"{node} turned nobody away: nothing was shown")
        wait_for(lambda: cluster.lets_in(node), 15, f"{node} takes no clients any more")
    kept = channel.queue_declare(QUEUE, passive=True).method.message_count
    if kept != MESSAGES:
        raise Failed(f"{MESSAGES} messages were confirmed, and {kept} are there")
    print(f"{len(strangers)} connections came, and {kept} of {MESSAGES} messages are there")


def full_disk(cluster):
    cluster.start_all(n2=("--disk-free-limit", "1000000GiB"))
    wait_for(lambda: "the disk of n2 is nearly full" in cluster.plain_log("n1"), 10, "n1 does not know that n2 is full")
    channel = cluster.publisher()
    end = threading.Timer(WAIT_SECONDS, cluster.kill, ["n2"])
    end.start()
    began = time.monotonic()
    publish(channel, b"x")
    waited = time.monotonic() - began
    end.join()
    if waited < WAIT_SECONDS:
        raise Failed(f"a message was confirmed after {waited:.1f} s, while the disk of n2 was full")
    print("a publisher waited while the disk of another node was full")


SCENES = {"connections": connections, "full-disk": full_disk}


def out_of_time(*_):
    raise Failed(f"no end after {LIMIT_SECONDS} s: is there a majority left to confirm anything?")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--warren", required=True, type=pathlib.Path, help="the warren binary")
    parser.add_argument("scene", nargs="*", help="which to try (default: all)")
    arguments = parser.parse_args()
    signal.signal(signal.SIGALRM, out_of_time)
    for name in arguments.scene or SCENES:
        with tempfile.TemporaryDirectory(prefix="warren-scarcity-") as folder:
            cluster = ScarceCluster(arguments.warren.resolve(), pathlib.Path(folder))
            signal.alarm(LIMIT_SECONDS)
            try:
                SCENES[name](cluster)
            except (Failed, pika.exceptions.AMQPError) as failure:
                print(f"FAILED {name}: {failure!r}\n{cluster.tail('n1')}", file=sys.stderr)
                return 1
            finally:
                cluster.stop()
        print(f"PASSED {name}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
