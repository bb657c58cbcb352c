"""Checks that every order has exactly one bill. Ferret links the printed ids to their messages."""

import sys

import store

bills = store.read("bills")
wrong = [order for order in store.ORDERS if bills.count(order) != 1]
for order in wrong:
    print(f"{order} was billed {bills.count(order)} times" if order in bills else f"{order} was never billed")
sys.exit(1 if wrong else 0)
