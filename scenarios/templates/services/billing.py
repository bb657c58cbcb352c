"""Bills each order once, however often its message arrives."""

import time

from pika.spec import Basic, BasicProperties

import broker
import store


def on_message(channel: broker.Channel, delivery: Basic.Deliver, _: BasicProperties, body: bytes) -> None:
    assert delivery.delivery_tag is not None
    bill(body.decode())
    channel.basic_ack(delivery.delivery_tag)  # To see a failure, move this line up by one, and explore again.


def bill(order: str) -> None:
    with store.locked("bills"):
        if order not in store.read("bills"):
            time.sleep(0.03)
            store.append("bills", order)


def consume(channel: broker.Channel) -> None:
    channel.basic_qos(prefetch_count=5)
    while True:
        channel.basic_consume("orders", on_message)
        channel.start_consuming()  # Returns if the broker cancels the consumer.


broker.run(consume)
