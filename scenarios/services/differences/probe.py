"""Depends on one difference between Warren and RabbitMQ, and fails on one of them. The argument selects it."""

import os
import sys
import time
from collections.abc import Callable

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import UnroutableError

QUORUM = {"x-queue-type": "quorum"}
PERSISTENT = pika.BasicProperties(delivery_mode=2)


def connect(node: int, frame_max: int = 131072) -> BlockingChannel:
    url = os.environ["AMQP_URLS"].split(",")[node - 1]
    channel = pika.BlockingConnection(pika.URLParameters(f"{url}?heartbeat=0&frame_max={frame_max}")).channel()
    channel.confirm_delivery()
    return channel


def receive(channel: BlockingChannel, queue: str, seconds: float) -> bool:
    """Acks the next message of `queue`. Returns whether one came in time."""
    method, _, _ = next(channel.consume(queue, inactivity_timeout=seconds))
    if method is not None and method.delivery_tag is not None:
        channel.basic_ack(method.delivery_tag)
    channel.cancel()
    return method is not None


def start_fault(channel: BlockingChannel) -> None:
    """Sends the run's first message through `jobs`. Its confirm starts the scenario's fault."""
    channel.basic_publish("", "jobs", b"first", PERSISTENT)
    time.sleep(1)


def frame_size() -> None:
    pika.spec.FRAME_MIN_SIZE = 4096  # pika 1.5 would refuse this size before it asks the broker.
    channel = connect(1, frame_max=4096)
    channel.queue_declare("jobs", durable=True, arguments=QUORUM)
    channel.basic_publish("", "jobs", b"job", PERSISTENT)
    receive(channel, "jobs", 5)


def queue_type() -> None:
    channel = connect(1)
    channel.queue_declare("jobs", durable=True, arguments=QUORUM)
    channel.queue_declare("jobs", durable=True)
    channel.basic_publish("", "jobs", b"job", PERSISTENT)
    receive(channel, "jobs", 5)


def priorities() -> None:
    channel = connect(1)
    channel.queue_declare("jobs", durable=True, arguments=QUORUM | {"x-max-priority": 5})
    channel.basic_publish("", "jobs", b"job", PERSISTENT)
    receive(channel, "jobs", 5)


def routing() -> None:
    channel = connect(1)
    channel.queue_declare("jobs", durable=True, arguments=QUORUM)
    channel.exchange_declare("events", "fanout", durable=True)
    start_fault(channel)
    began = time.monotonic()
    try:
        channel.basic_publish("events", "", b"event", PERSISTENT, mandatory=True)
    except UnroutableError:
        waited = time.monotonic() - began
    else:
        sys.exit("the message was not returned")
    receive(channel, "jobs", 30)
    if waited > 1:
        sys.exit(f"the return took {waited:.1f} s")


def classic_queue() -> None:
    connect(1).queue_declare("jobs", durable=True)
    channel = connect(2)
    start_fault(channel)
    began = time.monotonic()
    receive(channel, "jobs", 2)
    waited = time.monotonic() - began
    if waited > 2:
        sys.exit(f"the queue was unavailable for {waited:.1f} s")


def silent_node() -> None:
    connect(1).queue_declare("jobs", durable=True, arguments=QUORUM)
    holder = connect(3)
    holder.basic_consume("jobs", lambda *_: None)
    channel = connect(2)
    began = time.monotonic()
    start_fault(channel)
    receive(channel, "jobs", 100)
    waited = time.monotonic() - began
    if waited > 30:
        sys.exit(f"the message was requeued after {waited:.1f} s")


def dead_letters() -> None:
    connect(1).queue_declare("expired", durable=True)
    channel = connect(2)
    delay = {"x-message-ttl": 2000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "expired"}
    channel.queue_declare("jobs", durable=True, arguments=QUORUM | delay)
    start_fault(channel)
    time.sleep(20)
    if not receive(channel, "expired", 2):
        sys.exit("the dead letter is lost")


PROBES: dict[str, Callable[[], None]] = {
    "frame-size": frame_size,
    "queue-type": queue_type,
    "priorities": priorities,
    "routing": routing,
    "classic-queue": classic_queue,
    "silent-node": silent_node,
    "dead-letters": dead_letters,
}

if __name__ == "__main__":
    PROBES[sys.argv[1]]()
