#!/usr/bin/env python3
"""Dead letters whose way is not the plain one, on three real `warren serve` processes.

Each function whose name begins with `check_` is one expectation, as in pika_queues.py.
"""

import pika

from pika_leader_kill import NODES
from pika_queues import got, main, until

FULL = {"x-max-length": 1, "x-overflow": "reject-publish"}


def expiring(channel, name, kind, targets):
    """Declares a queue whose messages go to an exchange at once, and the queues that are bound there by their names."""
    channel.exchange_declare(name, kind)
    channel.queue_declare(name, durable=True, arguments={"x-message-ttl": 0, "x-dead-letter-exchange": name})
    for target, arguments in targets.items():
        channel.queue_declare(target, durable=True, arguments=arguments)
        channel.queue_bind(target, name, target)


def ready(channel, queue):
    return channel.queue_declare(queue, passive=True).method.message_count


def headers(channel, queue):
    return until(f"a message in {queue}", lambda: channel.basic_get(queue, auto_ack=True)[1]).headers


def check_full_target(cluster):
    """A full queue gets its dead letters later; others get theirs at once, and once."""
    channel = cluster.connect("n1").channel()
    channel.queue_declare("spill", durable=True)
    onward = {"x-overflow": "reject-publish-dlx", "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "spill"}
    expiring(channel, "source", "fanout", {"full": FULL, "spilling": FULL | onward, "roomy": {}})
    for number in range(500):
        channel.basic_publish("", "source", b"%d" % number)
    until("all of them", lambda: ready(channel, "roomy") >= 500 and ready(channel, "spill") >= 499)
    assert len({got(channel, "full") for _ in range(3)}) == 3
    assert (ready(channel, "roomy"), ready(channel, "spill")) == (500, 499)
    assert any("queue 'full' in vhost '/' is full" in cluster.plain_log(node) for node in NODES)


def check_no_route(cluster):
    """With the strategy at-least-once, dead letters wait until they have a route."""
    channel = cluster.connect("n1").channel()
    arguments = {"x-message-ttl": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "late"}
    channel.queue_declare("careful", durable=True, arguments=arguments | {"x-dead-letter-strategy": "at-least-once"})
    for _ in range(200):
        channel.basic_publish("", "careful", b"")
    until("the warning", lambda: any("have no route" in cluster.plain_log(node) for node in NODES))
    channel.queue_declare("late", durable=True)
    until("all of them", lambda: ready(channel, "late") == 200)


def check_count(cluster):
    """The count in x-death goes on from what a client publishes again, in whichever width."""
    channel = cluster.connect("n2").channel()
    expiring(channel, "wait", "fanout", {"retry": {}})
    deaths = [{"queue": "wait", "reason": "expired", "count": 4}]
    channel.basic_publish("", "wait", b"", pika.BasicProperties(headers={"x-death": deaths}))
    assert headers(channel, "retry")["x-death"][0]["count"] == 5


def check_blind_copies(cluster):
    """A dead letter is routed by its BCC keys as well, and shows them to nobody."""
    channel = cluster.connect("n3").channel()
    expiring(channel, "mail", "direct", {"archive": {}})
    channel.queue_bind("archive", "mail", "hidden")
    channel.basic_publish("", "mail", b"", pika.BasicProperties(headers={"BCC": ["hidden"]}))
    assert "hidden" not in str(headers(channel, "archive"))


if __name__ == "__main__":
    main(globals())
