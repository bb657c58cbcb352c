"""A user's tests. The first passes. The second has no failing assertion, but Ferret fails it."""

import pika
from ferret_chaos import Ferret


def publish(url: str, key: str) -> None:
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        channel = connection.channel()
        channel.queue_declare("orders", durable=True, arguments={"x-queue-type": "quorum"})
        channel.confirm_delivery()
        channel.basic_publish("", key, b"two coffees", pika.BasicProperties(delivery_mode=2))


def test_an_order_survives_a_crash(ferret: Ferret) -> None:
    publish(ferret.url, "orders")
    ferret.fault({"kill": {"node": "leader:orders"}})
    ferret.heal()
    publish(ferret.urls[1], "orders")


def test_a_wrong_routing_key(ferret: Ferret) -> None:
    publish(ferret.url, "odrers")
