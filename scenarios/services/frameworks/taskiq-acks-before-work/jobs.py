"""Defines a taskiq job. Run this file to submit ten of them."""

import asyncio
import os
from pathlib import Path

from taskiq_aio_pika import AioPikaBroker


async def work(job: str) -> None:
    await asyncio.sleep(0.5)
    Path(os.environ["FERRET_DATA"], job).touch()


broker = AioPikaBroker(os.environ["AMQP_URL"], queue_name="jobs", declare_queues_kwargs={"durable": True})
task = broker.task(task_name="work")(work)


async def submit() -> None:
    await broker.startup()
    for number in range(1, 11):
        await task.kiq(f"job-{number}")
        await asyncio.sleep(0.1)
    await broker.shutdown()


if __name__ == "__main__":
    asyncio.run(submit())
