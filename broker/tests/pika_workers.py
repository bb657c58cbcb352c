#!/usr/bin/env python3
"""What becomes of messages whose workers fail or hang, on three real `warren serve` processes.

Each function whose name begins with `check_` is one expectation, as in pika_queues.py.
"""

import json
import signal
import subprocess
import threading
import time

from pika_leader_kill import NODES
from pika_queues import closed_with, got, main, until

QUORUM = {"x-queue-type": "quorum"}
# More deliveries than any limit here allows.
ENDLESS = 40


def set_policy(cluster, queue, definition):
    node = cluster.peers.split(",")[0].split("=")[1]
    command = [cluster.binary, "ctl", "--cluster", node, "set_policy", queue, f"^{queue}$", json.dumps(definition)]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def deliveries(channel, queue):
    """How often a message is delivered that is rejected each time."""
    channel.queue_purge(queue)
    channel.basic_publish("", queue, b"poison")
    for count in range(ENDLESS):
        method = channel.basic_get(queue)[0]
        if method is None:
            return count
        channel.basic_reject(method.delivery_tag, requeue=True)
    return ENDLESS


def check_default_limit(cluster):
    """A quorum queue dead-letters a message after 20 returns, unless its declaration or a policy says otherwise."""
    channel = cluster.connect("n1").channel()
    channel.queue_declare("buried", durable=True)
    usual = QUORUM | {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "buried"}
    for name, arguments, expected in (
        ("usual", usual, 21),
        ("classic", usual | {"x-queue-type": "classic"}, ENDLESS),
        ("nowhere-to-go", QUORUM, ENDLESS),
        ("patient", usual | {"x-delivery-limit": -1}, ENDLESS),
    ):
        channel.queue_declare(name, durable=True, arguments=arguments)
        assert deliveries(channel, name) == expected, name
    assert got(channel, "buried") == b"poison"
    assert "queue 'usual' in vhost '/' dropped or dead-lettered a message" in cluster.plain_log("n1")
    for step in (cluster.kill, cluster.start, cluster.wait_ready):
        for node in NODES:
            step(node)
    channel = cluster.connect("n2").channel()
    channel.queue_declare("usual", durable=True, arguments=usual)
    assert deliveries(channel, "usual") == 21
    set_policy(cluster, "usual", {"delivery-limit": 30})
    until("the policy's higher limit", lambda: deliveries(channel, "usual") == 31)


def check_consumer_timeout(cluster):
    """A queue's argument or policy says how long its messages may be kept, and those of no other queue."""
    connection = cluster.connect("n1")

    def hang(queue, arguments):
        channel = connection.channel()
        channel.queue_declare(queue, durable=True, arguments=arguments)
        channel.basic_publish("", queue, b"kept")
        until("the message", lambda: channel.basic_get(queue)[0])
        return channel

    def is_closed(channel):
        return channel.is_closed or closed_with(channel, lambda it: it.basic_qos(prefetch_count=1))

    slow = hang("slow", {})
    began = time.monotonic()
    quick = hang("quick", {"x-consumer-timeout": 500})
    until("the channel's end", lambda: is_closed(quick))
    assert time.monotonic() - began >= 0.5
    assert got(slow, "quick") == b"kept"
    connection.sleep(1)
    assert not is_closed(slow)
    set_policy(cluster, "slow", {"consumer-timeout": 300})
    until("the other channel's end", lambda: is_closed(slow))
    assert "Timeout value used: 300 ms" in cluster.plain_log("n1")


def check_committed_ack(cluster):
    """A transaction with an ack is committed only once a majority has that."""
    channel = cluster.connect("n1").channel()
    channel.queue_declare("ledger", durable=True)
    channel.basic_publish("", "ledger", b"entry")
    channel.tx_select()
    channel.basic_ack(until("the message", lambda: channel.basic_get("ledger")[0]).delivery_tag)
    resumed = threading.Event()

    def signal_others(number):
        for node in NODES[1:]:
            cluster.process[node].send_signal(number)

    signal_others(signal.SIGSTOP)
    time.sleep(0.5)
    threading.Timer(0.5, lambda: (resumed.set(), signal_others(signal.SIGCONT))).start()
    channel.tx_commit()
    assert resumed.is_set()


if __name__ == "__main__":
    main(globals())
