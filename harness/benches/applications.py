#!/usr/bin/env python3
"""Compares the CPU time of two builds of Ferret on one application.

    applications.py OLD NEW FOLDER -- explore shop.toml
    applications.py OLD NEW FOLDER -- run shop.toml --swarm --seeds 1..30

The builds take turns, with one job each. `time` does not see the application's processes, so this script counts the
busy time of the whole machine. Nothing else may run meanwhile.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

# A pass, a crossed threshold and a violation. Another exit code may mean that runs are missing or have ended early.
COMPLETE = (0, 99, 100)


@dataclass
class Cost:
    seconds: float
    runs: int


def busy_seconds() -> float:
    """Returns the CPU time of all processes since the machine has started. See proc_stat(5)."""
    user, nice, system, _idle, _iowait, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


def measure(ferret: Path, folder: Path, command: list[str]) -> Cost:
    with tempfile.TemporaryDirectory() as out:
        line = [str(ferret.resolve()), command[0], "--jobs", "1", "--out", out, *command[1:]]
        before = busy_seconds()
        result = subprocess.run(line, cwd=folder, stdout=subprocess.PIPE, text=True, check=False)
        seconds = busy_seconds() - before
        if result.returncode not in COMPLETE:
            sys.exit(f"{result.stdout}{ferret} exited with {result.returncode}")
        runs = len(json.loads(Path(out, "sweep.json").read_text())["runs"])
    print(f"{ferret}: {runs} runs in {seconds:.1f} s of CPU time, exit code {result.returncode}", flush=True)
    return Cost(seconds, runs)


def compare(label: str, old: list[float], new: list[float]) -> None:
    before = statistics.median(old)
    after = statistics.median(new)
    print(f"{label}: old {before:.3f} s, new {after:.3f} s, ratio {after / before:.3f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--turns", type=int, default=3, help="how often each build runs; the median counts")
    parser.add_argument("old", type=Path, help="the executable to compare with")
    parser.add_argument("new", type=Path, help="the executable to measure")
    parser.add_argument("folder", type=Path, help="the folder in which the command runs")
    parser.add_argument("command", nargs="+", help="`run` or `explore`, with its arguments")
    arguments = parser.parse_args()
    if arguments.turns < 1:
        parser.error("--turns must be at least 1")
    old = []
    new = []
    for _ in range(arguments.turns):
        old.append(measure(arguments.old, arguments.folder, arguments.command))
        new.append(measure(arguments.new, arguments.folder, arguments.command))
    compare("total", [cost.seconds for cost in old], [cost.seconds for cost in new])
    compare("mean run", [cost.seconds / cost.runs for cost in old], [cost.seconds / cost.runs for cost in new])


if __name__ == "__main__":
    main()
