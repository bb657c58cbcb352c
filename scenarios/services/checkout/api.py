"""POST /orders stores an order and publishes its id.

The client chooses the id, and repeats its request until it gets 202. So a failure between the two steps loses nothing.
If your clients may give up, use an outbox.
"""

import os
from contextlib import suppress
from http import HTTPStatus

import pika
import psycopg
import redis
from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import AMQPError

import broker
import database
import web

cache = redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=1, socket_connect_timeout=1)


def price(product: str) -> int:
    """Returns the price in cents. The shop also works without its cache."""
    with suppress(redis.RedisError):
        if isinstance(cached := cache.get(f"price:{product}"), bytes):
            return int(cached)
    [(cents,)] = database.connection().execute("select cents from products where name = %s", [product])
    with suppress(redis.RedisError):
        cache.set(f"price:{product}", cents, ex=60)
    return int(cents)


class Orders(web.Handler):
    channel: BlockingChannel

    def do_POST(self) -> None:
        order = self.read_json()
        try:
            cents = price(order["product"])
            database.connection().execute(
                "insert into orders (id, customer, cents) values (%s, %s, %s) on conflict do nothing",
                [order["id"], order["customer"], cents],
            )
            properties = pika.BasicProperties(message_id=order["id"], type="pay_order", delivery_mode=2)
            self.channel.basic_publish("", broker.QUEUE, order["id"], properties, mandatory=True)
        except (psycopg.OperationalError, AMQPError) as error:
            print(f"{order['id']} was not accepted: {error!r}")
            self.reply(HTTPStatus.SERVICE_UNAVAILABLE)
        else:
            self.reply(HTTPStatus.ACCEPTED)


def serve(channel: BlockingChannel) -> None:
    channel.confirm_delivery()
    Orders.channel = channel
    while channel.is_open:
        channel.connection.process_data_events()  # Sends heartbeats.
        server.handle_request()


server = web.listen(Orders)
server.timeout = 10
broker.run(serve)
