"""Charges each order, and gives its customer a point for each cent. Every step is safe to repeat."""

import os

import psycopg
from pika.adapters.blocking_connection import BlockingChannel

import broker
import database
import web
from mistakes import MISTAKE


def pay_order(order: str) -> None:
    query = "select customer, cents from orders where id = %s and not is_paid"
    unpaid = database.connection().execute(query, [order]).fetchone()
    if unpaid is None:
        return
    customer, cents = unpaid
    charge(order, cents)
    try:
        record_payment(order, customer, cents)
    except psycopg.OperationalError as error:
        print(f"recording {order} again after {error!r}")
        record_payment(order, customer, cents)


def charge(order: str, cents: int) -> None:
    # The payment service makes one charge for each key, however often it gets the request.
    headers = {} if MISTAKE == "no-key" else {"Idempotency-Key": order}
    web.post(f"{os.environ['PAYMENTS_URL']}/charges", {"order": order, "cents": cents}, headers)


def record_payment(order: str, customer: str, cents: int) -> None:
    connection = database.connection()
    with connection.transaction():
        # A COMMIT that raised an error may have succeeded, so the transaction itself must detect a repeat.
        marked = connection.execute("update orders set is_paid = true where id = %s and not is_paid", [order])
        if marked.rowcount == 0 and MISTAKE != "retry-commit":
            return
        if MISTAKE == "lost-update":
            [(points,)] = connection.execute("select points from customers where name = %s", [customer])
            connection.execute("update customers set points = %s where name = %s", [points + cents, customer])
        else:
            connection.execute("update customers set points = points + %s where name = %s", [cents, customer])


def consume(channel: BlockingChannel) -> None:
    channel.basic_qos(prefetch_count=1)
    for delivery, _, body in channel.consume(broker.QUEUE):
        assert delivery is not None and delivery.delivery_tag is not None and body is not None
        order = body.decode()
        try:
            pay_order(order)
        except (psycopg.OperationalError, web.RequestError) as error:
            print(f"{order} failed: {error!r}")
            if MISTAKE == "ack-on-error" and isinstance(error, psycopg.OperationalError):
                channel.basic_ack(delivery.delivery_tag)
                continue
            channel.connection.sleep(1)
            channel.basic_reject(delivery.delivery_tag, requeue=True)
        else:
            channel.basic_ack(delivery.delivery_tag)


broker.run(consume)
