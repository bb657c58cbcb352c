"""Checks that every order has exactly one bill. Ferret links the printed ids to their messages."""

import sys

from store import ORDER_COUNT, sql

billed = [order for (order,) in sql("select order_id from bills")]
problems = []
for number in range(1, ORDER_COUNT + 1):
    order = f"order-{number}"
    if (count := billed.count(order)) != 1:
        problems.append(f"{order} was billed {count} times" if count else f"{order} was never billed")
print("\n".join(problems) or f"all {ORDER_COUNT} orders were billed once")
sys.exit(1 if problems else 0)
