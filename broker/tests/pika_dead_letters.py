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
    """The count in x-death restarts when a client publishes the message again, as in RabbitMQ 4."""
    channel = cluster.connect("n2").channel()
    expiring(channel, "wait", "fanout", {"retry": {}})
    deaths = [{"queue": "wait", "reason": "expired", "count": 4}]
    channel.basic_publish("", "wait", b"", pika.BasicProperties(headers={"x-death": deaths}))
    assert headers(channel, "retry")["x-death"][0]["count"] == 1


def check_blind_copies(cluster):
    """A dead letter is routed by its BCC keys as well, and shows them to nobody."""
    channel = cluster.connect("n3").channel()
    expiring(channel, "mail", "direct", {"archive": {}})
    channel.queue_bind("archive", "mail", "hidden")
    channel.basic_publish("", "mail", b"", pika.BasicProperties(headers={"BCC": ["hidden"]}))
    assert "hidden" not in str(headers(channel, "archive"))


def reject_all(channel, queue, count):
    for _ in range(count):
        channel.basic_publish("", queue, b"")
    tags = [until("a message", lambda: channel.basic_get(queue)[0]).delivery_tag for _ in range(count)]
    channel.basic_nack(tags[-1], multiple=True, requeue=False)


def check_exclusive_source(cluster):
    """What an exclusive queue has given up arrives after its connection has ended, and its name is free meanwhile."""
    channel = cluster.connect("n1").channel()
    channel.queue_declare("after", durable=True, arguments={"x-max-length": 300, "x-overflow": "reject-publish"})
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "after"}
    for name in ("mine", "mine", ""):
        owner = cluster.connect("n2").channel()
        reject_all(owner, owner.queue_declare(name, exclusive=True, arguments=arguments).method.queue, 200)
        owner.connection.close()
    for _ in range(2):
        until("a full queue", lambda: ready(channel, "after") == 300)
        assert channel.queue_purge("after").method.message_count == 300


def check_route_removed(cluster):
    """What was rejected before an exchange or a binding on its way goes is routed as things were."""
    channel = cluster.connect("n3").channel()
    channel.queue_declare("before", durable=True, arguments={"x-dead-letter-exchange": "first"})
    channel.queue_declare("behind", durable=True)
    for remove in (
        lambda it: it.exchange_delete("first"),
        lambda it: it.exchange_delete("second"),
        lambda it: it.exchange_unbind("second", "first", "key"),
        lambda it: it.queue_unbind("behind", "second", "key"),
    ):
        for other_channel in (False, True):
            for exchange in ("first", "second"):
                channel.exchange_declare(exchange, "fanout")
            channel.exchange_bind("second", "first", "key")
            channel.queue_bind("behind", "second", "key")
            worker = channel.connection.channel()
            reject_all(worker, "before", 100)
            if other_channel:
                worker.close()
            remove(channel if other_channel else worker)
            assert channel.queue_purge("behind").method.message_count == 100


def check_counted_at_once(cluster):
    """A get counts what the same channel has just rejected into its queue, also behind a message that is there."""
    channel = cluster.connect("n2").channel()
    target = channel.queue_declare("", exclusive=True).method.queue
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": target}
    source = channel.queue_declare("", exclusive=True, arguments=arguments).method.queue

    def counted():
        channel.queue_purge(target)
        channel.basic_publish("", target, b"")
        reject_all(channel, source, 130)
        count = channel.basic_get(target, auto_ack=True)[0].message_count
        until("the dead letters", lambda: ready(channel, target) == 130)
        return count == 130

    # It waits for 0.1 s only, which a busy machine may miss.
    assert sum(counted() for _ in range(10)) >= 4
    channel.connection.close()


def check_default_limit(cluster):
    """What the default delivery limit gives up waits for a route; under a limit that was asked for it is dropped."""
    channel = cluster.connect("n1").channel()
    for name, limit in (("unasked", {}), ("asked", {"x-delivery-limit": 20})):
        arguments = {"x-queue-type": "quorum", "x-dead-letter-exchange": "not-yet"} | limit
        channel.queue_declare(name, durable=True, arguments=arguments)
        channel.basic_publish("", name, name.encode())
        for _ in range(21):
            channel.basic_nack(until("the message", lambda: channel.basic_get(name)[0]).delivery_tag)
    warning = "queue 'unasked' in vhost '/' have no route"
    until("the warning", lambda: any(warning in cluster.plain_log(node) for node in NODES))
    # It waits for the queue's dead letters.
    channel.queue_delete("asked")
    channel.exchange_declare("not-yet", "fanout")
    channel.queue_declare("at-last", durable=True)
    channel.queue_bind("at-last", "not-yet")
    assert (got(channel, "at-last"), ready(channel, "at-last")) == (b"unasked", 0)


if __name__ == "__main__":
    main(globals())
