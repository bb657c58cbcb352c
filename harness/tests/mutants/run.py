#!/usr/bin/env python3
"""Measures which share of random mutants of Ra and of quorum queues Ferret detects.

Usage: RABBITMQ_HOME=… FERRET=… run.py GATE WORK [STAGE ...]

GATE is the output folder of `ferret gate builtin:rabbitmq` for that installation, which needs Erlang 27 or later.
WORK keeps the results, so the script continues where it was stopped. The stages are:

  sample  Repeats the gate's runs without their faults. Draws the mutants from the blocks that did not run.
  survey  Runs the gate's scenarios with all mutants switched off. The logs show where each would change a decision.
  explore Does the same for the failure points.
  gate    Gives each mutant some of the gate's runs in which it fires.
  points  Gives each survivor the same CPU time in points.
  report  Prints each mutant as not reached, fired or caught.

Several copies of the script can share the stages `gate` and `points`.
"""

import argparse
import json
import math
import os
import random
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
SCENARIOS = HERE.parents[2] / "scenarios/rabbitmq"
MUTANTS = 100
RUNS_MAX = 5
# So many seeds of the swarm have each kind of queue and client.
CALM_SWARM_SEEDS = 12


@dataclass
class Run:
    """A passing run of a survey, which can be repeated with a mutant."""

    folder: Path
    scenario: Path
    seed: int
    seconds: float
    firings: set[int]


class Installation:
    """A copy of RabbitMQ whose files are links, except for the changed modules."""

    def __init__(self, folder):
        self.original = Path(os.environ["RABBITMQ_HOME"])
        self.home = folder / "rabbitmq"
        self.plugins = self.home / "plugins"

    def create(self, source):
        shutil.rmtree(self.home.parent, ignore_errors=True)
        shutil.copytree(source / "plugins", self.plugins, copy_function=os.symlink)
        # The scripts find their installation by resolving links.
        shutil.copytree(self.original / "sbin", self.home / "sbin")
        (self.home / "escript").symlink_to(self.original / "escript")
        (self.home.parent / "erlang").symlink_to(self.original.parent / "erlang")

    def mutate(self, *arguments):
        command = [self.original.parent / "erlang/bin/escript", HERE / "mutate.escript", *map(str, arguments)]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout

    def switch(self, mutant):
        for old in self.plugins.glob("*/ebin/ferret_mutant.beam"):
            old.unlink()
        self.mutate("switch", self.plugins, mutant)

    def ferret(self, out, *arguments):
        shutil.rmtree(out, ignore_errors=True)
        command = [os.environ["FERRET"], *map(str, arguments), "--jobs", "1", "--out", out]
        with out.with_suffix(".log").open("w") as log:
            environment = os.environ | {"RABBITMQ_HOME": str(self.home)}
            subprocess.run(command, check=False, env=environment, stdout=log, stderr=log)


def records(folder):
    return [(path.parent, json.loads(path.read_text())) for path in sorted(folder.glob("*/seed-*/run.json"))]


def logged(folder, kind):
    """Returns the blocks or mutants that the nodes of a run have logged."""
    numbers = set()
    # A passing point keeps its logs only in its report.
    for log in list(folder.glob("nodes/*.log")) or [folder / "report.html"]:
        numbers.update(map(int, re.findall(rf"ferret-{kind} (\d+)", log.read_text(errors="replace"))))
    return numbers


def scenario_of(folder, record):
    if (folder / "drawn.toml").exists():
        return folder / "drawn.toml"
    return SCENARIOS / "gate" / f"{record['scenario']['name'].removeprefix('gate-')}.toml"


def sample(gate, work):
    calm = work / "calm-scenarios"
    calm.mkdir(exist_ok=True)
    for folder, record in records(gate):
        name = record["scenario"]["name"]
        if "explore" in folder.parent.name or record["seed"] > (CALM_SWARM_SEEDS if name == "gate-swarm" else 1):
            continue
        name = f"{name}-{record['seed']}"
        base = json.dumps(os.path.relpath(scenario_of(folder, record), calm))
        text = f'extends = {base}\nname = "{name}"\ntimeline.steps = []\nexpect.effective-faults = 0\n'
        (calm / f"{name}.toml").write_text(text)

    copy = Installation(work / "blocks")
    copy.create(copy.original)
    possible = [json.loads(line) for line in copy.mutate("blocks", copy.original / "plugins", copy.plugins).splitlines()]
    copy.switch(0)
    copy.ferret(work / "calm", "run", calm, "--seed", 1, "--keep", "all")

    usual = {block for folder, _ in records(work / "calm") for block in logged(folder, "block")}
    if not usual:
        sys.exit(f"no block has run; see {work / 'calm.log'}")
    rare = [mutant for mutant in possible if mutant["block"] not in usual]
    drawn = sorted(random.Random(1).sample(rare, MUTANTS), key=lambda mutant: mutant["number"])

    copy = Installation(work / "mutated")
    copy.create(copy.original)
    copy.mutate("mutants", copy.original / "plugins", copy.plugins, *(mutant["number"] for mutant in drawn))
    copy.switch(0)
    (work / "sample.json").write_text(json.dumps({"possible": len(possible), "rare": len(rare), "drawn": drawn}))


def survey(_, work):
    Installation(work / "mutated").ferret(work / "survey", "run", SCENARIOS / "gate", "--keep", "all")


def explore(_, work):
    Installation(work / "mutated").ferret(work / "explore", "explore", SCENARIOS / "points.toml")


def passing_runs(folder):
    return [
        Run(run, scenario_of(run, record), record["seed"], record["wall_seconds"], logged(run, "mutant"))
        for run, record in records(folder)
        if record["verdict"] == "pass"
    ]


def firing_runs(runs, mutant):
    """Returns the runs in which the mutant fires, in a random order."""
    firing = [run for run in runs if mutant in run.firings]
    random.Random(mutant).shuffle(firing)
    return firing


def attempt(work, stage, mutant, runs):
    """Repeats `runs` with the mutant until one fails. Does nothing if another script has taken the mutant."""
    folder = work / stage / str(mutant)
    try:
        folder.mkdir(parents=True)
    except FileExistsError:
        return

    tried = []
    if runs:
        copy = Installation(folder / "copy")
        copy.create(work / "mutated/rabbitmq")
        copy.switch(mutant)
        # One command boots the cluster only once for all runs.
        for index, run in enumerate(runs):
            base = json.dumps(os.path.relpath(run.scenario, folder))
            text = f'extends = {base}\nname = "run-{index:02}"\nrun.seeds = {{ from = {run.seed}, count = 1 }}\n'
            (folder / f"run-{index:02}.toml").write_text(text)
        copy.ferret(folder / "out", "run", *sorted(folder.glob("*.toml")), "--fail-fast", "--keep", "all")
        shutil.rmtree(folder / "copy")

        for run, record in records(folder / "out"):
            result = {key: record[key] for key in ("verdict", "reasons", "wall_seconds")}
            control = runs[int(record["scenario"]["name"].removeprefix("run-"))].folder
            tried.append(result | {"fired": mutant in logged(run, "mutant"), "control": str(control)})
        if not tried:
            sys.exit(f"mutant {mutant} has no run; see {folder / 'out.log'}")
    (folder / "result.json").write_text(json.dumps(tried))


def drawn(work):
    return json.loads((work / "sample.json").read_text())["drawn"]


def attempts(work, stage, mutant):
    path = work / stage / str(mutant) / "result.json"
    return json.loads(path.read_text()) if path.exists() else None


def outcome(tried):
    fired = [run for run in tried if run["fired"]]
    # An undecided run does not count. A mutant can, for example, keep a point's step from occurring.
    if any(run["verdict"] == "violated" for run in fired):
        return "caught"
    return "fired" if fired else "not reached"


def gate(_, work):
    runs = passing_runs(work / "survey")
    for mutant in drawn(work):
        attempt(work, "gate", mutant["number"], firing_runs(runs, mutant["number"])[:RUNS_MAX])


def cpu_seconds(log):
    return sum(map(float, re.findall(r"([\d.]+) s of CPU time", log.read_text())))


def points(_, work):
    run_count = sum(len(attempts(work, "gate", mutant["number"]) or []) for mutant in drawn(work))
    budget = RUNS_MAX * sum(map(cpu_seconds, work.glob("gate/*/out.log"))) / run_count
    print(f"each survivor gets {budget:.0f} CPU seconds of points")

    # A run records only its wall time.
    wall_seconds = sum(record["wall_seconds"] for _, record in records(work / "explore"))
    budget *= wall_seconds / cpu_seconds(work / "explore.log")

    runs = passing_runs(work / "explore")
    for mutant in drawn(work):
        tried = attempts(work, "gate", mutant["number"])
        if tried is None or outcome(tried) == "caught":
            continue
        chosen = []
        for run in firing_runs(runs, mutant["number"]):
            if sum(it.seconds for it in chosen) + run.seconds > budget:
                break
            chosen.append(run)
        # In the order of their times, the points continue from each other's snapshots.
        attempt(work, "points", mutant["number"], sorted(chosen, key=lambda run: run.folder))


def share(count, total):
    """Returns a share with Wilson's interval of 95 %."""
    z = 1.96
    middle = (count + z * z / 2) / (total + z * z)
    half = z * math.sqrt(count * (total - count) / total + z * z / 4) / (total + z * z)
    return f"{count} of {total} ({100 * (middle - half):.0f} to {100 * (middle + half):.0f} %)"


def report(_, work):
    by_gate, by_both = [], []
    for mutant in drawn(work):
        in_gate, in_points = (attempts(work, stage, mutant["number"]) or [] for stage in ("gate", "points"))
        by_gate.append(outcome(in_gate))
        by_both.append(outcome(in_gate + in_points))
        place = f"{mutant['function']}, line {mutant['line']}"
        print(f"{mutant['number']:>5} {by_gate[-1]:<12}{by_both[-1]:<12}{place}: {mutant['change']}")

    for name, outcomes in (("the gate's runs", by_gate), ("with the points", by_both)):
        caught, reached = outcomes.count("caught"), len(outcomes) - outcomes.count("not reached")
        print(f"{name}: reached {share(reached, len(outcomes))}, caught {share(caught, len(outcomes))}", end="")
        print(f", caught of the reached {share(caught, reached)}" if reached else "")


def main():
    stages = {stage.__name__: stage for stage in (sample, survey, explore, gate, points, report)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("gate", type=Path, metavar="GATE")
    parser.add_argument("work", type=Path, metavar="WORK")
    parser.add_argument("stages", nargs="*", metavar="STAGE")
    options = parser.parse_args()
    for name in set(options.stages) - set(stages):
        parser.error(f"unknown stage {name}")

    work = options.work.resolve()
    work.mkdir(exist_ok=True)
    finished = {"sample": "sample.json", "survey": "survey/sweep.json", "explore": "explore/exploration.json"}
    for name in options.stages or stages:
        if name not in finished or not (work / finished[name]).exists():
            stages[name](options.gate.resolve(), work)


if __name__ == "__main__":
    main()
