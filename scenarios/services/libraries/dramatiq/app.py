"""A Dramatiq actor with confirms and retries. Run this file to send the jobs."""

import logging
import os
import time

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker

import jobs

log = logging.getLogger(__name__)

broker = RabbitmqBroker(url=os.environ["AMQP_URL"], confirm_delivery=True)
dramatiq.set_broker(broker)


@dramatiq.actor(queue_name="jobs", min_backoff=200, max_backoff=400)
def work(job: str) -> None:
    jobs.do_or_fail(job)


def send(job: str) -> None:
    message = work.message(job)
    while True:
        try:
            broker.enqueue(message)
            break
        except dramatiq.BrokerError:
            log.exception("sending %s again", job)
            time.sleep(1)
    jobs.mark_sent(job)


if __name__ == "__main__":
    for name in jobs.NAMES:
        send(name)
        time.sleep(jobs.INTERVAL_SECONDS)
