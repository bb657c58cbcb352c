"""Compares the payment service's charges with the shop's database. Ferret links the printed ids to their requests."""

import sys

import database
from load import ORDERS
from payments import ledger

with database.connection() as shop:
    paid: dict[str, int] = dict(shop.execute("select id, cents from orders where is_paid").fetchall())
    [(points,)] = shop.execute("select points from customers where name = 'alice'")

for order in ORDERS:
    charges = [cents for (cents,) in ledger.execute("select cents from charges where order_id = ?", [order])]
    if len(charges) != 1:
        sys.exit(f"{order} was charged {len(charges)} times" if charges else f"{order} was never charged")
    if paid.get(order) != charges[0]:
        sys.exit(f"{order} was charged {charges[0]} cents, but the shop has recorded {paid.get(order, 0)}")
if points != sum(paid.values()):
    sys.exit(f"alice has {points} points instead of {sum(paid.values())}")
print(f"all {len(ORDERS)} orders were paid once")
