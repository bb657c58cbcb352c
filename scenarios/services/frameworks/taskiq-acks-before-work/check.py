"""Checks that each of the ten jobs was done."""

import os
import sys

done = os.listdir(os.environ["FERRET_DATA"])
missing = [number for number in range(1, 11) if f"job-{number}" not in done]
for number in missing:
    print(f"job-{number} was never done")
sys.exit(1 if missing else 0)
