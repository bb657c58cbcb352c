"""Reads MISTAKE, which switches on one of the mistakes that ../README.md describes."""

import os
import sys

KNOWN = (
    "ack-early", "auto-ack", "twice", "skip-redelivered", "ignore-cancel", "relay-ack-early",
    "mark-early", "no-confirms", "ignore-nacks", "ignore-returns", "unroutable", "poison",
)
MISTAKE = os.environ.get("MISTAKE", "")

if MISTAKE and MISTAKE not in KNOWN:
    sys.exit(f"unknown MISTAKE {MISTAKE!r}: choose one of {', '.join(KNOWN)}")
