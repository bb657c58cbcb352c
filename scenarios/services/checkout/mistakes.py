"""Reads MISTAKE, which switches on one of the mistakes that README.md describes."""

import os
import sys

KNOWN = ("no-key", "retry-commit", "lost-update", "ack-on-error")
MISTAKE = os.environ.get("MISTAKE", "")

if MISTAKE and MISTAKE not in KNOWN:
    sys.exit(f"unknown MISTAKE {MISTAKE!r}: choose one of {', '.join(KNOWN)}")
