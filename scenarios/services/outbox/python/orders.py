"""The order service: stores each order with its message in one transaction, and publishes from that outbox."""

from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import NackError, UnroutableError

import broker
from mistakes import MISTAKE
from store import ORDER_COUNT, sql

MARK_SENT = "update outbox set sent = true where id = :id"


def take_orders(channel: BlockingChannel) -> None:
    if MISTAKE != "no-confirms":
        channel.confirm_delivery()
    send_outbox(channel)
    for number in range(len(sql("select id from orders")) + 1, ORDER_COUNT + 1):
        order, amount = f"order-{number}", "unknown" if number == 7 else str(100 * number)
        sql("begin")
        sql("insert into orders values (:id, :amount)", id=order, amount=amount)
        sql("insert into outbox (id, body) values (:id, :body)", id=order, body=amount)
        sql("commit")
        send_outbox(channel)
        channel.connection.sleep(0.1)


def send_outbox(channel: BlockingChannel) -> None:
    for order, body in sql("select id, body from outbox where not sent"):
        if MISTAKE == "mark-early":
            sql(MARK_SENT, id=order)
        queue = "odrers" if MISTAKE in ("ignore-returns", "unroutable") and order == "order-5" else "orders"
        try:
            broker.publish(channel, queue, order, body.encode())
        except NackError:
            if MISTAKE != "ignore-nacks":
                raise
        except UnroutableError:
            if MISTAKE != "ignore-returns":
                raise
        sql(MARK_SENT, id=order)


broker.run(take_orders)
