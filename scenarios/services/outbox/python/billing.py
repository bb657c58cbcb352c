"""The billing worker: stores one bill for each order, however often its message arrives, and then acks."""

import time

from pika.adapters.blocking_connection import BlockingChannel
from pika.spec import Basic, BasicProperties

import broker
from mistakes import MISTAKE
from store import sql


def bill(channel: BlockingChannel, delivery: Basic.Deliver, properties: BasicProperties, body: bytes) -> None:
    assert delivery.delivery_tag is not None
    if MISTAKE == "skip-redelivered" and delivery.redelivered:
        return channel.basic_ack(delivery.delivery_tag)
    if MISTAKE == "ack-early":
        channel.basic_ack(delivery.delivery_tag)
    # A retry cannot fix an invalid amount, so that bill is stored without one, for manual review.
    cents = int(body) if body.isdigit() else None
    if MISTAKE == "poison" and cents is None:
        return channel.basic_reject(delivery.delivery_tag, requeue=True)
    time.sleep(0.03)  # Stands for the real work.
    sql("insert into bills values (:id, :cents) on conflict do nothing", id=properties.message_id, cents=cents)
    if MISTAKE not in ("ack-early", "auto-ack"):
        channel.basic_ack(delivery.delivery_tag)


broker.run(lambda channel: broker.consume(channel, "billing", bill, auto_ack=MISTAKE == "auto-ack"))
