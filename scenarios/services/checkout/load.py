"""Places four orders. They have one customer, so that two workers can compete for a row."""

import os
import time

import web

ORDERS = [f"order-{number}" for number in range(1, 5)]


def place(order: str) -> None:
    while True:
        try:
            web.post(f"{os.environ['API_URL']}/orders", {"id": order, "customer": "alice", "product": "tea"}, {})
            return
        except web.RequestError as error:
            print(f"placing {order} again after {error}")
            time.sleep(1)


if __name__ == "__main__":
    for order in ORDERS:
        place(order)
        time.sleep(0.2)
