"""The processes and the check of shop.toml. The argument selects one. Some of the output looks like markup."""

import os
import pathlib
import signal
import sys
import time

import pika
from pika.adapters.blocking_connection import BlockingChannel

DATA = pathlib.Path(os.environ["FERRET_DATA"])
ORDERS = [f"order-{number}" for number in range(1, 5)]
MARKUP = "</script><img src=x onerror=alert(1)>"


def connect() -> BlockingChannel:
    channel = pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])).channel()
    channel.queue_declare("orders", durable=True, arguments={"x-queue-type": "quorum"})
    return channel


def database() -> None:
    print(MARKUP, "x" * 300, flush=True)
    signal.pause()


def orders() -> None:
    channel = connect()
    channel.confirm_delivery()
    for order in ORDERS:
        channel.basic_publish("", "orders", order, pika.BasicProperties(message_id=order, delivery_mode=2), True)
        print("sent", order, flush=True)
    channel.connection.close()


def billing() -> None:
    channel = connect()
    channel.basic_qos(prefetch_count=1)
    for delivery, properties, _ in channel.consume("orders"):
        channel.basic_ack(delivery.delivery_tag)
        time.sleep(0.2)
        (DATA / properties.message_id).touch()
        print("billed", properties.message_id, flush=True)


def check() -> None:
    print(MARKUP, flush=True)
    for order in ORDERS:
        if not (DATA / order).exists():
            sys.exit(f"{order} was never billed")


{"database": database, "orders": orders, "billing": billing, "check": check}[sys.argv[1]]()
