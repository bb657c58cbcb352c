"""Publishes each order until the broker has confirmed it."""

import pika

import broker
import store


def send_orders(channel: broker.Channel) -> None:
    channel.confirm_delivery()  # basic_publish now waits for the confirm, and raises an error after a nack.
    for order in store.ORDERS:
        if order not in store.read("sent"):
            properties = pika.BasicProperties(message_id=order, delivery_mode=2)
            channel.basic_publish("", "orders", order.encode(), properties, mandatory=True)
            store.append("sent", order)
            channel.connection.sleep(0.1)


broker.run(send_orders)
