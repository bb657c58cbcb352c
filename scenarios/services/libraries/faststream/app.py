"""A producer and a worker on FastStream. Usage: app.py producer|worker"""

import asyncio
import logging
import os
import sys

from faststream import AckPolicy, FastStream
from faststream.rabbit import Channel, QueueType, RabbitBroker, RabbitQueue

import jobs

log = logging.getLogger(__name__)

broker = RabbitBroker(os.environ["AMQP_URL"], default_channel=Channel(prefetch_count=2, on_return_raises=True))
queue = RabbitQueue("jobs", queue_type=QueueType.QUORUM, durable=True)


@broker.subscriber(queue, ack_policy=AckPolicy.NACK_ON_ERROR)
async def work(job: str) -> None:
    await asyncio.to_thread(jobs.do, job)


async def send(job: str) -> None:
    while True:
        try:
            await broker.publish(job, queue, message_id=job, persist=True)
            break
        except Exception:
            log.exception("sending %s again", job)
            await asyncio.sleep(1)
    jobs.mark_sent(job)


async def produce() -> None:
    await broker.connect()
    for job in jobs.NAMES:
        await send(job)
        await asyncio.sleep(jobs.INTERVAL_SECONDS)
    await broker.stop()


if __name__ == "__main__":
    asyncio.run(FastStream(broker).run() if sys.argv[1] == "worker" else produce())
