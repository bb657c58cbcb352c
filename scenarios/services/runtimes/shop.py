"""An aio-pika client that retries each order until it is confirmed, and exits when it has consumed all of them."""

import asyncio
import itertools
import os
from collections.abc import Awaitable, Callable

import aio_pika
from aio_pika.abc import AbstractChannel, AbstractIncomingMessage, AbstractQueue

ORDERS = 100
unconfirmed = list(range(ORDERS))
consumed: set[bytes] = set()


async def publish(channel: AbstractChannel, queue: AbstractQueue) -> None:
    while unconfirmed:
        order = aio_pika.Message(str(unconfirmed[0]).encode(), delivery_mode=2)
        await channel.default_exchange.publish(order, queue.name, timeout=10)
        unconfirmed.pop(0)
        await asyncio.sleep(0.02)


async def consume(channel: AbstractChannel, queue: AbstractQueue) -> None:
    async def handle(order: AbstractIncomingMessage) -> None:
        consumed.add(order.body)
        await order.ack()

    await channel.set_qos(prefetch_count=10)
    await queue.consume(handle)
    while len(consumed) < ORDERS:
        await asyncio.sleep(0.1)
        if channel.is_closed:
            raise ConnectionError("the channel is closed")


async def with_retries(work: Callable[[AbstractChannel, AbstractQueue], Awaitable[None]]) -> None:
    """Runs `work` on each node in turn, until it succeeds."""
    for url in itertools.cycle(os.environ["AMQP_URLS"].split(",")):
        try:
            async with await aio_pika.connect(url) as connection:
                channel = await connection.channel()
                await work(channel, await channel.declare_queue("shop", durable=True))
            return
        except aio_pika.exceptions.CONNECTION_EXCEPTIONS as error:
            print(f"reconnecting after {error!r}")
            await asyncio.sleep(0.2)


async def main() -> None:
    await asyncio.gather(with_retries(publish), with_retries(consume))


asyncio.run(main())
