"""Checks that each accepted notification has reached the callback at least once.

The load repeats each of its three requests until it is accepted.
"""

import json
import os
import sys
from pathlib import Path

log = Path(os.environ["FERRET_DATA"], "openzaak.jsonl")
calls = [json.loads(line) for line in log.read_text().splitlines()]
delivered = {
    call["json"]["resourceUrl"].rsplit("/", 1)[1]
    for call in calls
    if call["path"] == "/api/v1/other-callback"
}

missing = sorted({"zaak-1", "zaak-2", "zaak-3"} - delivered)
if missing:
    sys.exit(f"the notification of {', '.join(missing)} never reached the callback")
