"""Tests Ferret's verdicts against what generated applications really did.

Each seed combines a publisher, workers and faults, and runs them with `ferret run`. `oracle.py` defines which verdicts
are right. Run this with a Python that has pika. It exits with 1 if a case is wrong, or if the seeds include the quick
part and a sloppy behaviour never did any harm.
"""

import argparse
import collections
import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path

sys.dont_write_bytecode = True

import behaviours
import cases
import oracle
from oracle import Outcome

TIMEOUT_SECONDS = 600


@dataclass(frozen=True)
class Result:
    case: cases.Case
    truth: oracle.Truth
    verdict: oracle.Verdict
    outcome: Outcome
    folder: Path


def main():
    options = parse_options()
    root = Path(tempfile.mkdtemp(prefix="ferret-truth-"))
    results = []
    pool = ThreadPoolExecutor(options.jobs)
    try:
        for result in pool.map(lambda seed: run_case(options.ferret, cases.generate(seed), root), options.seeds):
            results.append(result)
            if result.outcome.is_wrong or options.keep:
                print_details(result, options.ferret)
                continue
            if options.verbose:
                print(headline(result), flush=True)
            shutil.rmtree(result.folder)
    finally:
        pool.shutdown(cancel_futures=True)
    if not any(root.iterdir()):
        root.rmdir()

    print_summary(results)
    has_every_behaviour = all(seed in options.seeds for seed in cases.QUICK_SEEDS)
    untested = untested_behaviours(results) if has_every_behaviour else []
    for name in untested:
        print(f"VACUOUS: no case tested {name}")
    wrong = sum(result.outcome.is_wrong for result in results)
    times = os.times()
    print(f"{len(results)} cases, {wrong} wrong, {times.children_user + times.children_system:.0f} s of CPU time")
    return 1 if wrong or untested else 0


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ferret", required=True, type=executable, metavar="PATH", help="the program to test")
    selection = parser.add_mutually_exclusive_group()
    selection.add_argument("--seeds", type=seed_range, default="1..500", metavar="A..B", help="default: 1..500")
    selection.add_argument("--quick", action="store_true", help="the first seeds, which have every behaviour once")
    parser.add_argument("--jobs", type=positive, default=1, metavar="N", help="cases to run side by side")
    parser.add_argument("--keep", action="store_true", help="also print and keep the cases that are right")
    parser.add_argument("--verbose", action="store_true", help="print one line for each case that is right")
    options = parser.parse_args()
    if not find_spec("pika"):
        parser.error(f"the programs need pika: run `{sys.executable} -m pip install pika`")
    if options.quick:
        options.seeds = cases.QUICK_SEEDS
    return options


def executable(text):
    path = shutil.which(text)
    if not path:
        raise argparse.ArgumentTypeError(f"{text} is not an executable file")
    return os.path.abspath(path)


def positive(text):
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"expected a number from 1, found {text!r}")
    return int(text)


def seed_range(text):
    first, dots, last = text.partition("..")
    seeds = range(positive(first), positive(last if dots else first) + 1)
    if not seeds:
        raise argparse.ArgumentTypeError(f"{text} is empty: put the lower seed first")
    return seeds


def run_case(ferret, case, root):
    folder = root / f"seed-{case.seed}"
    folder.mkdir()
    records = folder / "records.txt"
    records.touch()
    (folder / "scenario.toml").write_text(cases.scenario(case, records))
    verdict = run_ferret(ferret, case.seed, folder)
    truth = oracle.find_truth(case, oracle.parse_first_run(records.read_text()))
    return Result(case, truth, verdict, oracle.judge(case, truth, verdict), folder)


def run_ferret(ferret, seed, folder):
    command = [ferret, "run", "scenario.toml", "--seed", str(seed), "--jobs", "1", "--out", "out"]
    command += ["--keep", "minimal", "--message-format", "json"]
    output = folder / "stdout.json"
    with output.open("w") as stdout, (folder / "stderr.txt").open("w") as stderr:
        try:
            ended = subprocess.run(
                command, cwd=folder, stdout=stdout, stderr=stderr, timeout=TIMEOUT_SECONDS, check=False
            )
        except subprocess.TimeoutExpired:
            return oracle.Verdict(exit_code=None)
    objects = [json.loads(line) for line in output.read_text().splitlines() if line.startswith("{")]
    run = next((found for found in objects if "invariants" in found), None)
    if not run:
        return oracle.Verdict(exit_code=ended.returncode or None)
    stored = json.loads((folder / "out" / run["scenario"] / f"seed-{seed}" / "run.json").read_text())
    return oracle.Verdict(
        exit_code=ended.returncode,
        violated=tuple(name for name, verdict in run["invariants"].items() if verdict == "violated"),
        warnings=tuple(run.get("warnings", {})),
        fault_missed=not all(fault["bit"] for fault in stored["faults"]),
    )


def headline(result):
    names = " + ".join(behaviour.name for behaviour in result.case.behaviours)
    verdict = result.verdict
    parts = ["no result" if verdict.exit_code is None else f"exit {verdict.exit_code}"]
    lists = {
        "violated": verdict.violated,
        "warnings": verdict.warnings,
        "harmed": result.truth.harmed if result.case.mistake else [],
        "unfinished": [] if result.case.mistake else result.truth.unsettled,
    }
    parts += [f"{label}: {' '.join(items)}" for label, items in lists.items() if items]
    return f"seed {result.case.seed}: {result.outcome.value}: {names} ({'; '.join(parts)})"


def print_details(result, ferret):
    repeat = [sys.executable, sys.argv[0], "--ferret", ferret, "--seeds", str(result.case.seed), "--keep"]
    print(headline(result))
    print(f"  faults:   {cases.toml(result.case.steps)}")
    print(f"  settings: {json.dumps(result.case.settings)}")
    print(f"  folder:   {result.folder}")
    print(f"  repeat:   {shlex.join(repeat)}", flush=True)


def results_of(behaviour, results):
    """Returns the cases that test a behaviour. A careful partner of a sloppy program is not being tested."""
    return [
        result
        for result in results
        if result.case.mistake is behaviour or (not result.case.mistake and behaviour in result.case.behaviours)
    ]


def untested_behaviours(results):
    """Returns the sloppy behaviours that never did harm, and the careful ones that were never judged."""
    untested = []
    for behaviour in behaviours.ALL:
        judged = [result for result in results_of(behaviour, results) if result.outcome is not Outcome.NO_EFFECT]
        if not any(result.truth.harmed or not result.case.mistake for result in judged):
            untested.append(behaviour.name)
    return untested


def counts(results):
    counted = collections.Counter(result.outcome for result in results)
    return ", ".join(f"{outcome.value}: {counted[outcome]}" for outcome in Outcome if counted[outcome])


def print_summary(results):
    for outcome in (Outcome.PASSED_WITH_WARNING, Outcome.NO_EFFECT):
        lines = [headline(result) for result in results if result.outcome is outcome]
        if lines:
            print("", *lines, sep="\n")
    print(f"\n{'behaviour':<26} cases  outcomes")
    for behaviour in behaviours.ALL:
        if own := results_of(behaviour, results):
            print(f"{behaviour.name:<26} {len(own):>5}  {counts(own)}")
    print(f"\ncareful: {counts(result for result in results if not result.case.mistake) or 'none'}")
    print(f"sloppy:  {counts(result for result in results if result.case.mistake) or 'none'}")


if __name__ == "__main__":
    sys.exit(main())
