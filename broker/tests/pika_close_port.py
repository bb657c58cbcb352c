#!/usr/bin/env python3
"""A cluster of an older Warren without a secret is upgraded and closed node by node, as docs/warren/operate.md says.

Each node has its own home folder, as on separate hosts. A client confirms messages while each node is down and after
each restart. On the way, one node is rolled back once, and one starts without its copy of the secret.

Needs pika (pip install pika). Uses free loopback ports and a temporary folder; stops only what it started.
"""

import argparse
import os
import pathlib
import shutil
import subprocess
import tempfile

from pika_leader_kill import NODES, QUEUE, Cluster, wait_for

ALLOW = "--allow-no-secret"
SECRET = ".warren.secret"


class Upgrade:
    def __init__(self, folder, older, newer):
        self.cluster = Cluster(older, folder)
        self.newer = newer
        self.addresses = dict(peer.split("=") for peer in self.cluster.peers.split(","))
        self.homes = {user: folder / f"home-{user}" for user in (*NODES, "stranger")}
        for home in self.homes.values():
            home.mkdir()
        self.confirmed = []

    def start(self, node, program, *options):
        os.environ["HOME"] = str(self.homes[node])
        self.cluster.binary = program
        self.cluster.options = ("--no-http", *options)
        self.cluster.start(node)

    def ctl(self, user, node, *words):
        command = [self.newer, "ctl", "--within", "6s", "--cluster", self.addresses[node], *words]
        return subprocess.run(command, env={"HOME": str(self.homes[user])}, capture_output=True, text=True, check=False)

    def publish(self, node):
        with self.cluster.connect(node) as connection:
            channel = connection.channel()
            channel.queue_declare(QUEUE, durable=True)
            channel.confirm_delivery()
            body = str(len(self.confirmed)).encode()
            channel.basic_publish("", QUEUE, body, mandatory=True)
            self.confirmed.append(body)

    def stop(self, node):
        self.cluster.process[node].terminate()
        assert self.cluster.process[node].wait() == 0
        self.publish(next(other for other in NODES if other != node))

    def restart(self, node, program, *options):
        self.stop(node)
        self.start(node, program, *options)
        self.cluster.wait_ready(node)
        wait_for(lambda: self.ctl("n1", node, ALLOW, "check").returncode == 0, 60, f"the check fails on {node}")
        for each in NODES:
            self.publish(each)

    def consume(self):
        with self.cluster.connect("n1") as connection:
            channel = connection.channel()
            return list(iter(lambda: channel.basic_get(QUEUE, auto_ack=True)[2], None))


def close_port(upgrade, older, newer):
    for node in NODES:
        upgrade.start(node, older)
    for node in NODES:
        upgrade.cluster.wait_ready(node)
    upgrade.publish("n1")
    assert upgrade.ctl("stranger", "n1", ALLOW, "members").returncode == 0

    upgrade.restart("n1", newer, ALLOW)
    upgrade.restart("n1", older)
    upgrade.restart("n1", newer, ALLOW)
    assert ALLOW in upgrade.ctl("n1", "n2", "members").stderr

    # Without a copy, n2 generates another secret. That must show now, while n3 still connects the two.
    upgrade.stop("n2")
    upgrade.start("n2", newer, ALLOW)
    wait_for(lambda: "other hosts need a copy" in upgrade.cluster.plain_log("n2"), 30, "n2 names no remedy")
    assert upgrade.ctl("n1", "n1", ALLOW, "check").returncode == 1
    upgrade.cluster.wait_ready("n2")

    for node in ("n2", "n3"):
        shutil.copy(upgrade.homes["n1"] / SECRET, upgrade.homes[node] / SECRET)
        upgrade.restart(node, newer, ALLOW)
    for node in NODES:
        upgrade.restart(node, newer)

    for node in NODES:
        assert upgrade.ctl(node, node, "check").returncode == 0
        assert upgrade.ctl("stranger", node, ALLOW, "members").returncode == 1
    assert upgrade.consume() == upgrade.confirmed


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--warren", required=True, type=pathlib.Path, help="the warren binary")
    parser.add_argument("older", type=pathlib.Path, help="a warren binary of 0.1.3")
    arguments = parser.parse_args()
    older = arguments.older.resolve()
    newer = arguments.warren.resolve()
    with tempfile.TemporaryDirectory(prefix="warren-close-") as folder:
        upgrade = Upgrade(pathlib.Path(folder), older, newer)
        try:
            close_port(upgrade, older, newer)
        except Exception:
            for node in NODES:
                print(f"--- the end of the log of {node}", upgrade.cluster.tail(node), sep="\n")
            raise
        finally:
            upgrade.cluster.stop()
    print(f"the cluster is closed, and has its {len(upgrade.confirmed)} confirmed messages")


if __name__ == "__main__":
    main()
