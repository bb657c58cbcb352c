"""A producer and a worker on AMQPStorm, each with its own reconnect loop. Usage: app.py producer|worker"""

import logging
import os
import sys
import time
from collections.abc import Callable

from amqpstorm import AMQPError, Channel, Message, UriConnection

import jobs

log = logging.getLogger(__name__)
unsent = list(jobs.NAMES)


def work(message: Message) -> None:
    jobs.do(str(message.body))
    message.ack()


def consume(channel: Channel) -> None:
    channel.basic.qos(prefetch_count=2)
    channel.basic.consume(work, "jobs")
    channel.start_consuming()


def produce(channel: Channel) -> None:
    channel.confirm_deliveries()
    while unsent:
        job = unsent[0]
        properties = {"message_id": job, "delivery_mode": 2}
        is_confirmed = channel.basic.publish(job, "jobs", properties=properties, mandatory=True)
        if is_confirmed:
            jobs.mark_sent(unsent.pop(0))
        time.sleep(jobs.INTERVAL_SECONDS if is_confirmed else 1)
    sys.exit()


def stay_connected(use: Callable[[Channel], None]) -> None:
    while True:
        try:
            with UriConnection(f"{os.environ['AMQP_URL']}/%2F") as connection:
                channel = connection.channel()
                channel.queue.declare("jobs", durable=True, arguments={"x-queue-type": "quorum"})
                use(channel)
        except AMQPError:
            log.exception("connecting again")
        time.sleep(1)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    stay_connected(consume if sys.argv[1] == "worker" else produce)
