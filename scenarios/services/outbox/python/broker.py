"""Connects to the cluster, and reconnects after any failure."""

import itertools
import os
import time
from collections.abc import Callable

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.adapters.utils.connection_workflow import AMQPConnectorException
from pika.exceptions import AMQPError

from mistakes import MISTAKE


def run(work: Callable[[BlockingChannel], None]) -> None:
    """Calls `work` with a new channel until it returns. Tries the nodes in turn, with exponential backoff."""
    delay = 0.05
    for url in itertools.cycle(os.environ["AMQP_URLS"].split(",")):
        parameters = pika.URLParameters(url)
        parameters.heartbeat = 5
        began = time.monotonic()
        try:
            with pika.BlockingConnection(parameters) as connection:
                channel = connection.channel()
                # By default, a quorum queue drops a message after 20 failed deliveries.
                arguments = {"x-queue-type": "quorum", "x-delivery-limit": 20 if MISTAKE == "poison" else -1}
                for queue in ("orders", "billing"):
                    channel.queue_declare(queue, durable=True, arguments=arguments)
                channel.basic_qos(prefetch_count=5)
                work(channel)
                return
        except (AMQPError, AMQPConnectorException, OSError) as error:
            print(f"reconnecting after {error!r}", flush=True)
        delay = 0.1 if time.monotonic() - began > 5 else min(2 * delay, 1)
        time.sleep(delay)


def publish(channel: BlockingChannel, queue: str, order: str, body: bytes) -> None:
    """In confirm mode, waits for the confirm, and raises an error after a nack or a return."""
    properties = pika.BasicProperties(message_id=order, delivery_mode=2)
    channel.basic_publish("", queue, body, properties, mandatory=MISTAKE != "unroutable")


def consume(channel: BlockingChannel, queue: str, handle: Callable[..., None], auto_ack: bool = False) -> None:
    """Handles one message at a time. Raises an error when the subscription ends, so that `run` renews it."""
    channel.basic_consume(queue, handle, auto_ack=auto_ack)
    while channel.consumer_tags or MISTAKE == "ignore-cancel":
        channel.connection.process_data_events(time_limit=1)
    raise AMQPError("the subscription has ended")
