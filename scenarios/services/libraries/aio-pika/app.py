"""A producer and a worker on aio-pika's robust connection. Usage: app.py producer|worker"""

import asyncio
import logging
import os
import sys

import aio_pika
from aio_pika.abc import AbstractChannel, AbstractIncomingMessage

import jobs

log = logging.getLogger(__name__)


async def work(message: AbstractIncomingMessage) -> None:
    async with message.process(requeue=True):
        await asyncio.to_thread(jobs.do, message.body.decode())


async def send(channel: AbstractChannel, job: str) -> None:
    message = aio_pika.Message(job.encode(), message_id=job, delivery_mode=aio_pika.DeliveryMode.PERSISTENT)
    while True:
        try:
            await channel.default_exchange.publish(message, routing_key="jobs")
            break
        except (Exception, asyncio.CancelledError):
            # A heartbeat timeout also raises CancelledError, although the task was not cancelled.
            if (task := asyncio.current_task()) and task.cancelling():
                raise
            log.exception("sending %s again", job)
            await asyncio.sleep(1)
    jobs.mark_sent(job)


async def main(role: str) -> None:
    async with await aio_pika.connect_robust(os.environ["AMQP_URL"]) as connection:
        channel = await connection.channel(on_return_raises=True)
        queue = await channel.declare_queue("jobs", durable=True, arguments={"x-queue-type": "quorum"})
        if role == "worker":
            await channel.set_qos(prefetch_count=2)
            await queue.consume(work)
            await asyncio.Future()
        else:
            # The jobs are independent, like the requests of a web server.
            async with asyncio.TaskGroup() as tasks:
                for job in jobs.NAMES:
                    tasks.create_task(send(channel, job))
                    await asyncio.sleep(jobs.INTERVAL_SECONDS)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    asyncio.run(main(sys.argv[1]))
