#!/usr/bin/env python3
"""Ways in which a cluster could lose what it confirmed, tried on real `warren serve` processes.

deleted-while-published: `queue.delete` with if-empty races with a publish, over and over. A message that was confirmed and
not returned must stay, so the queue must not be deleted.

wiped-founders: three founders grow to five nodes; then all founders lose their disks. Two of five are no majority, so
the queue stands still. It must not come back empty.

founder-first: one founder grows to three nodes. All go down, and the founder comes back first, without its disk. With
--rejoin it must wait for the others, and then have their messages.

founder-too-early: the same without --rejoin. The founder begins a second cluster, and must confirm nothing more once it
hears of the first.

Needs pika (pip install pika). Uses free loopback ports and a temporary folder; stops only what it started.
"""

import argparse
import pathlib
import shutil
import subprocess
import sys
import tempfile
import threading
import time

import pika

from pika_leader_kill import Cluster, Failed
from ports import free_ports

FOUNDERS = ("n1", "n2", "n3")
LATER = ("n4", "n5")
QUEUE = "orders"
QUORUM = {"x-queue-type": "quorum"}


class GrowingCluster(Cluster):
    """Founders, and nodes that join them: each knows itself and the founders."""

    def __init__(self, binary, folder):
        super().__init__(binary, folder)
        self.founders = FOUNDERS
        nodes = FOUNDERS + LATER
        ports = free_ports(2 * len(nodes))
        self.client_port = dict(zip(nodes, ports))
        self.peer_address = {node: f"127.0.0.1:{port}" for node, port in zip(nodes, ports[len(nodes) :])}
        self.starts = dict.fromkeys(nodes, 0)

    def start(self, node, *options):
        known = sorted({*self.founders, node})
        self.starts[node] += 1
        with open(self.log(node), "ab") as log:
            self.process[node] = subprocess.Popen(
                [
                    self.binary, "serve", "--node", node,
                    "--listen", f"127.0.0.1:{self.client_port[node]}",
                    "--peers", ",".join(f"{peer}={self.peer_address[peer]}" for peer in known),
                    "--founders", ",".join(self.founders),
                    "--data", str(self.folder / node),
                    *options,
                ],
                stderr=log,
                stdout=subprocess.DEVNULL,
            )

    def wipe(self, node):
        shutil.rmtree(self.folder / node)

    def add(self, node):
        self.start(node)
        self.ctl("add-member", "--node", node, "--address", self.peer_address[node])

    def ctl(self, *words):
        command = [self.binary, "ctl", "--cluster", self.peer_address["n1"], "--within", "20s"]
        subprocess.run([*command, *words], check=True)


def publish(channel, body):
    """Whether the message was confirmed by a queue."""
    try:
        channel.basic_publish("", QUEUE, body, pika.BasicProperties(delivery_mode=2), mandatory=True)
        return True
    except (pika.exceptions.UnroutableError, pika.exceptions.NackError):
        return False


def deleted_while_published(cluster):
    for node in FOUNDERS:
        cluster.start(node)
    for node in FOUNDERS:
        cluster.wait_ready(node)
    publisher = cluster.connect("n1").channel()
    publisher.confirm_delivery()
    deleter = cluster.connect("n2")
    counts = {"deleted": 0, "confirmed": 0}
    for number in range(150):
        publisher.queue_declare(QUEUE, durable=True, arguments=QUORUM)
        deleted = []

        def delete():
            channel = deleter.channel()
            try:
                channel.queue_delete(QUEUE, if_empty=True)
                deleted.append(True)
                channel.close()
            except pika.exceptions.ChannelClosedByBroker:
                pass

        racing = threading.Thread(target=delete)
        racing.start()
        time.sleep(number % 10 / 1000)
        confirmed = publish(publisher, b"x")
        racing.join()
        counts["deleted"] += bool(deleted)
        counts["confirmed"] += confirmed
        if confirmed:
            kept = publisher.queue_declare(QUEUE, durable=True, arguments=QUORUM).method.message_count
            if kept != 1:
                raise Failed(f"round {number}: a message was confirmed and {kept} are there; deleted: {bool(deleted)}")
            publisher.queue_delete(QUEUE)
    print(f"150 rounds: {counts['deleted']} deleted, {counts['confirmed']} confirmed and kept")
    if not all(0 < count < 150 for count in counts.values()):
        raise Failed("the race always ended the same way: nothing was shown")


def wiped_founders(cluster):
    for node in FOUNDERS:
        cluster.start(node)
    for node in FOUNDERS:
        cluster.wait_ready(node)
    for node in LATER:
        cluster.add(node)
        cluster.wait_ready(node)
    channel = cluster.connect("n1").channel()
    channel.queue_declare(QUEUE, durable=True, arguments=QUORUM)
    channel.confirm_delivery()
    for number in range(10):
        if not publish(channel, str(number).encode()):
            raise Failed("a message was not confirmed, and nothing was wrong yet")
    for node in FOUNDERS:
        cluster.kill(node)
    for node in FOUNDERS:
        cluster.wipe(node)
        cluster.start(node)
    time.sleep(8)
    for node in FOUNDERS:
        try:
            connection = cluster.connect(node)
        except pika.exceptions.AMQPConnectionError:
            continue
        count = connection.channel().queue_declare(QUEUE, durable=True, arguments=QUORUM).method.message_count
        raise Failed(f"{node} began the cluster anew: {count} messages in the queue instead of 10")
    print("the founders take no clients: what the two others have is left as it is")


def lose_only_founder(cluster):
    """Leaves three nodes down, two of them with ten messages, and the founder without its disk."""
    cluster.founders = ("n1",)
    cluster.start("n1")
    cluster.wait_ready("n1")
    channel = cluster.connect("n1").channel()
    channel.queue_declare(QUEUE, durable=True, arguments=QUORUM)
    for node in LATER:
        cluster.add(node)
        cluster.wait_ready(node)
        cluster.ctl("grow-queue", "--queue", QUEUE, "--node", node)
    channel.confirm_delivery()
    if not all(publish(channel, b"x") for _ in range(10)):
        raise Failed("a message was not confirmed, and nothing was wrong yet")
    for node in ("n1", *LATER):
        cluster.kill(node)
    cluster.wipe("n1")


def founder_first(cluster):
    lose_only_founder(cluster)
    cluster.start("n1", "--rejoin")
    # Longer than a founder listens by itself.
    time.sleep(5)
    for node in LATER:
        cluster.start(node)
    cluster.wait_ready("n1")
    count = cluster.connect("n1").channel().queue_declare(QUEUE, durable=True, arguments=QUORUM).method.message_count
    if count != 10:
        raise Failed(f"n1 began the cluster anew: {count} messages in the queue instead of 10")
    print("the founder has waited, and has the messages of the others")


def is_blocked(cluster):
    """Whether n1 blocks a publisher, in place of confirming its message."""
    address = pika.ConnectionParameters("127.0.0.1", cluster.client_port["n1"], blocked_connection_timeout=1)
    try:
        with pika.BlockingConnection(address) as connection:
            channel = connection.channel()
            channel.queue_declare(QUEUE, durable=True, arguments=QUORUM)
            channel.confirm_delivery()
            publish(channel, b"x")
    except pika.exceptions.ConnectionBlockedTimeout:
        return True
    return False


def await_blocked(cluster, wanted, failure):
    deadline = time.monotonic() + 20
    while is_blocked(cluster) != wanted:
        if time.monotonic() > deadline:
            raise Failed(failure)
        time.sleep(0.2)


def founder_too_early(cluster):
    lose_only_founder(cluster)
    cluster.start("n1")
    cluster.wait_ready("n1")
    await_blocked(cluster, False, "n1 takes no messages, although it has heard of nobody")
    for node in LATER:
        cluster.start(node)
    await_blocked(cluster, True, "n1 goes on confirming messages beside the cluster that it has forgotten")
    for node in LATER:
        cluster.kill(node)
    await_blocked(cluster, False, "n1 takes no messages, although the older cluster was stopped")
    print("the founder has blocked its publishers for as long as the older cluster was there")


SCENES = {
    "deleted-while-published": deleted_while_published,
    "wiped-founders": wiped_founders,
    "founder-first": founder_first,
    "founder-too-early": founder_too_early,
}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--warren", required=True, type=pathlib.Path, help="the warren binary")
    parser.add_argument("scene", nargs="*", help="which to try (default: all)")
    arguments = parser.parse_args()
    for name in arguments.scene or SCENES:
        with tempfile.TemporaryDirectory(prefix="warren-losses-") as folder:
            cluster = GrowingCluster(arguments.warren.resolve(), pathlib.Path(folder))
            try:
                SCENES[name](cluster)
            except (Failed, pika.exceptions.AMQPError, subprocess.CalledProcessError) as failure:
                for log in filter(pathlib.Path.exists, map(cluster.log, FOUNDERS + LATER)):
                    print(f"--- the end of {log.name}", *log.read_text().splitlines()[-40:], sep="\n", file=sys.stderr)
                print(f"FAILED {name}: {failure!r}", file=sys.stderr)
                return 1
            finally:
                cluster.stop()
        print(f"PASSED {name}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
