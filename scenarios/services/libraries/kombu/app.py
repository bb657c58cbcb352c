"""A producer with a retry policy, and a worker on kombu's ConsumerMixin. Usage: app.py producer|worker"""

import logging
import os
import sys
import time
from collections.abc import Callable

from amqp.exceptions import MessageNacked
from kombu import Connection, Consumer, Message, Producer, Queue
from kombu.mixins import ConsumerMixin

import jobs

log = logging.getLogger(__name__)
queue = Queue("jobs", queue_arguments={"x-queue-type": "quorum"})


class Worker(ConsumerMixin):
    def __init__(self, connection: Connection) -> None:
        self.connection = connection

    def get_consumers(self, consumer: Callable[..., Consumer], _channel: object) -> list[Consumer]:
        return [consumer(queues=[queue], callbacks=[self.work], prefetch_count=2)]

    def work(self, job: str, message: Message) -> None:
        jobs.do(job)
        message.ack()


def send(producer: Producer, job: str) -> None:
    """Sends a job until it is confirmed. `retry` covers lost connections, but not nacks."""
    while True:
        try:
            producer.publish(job, routing_key="jobs", message_id=job, declare=[queue], retry=True, confirm_timeout=30)
            break
        except MessageNacked:
            log.exception("sending %s again", job)
            time.sleep(1)
    jobs.mark_sent(job)


def produce() -> None:
    with Connection(os.environ["AMQP_URL"], transport_options={"confirm_publish": True}) as connection:
        producer = connection.Producer()
        for job in jobs.NAMES:
            send(producer, job)
            time.sleep(jobs.INTERVAL_SECONDS)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    if sys.argv[1] == "worker":
        Worker(Connection(os.environ["AMQP_URL"], heartbeat=60)).run()
    else:
        produce()
