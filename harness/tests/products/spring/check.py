"""Checks that each customer got both mails about the order, at least once."""

import json
import os
import sys
from pathlib import Path

lines = Path(os.environ["FERRET_DATA"], "mails.jsonl").read_text().splitlines()
received = {(mail["to"], mail["subject"]) for mail in map(json.loads, lines)}

for number in (1, 2, 3):
    customer = f"customer-{number}@example.com"
    for subject in ("Order Created Notification", "Order Delivered Notification"):
        if (customer, subject) not in received:
            sys.exit(f"{customer} never got the mail '{subject}'")
