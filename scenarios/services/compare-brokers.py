#!/usr/bin/env python3
"""Runs application scenarios on Warren and on RabbitMQ, and prints a Markdown table of the results.

Every argument that is not listed here goes to `ferret run`. Name several scenarios in one call, because those with the
same [cluster] share RabbitMQ's boot. FERRET names the executable (default: `ferret`).

The exit code is 0 if the brokers agree on every verdict and every violation, 1 if they do not, and 2 if Ferret could
not run the scenarios. Warnings are shown, but may differ.
"""

import argparse
import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

# Ferret's exit codes after which every run has a result: pass, threshold, violated, undecided, vacuous.
EXIT_CODES_WITH_RESULTS = (0, 99, 100, 102, 104)
# Ferret resolves these in each scenario's folder. `libraries/evaluate.py install` puts the programs there.
EXAMPLE_PATHS = ("bin", "../venv/bin")


class FerretFailed(Exception):
    """Ferret did not give a result for every run. The text says why."""


@dataclass(frozen=True, order=True)
class Trial:
    scenario: str
    seed: int


@dataclass(frozen=True)
class Result:
    verdict: str
    violated: frozenset[str]
    warnings: frozenset[str]

    def __str__(self) -> str:
        text = self.verdict
        if self.violated:
            text += f": {names(self.violated)}"
        if self.warnings:
            text += f" (warns {names(self.warnings)})"
        return text


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter, allow_abbrev=False
    )
    parser.add_argument("--out", type=Path, default=Path("target/compare-brokers"), help="the folder for all runs")
    options, arguments = parser.parse_known_args()
    options.out.mkdir(parents=True, exist_ok=True)
    on_warren = run("warren", arguments, options.out)
    on_rabbitmq = run("rabbitmq", arguments, options.out)
    if on_warren.keys() != on_rabbitmq.keys():
        raise FerretFailed(f"only one broker ran {sorted(on_warren.keys() ^ on_rabbitmq.keys())}")

    print("| scenario | seed | Warren | RabbitMQ | difference |")
    print("|---|---|---|---|---|")
    disagreements = 0
    for trial, warren in sorted(on_warren.items()):
        rabbitmq = on_rabbitmq[trial]
        differs_in = difference(warren, rabbitmq)
        disagreements += differs_in in ("verdict", "violations")
        print(f"| {trial.scenario} | {trial.seed} | {warren} | {rabbitmq if differs_in else 'same'} | {differs_in} |")
    print(f"\nThe verdicts and violations agree in {len(on_warren) - disagreements} of {len(on_warren)} runs.")
    return 1 if disagreements else 0


def run(broker: str, arguments: list[str], out: Path) -> dict[Trial, Result]:
    """Runs Ferret once. Its results go to the folder `broker` in `out`."""
    program = os.environ.get("FERRET", "ferret")
    command = [program, "run", "--broker", broker, "--message-format", "json", "--out", str(out / broker), *arguments]
    path = os.pathsep.join([*EXAMPLE_PATHS, os.environ["PATH"]])
    try:
        process = subprocess.run(command, env=os.environ | {"PATH": path}, stdout=subprocess.PIPE, check=False)
    except OSError as error:
        raise FerretFailed(f"cannot start {program}: {error.strerror}. Put it in PATH, or set FERRET") from error
    output = out / f"{broker}.jsonl"
    output.write_bytes(process.stdout)
    if process.returncode not in EXIT_CODES_WITH_RESULTS:
        raise FerretFailed(f"`{' '.join(command)}` exited with {process.returncode}: see {output}")

    results = {}
    for line in process.stdout.splitlines():
        record = json.loads(line)
        if "seed" not in record:
            raise FerretFailed(f"a scenario cannot run on {broker}: see {output}")
        trial = Trial(record["scenario"], record["seed"])
        if trial in results:
            raise FerretFailed(f"two scenarios have the name '{trial.scenario}': compare them separately")
        violated = frozenset(name for name, verdict in record["invariants"].items() if verdict == "violated")
        results[trial] = Result(record["verdict"], violated, frozenset(record.get("warnings", ())))
    return results


def difference(warren: Result, rabbitmq: Result) -> str:
    """Names the most serious part in which the results differ, or returns an empty string."""
    if warren.verdict != rabbitmq.verdict:
        return "verdict"
    if warren.violated != rabbitmq.violated:
        return "violations"
    return "warnings" if warren.warnings != rabbitmq.warnings else ""


def names(results: frozenset[str]) -> str:
    return ", ".join(f"`{name}`" for name in sorted(results))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except FerretFailed as failure:
        print(failure, file=sys.stderr)
        sys.exit(2)
