#!/usr/bin/env python3
"""Transactions during which something is refused or changed, on three real `warren serve` processes.

Each function whose name begins with `check_` is one expectation, as in pika_queues.py. RabbitMQ meets them too.
"""

import pika

from pika_queues import closed_with, main, until


def transactional(cluster, node="n1"):
    channel = cluster.connect(node).channel()
    channel.tx_select()
    return channel


def taken(channel, queue):
    return channel.queue_purge(queue).method.message_count


def check_refused_publish(cluster):
    """A publish that is refused leaves nothing of its transaction."""
    admin = cluster.connect("n2").channel()
    admin.queue_declare("whole", durable=True)
    admin.exchange_declare("inner", internal=True)
    for exchange, expiration, code in (("missing", None, 404), ("inner", None, 403), ("", "soon", 406), ("", "60000", None)):
        channel = transactional(cluster)
        channel.basic_publish("", "whole", b"first")
        channel.basic_publish(exchange, "whole", b"second", pika.BasicProperties(expiration=expiration))
        assert closed_with(channel, lambda it: it.tx_commit()) == code
        assert taken(admin, "whole") == (0 if code else 2)


def check_changed_route(cluster):
    """A message goes where it was routed when it was published, whatever becomes of bindings and exchange."""
    channel = transactional(cluster)
    for queue in ("then", "later"):
        channel.queue_declare(queue, durable=True)
    channel.exchange_declare("changing", "fanout")
    channel.queue_bind("then", "changing")
    channel.basic_publish("changing", "", b"")
    channel.queue_unbind("then", "changing")
    channel.queue_bind("later", "changing")
    channel.exchange_delete("changing")
    assert taken(channel, "then") == 0
    channel.tx_commit()
    assert (taken(channel, "then"), taken(channel, "later")) == (1, 0)


def check_deleted_queue(cluster):
    """A queue that is declared anew before the commit gets the message; without any queue a mandatory one comes back."""
    channel, returned = transactional(cluster), []
    channel.add_on_return_callback(lambda _channel, _method, _properties, body: returned.append(body))
    private = channel.queue_declare("", exclusive=True).method.queue
    for queue in ("again", "gone"):
        channel.queue_declare(queue, durable=True)
    for queue, body in (("again", b"kept"), ("gone", b"named"), (private, b"private")):
        channel.basic_publish("", queue, body, mandatory=True)
        channel.queue_delete(queue)
    channel.queue_declare("again", durable=True)
    channel.tx_commit()
    until("two returns", lambda: channel.connection.process_data_events() or len(returned) >= 2)
    assert (taken(channel, "again"), returned) == (1, [b"named", b"private"])


if __name__ == "__main__":
    main(globals())
