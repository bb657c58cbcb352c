"""Connects to the cluster, and reconnects after any failure."""

import itertools
import os
import time
from collections.abc import Callable

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.adapters.utils.connection_workflow import AMQPConnectorException
from pika.exceptions import AMQPError

QUEUE = "orders"


def run(work: Callable[[BlockingChannel], None]) -> None:
    """Calls `work` with a new channel whenever it returns or the connection fails. Tries the nodes in turn."""
    for url in itertools.cycle(os.environ["AMQP_URLS"].split(",")):
        try:
            with pika.BlockingConnection(pika.URLParameters(url)) as connection:
                channel = connection.channel()
                # By default, a quorum queue drops a message after 20 failed deliveries.
                arguments = {"x-queue-type": "quorum", "x-delivery-limit": -1}
                channel.queue_declare(QUEUE, durable=True, arguments=arguments)
                work(channel)
        except (AMQPError, AMQPConnectorException, OSError) as error:
            print(f"reconnecting after {error!r}")
        time.sleep(0.5)
