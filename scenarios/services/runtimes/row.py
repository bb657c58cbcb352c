"""Reads the JSON lines of `ferret run --verify-determinism`, and prints one row of the table of replay.sh."""

import json
import sys
from pathlib import Path

runtime, text = sys.argv[1], sys.stdin.read()
reports = [Path(line["report"]) for line in map(json.loads, text.splitlines()) if line.get("report")]
runs = [json.loads(report.with_name("run.json").read_bytes()) for report in reports]
if not runs:
    sys.exit(f"{runtime}: Ferret made no run. {text}")

passes = sum(run["verdict"] == "pass" for run in runs)
identical = sum(
    run["verdict"] != "not-deterministic" and run.get("application", {}).get("replayable") is True for run in runs
)
seconds = sum(run["wall_seconds"] for run in runs) / len(runs)
print(f"| {runtime} | {passes} of {len(runs)} | {identical} of {len(runs)} | {seconds:.1f} |")
for report, run in zip(reports, runs, strict=True):
    if run["verdict"] != "pass":
        print(f"{runtime}, seed {run['seed']}: {run['verdict']}, see {report}", file=sys.stderr)
sys.exit(0 if passes == identical == len(runs) else 1)
