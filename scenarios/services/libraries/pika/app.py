"""A producer and a worker on pika's thread-safe connection. Usage: app.py producer|worker"""

import logging
import os
import queue
import sys
import threading
import time
from collections.abc import Callable

import pika
from pika.adapters.thread_safe_connection import Channel, Connection
from pika.exceptions import AMQPError
from pika.spec import Basic

import jobs

log = logging.getLogger(__name__)
unsent = list(jobs.NAMES)


def work(channel: Channel, delivery: Basic.Deliver, _properties: pika.BasicProperties, body: bytes) -> None:
    jobs.do(body.decode())
    assert delivery.delivery_tag is not None
    channel.basic_ack(delivery.delivery_tag)


def consume(channel: Channel) -> None:
    cancelled = threading.Event()
    channel.add_on_cancel_callback(lambda _frame: cancelled.set())
    channel.basic_qos(prefetch_count=2)
    channel.basic_consume("jobs", work)
    while channel.is_open and not cancelled.is_set():
        cancelled.wait(1)


def produce(channel: Channel) -> None:
    confirms: queue.Queue[bool] = queue.Queue()
    channel.confirm_delivery(lambda frame: confirms.put(isinstance(frame.method, Basic.Ack)))
    while unsent:
        job = unsent[0]
        channel.basic_publish("", "jobs", job, pika.BasicProperties(message_id=job, delivery_mode=2))
        is_confirmed = confirms.get(timeout=10)
        if is_confirmed:
            jobs.mark_sent(unsent.pop(0))
        time.sleep(jobs.INTERVAL_SECONDS if is_confirmed else 1)
    sys.exit()


def stay_connected(use: Callable[[Channel], None]) -> None:
    while True:
        try:
            with Connection(pika.URLParameters(os.environ["AMQP_URL"])) as connection:
                channel = connection.channel()
                channel.queue_declare("jobs", durable=True, arguments={"x-queue-type": "quorum"})
                use(channel)
        except (AMQPError, OSError, queue.Empty):
            log.exception("connecting again")
        time.sleep(1)


if __name__ == "__main__":
    logging.basicConfig(level=logging.WARNING)
    stay_connected(consume if sys.argv[1] == "worker" else produce)
