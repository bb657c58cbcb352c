"""A taskiq task with retries, on taskiq-aio-pika. Run this file to send the jobs."""

import asyncio
import logging
import os

from taskiq import SimpleRetryMiddleware
from taskiq.exceptions import SendTaskError
from taskiq_aio_pika import AioPikaBroker, Queue

import jobs

log = logging.getLogger(__name__)

broker = AioPikaBroker(os.environ["AMQP_URL"], qos=2, task_queues=[Queue(name="jobs")])
broker.add_middlewares(SimpleRetryMiddleware())


@broker.task(task_name="work", retry_on_error=True)
async def work(job: str) -> None:
    await asyncio.to_thread(jobs.do_or_fail, job)


async def send(job: str) -> None:
    while True:
        try:
            await work.kicker().with_task_id(job).kiq(job)
            break
        except SendTaskError:
            log.exception("sending %s again", job)
            await asyncio.sleep(1)
    jobs.mark_sent(job)


async def produce() -> None:
    await broker.startup()
    for job in jobs.NAMES:
        await send(job)
        await asyncio.sleep(jobs.INTERVAL_SECONDS)
    await broker.shutdown()


if __name__ == "__main__":
    asyncio.run(produce())
