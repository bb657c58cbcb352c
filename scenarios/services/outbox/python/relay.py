"""The relay: forwards each order to billing with the same id, and acks it after the confirm."""

from pika.adapters.blocking_connection import BlockingChannel
from pika.spec import Basic, BasicProperties

import broker
from mistakes import MISTAKE


def relay(channel: BlockingChannel) -> None:
    channel.confirm_delivery()
    broker.consume(channel, "orders", forward)


def forward(channel: BlockingChannel, delivery: Basic.Deliver, properties: BasicProperties, body: bytes) -> None:
    assert delivery.delivery_tag is not None
    if MISTAKE == "relay-ack-early":
        channel.basic_ack(delivery.delivery_tag)
    broker.publish(channel, "billing", str(properties.message_id), body)
    if MISTAKE != "relay-ack-early":
        channel.basic_ack(delivery.delivery_tag)


broker.run(relay)
