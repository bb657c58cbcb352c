"""Connects to the cluster, and reconnects after any failure."""

import itertools
import os
import sys
import time
from collections.abc import Callable

try:
    import pika
    from pika.adapters.utils.connection_workflow import AMQPConnectorException
except ModuleNotFoundError:
    sys.exit("pika is not installed. Run: python3 -m pip install pika")

Channel = pika.adapters.blocking_connection.BlockingChannel


def run(work: Callable[[Channel], None]) -> None:
    """Calls `work` with a new channel until it returns. Tries the nodes in turn, with exponential backoff."""
    delay = 0.1
    for url in itertools.cycle(os.environ["AMQP_URLS"].split(",")):
        parameters = pika.URLParameters(url)
        parameters.heartbeat = 5
        try:
            with pika.BlockingConnection(parameters) as connection:
                channel = connection.channel()
                channel.queue_declare("orders", durable=True, arguments={"x-queue-type": "quorum"})
                work(channel)
                return
        except (pika.exceptions.AMQPError, AMQPConnectorException, OSError) as error:
            print(f"reconnecting after {error!r}", flush=True)
        time.sleep(delay)
        delay = min(2 * delay, 1)
