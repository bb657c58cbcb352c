"""Turns a seed into a case, and a case into a scenario.

Seeds come in rounds. The first half of a round has each sloppy behaviour once, with a careful partner. The second
half has only careful programs. The quick part is the start of the first round, which has every behaviour.
"""

import json
import random
import sys
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path

import faults
from behaviours import (
    CAREFUL_PUBLISHERS,
    CAREFUL_WORKERS,
    COMPANIONS,
    DEFAULT_SETTINGS,
    QUICK_WORKERS,
    SLOPPY,
    Behaviour,
)

QUICK_SEEDS = range(1, len(SLOPPY) + len(CAREFUL_WORKERS) + 1)
APPLICATION = Path(__file__).resolve().parent / "app"
BYSTANDERS = {
    "sleeps": ["sleep", "1000000"],
    "ticks": ["sh", "-c", "while sleep 5; do echo tick; done"],
    "exits": ["true"],
}


@dataclass(frozen=True)
class Case:
    seed: int
    behaviours: list[Behaviour]
    # The one sloppy behaviour among `behaviours`, if there is one.
    mistake: Behaviour | None
    settings: dict
    steps: list[dict]


class FirstChoice:
    """A source of choices that always takes the first option."""

    def choice(self, options):
        return options[0]


def generate(seed):
    seeded = random.Random(seed)
    is_quick = seed in QUICK_SEEDS
    draw = FirstChoice() if is_quick else seeded
    position = (seed - 1) % (2 * len(SLOPPY))
    mistake = SLOPPY[position] if position < len(SLOPPY) else None
    if mistake:
        behaviours = with_partner(draw, mistake)
    elif is_quick:
        behaviours = nth_careful(position - len(SLOPPY))
    else:
        behaviours = any_careful(draw)
    settings = draw_settings(draw, behaviours)
    needed_faults = [behaviour.fault for behaviour in behaviours if behaviour.fault]
    if needed_faults:
        steps = [fault(draw, settings) for fault in needed_faults]
    elif mistake:
        steps = draw_steps(seeded, settings, count=draw.choice([0, 1]))
    else:
        steps = draw_steps(seeded, settings, count=draw.choice([1, 1, 1, 0, 2]))
    return Case(seed, behaviours, mistake, settings, steps)


def with_partner(draw, mistake):
    """Returns the behaviours of a sloppy case. The mistake comes last, so that its settings apply."""
    if mistake.publisher:
        partner = draw.choice(QUICK_WORKERS)
    elif mistake.settings.get("pace"):
        partner = CAREFUL_PUBLISHERS[0]  # Some of the others do not keep the pace.
    else:
        partner = draw.choice(CAREFUL_PUBLISHERS)
    # Background traffic must not hide a stuck job.
    companions = draw.choice([[], [], [], [], COMPANIONS[:1], COMPANIONS[2:3]])
    return [partner, *([] if mistake.fault else companions), mistake]


def nth_careful(index):
    publisher = CAREFUL_PUBLISHERS[index % len(CAREFUL_PUBLISHERS)]
    return [publisher, CAREFUL_WORKERS[index], *COMPANIONS[index : index + 1]]


def any_careful(draw):
    worker = draw.choice(CAREFUL_WORKERS)
    companion = draw.choice(COMPANIONS + [None] * len(COMPANIONS))
    # Background traffic is a thread of the worker.
    can_run = companion and (worker.worker or "background" not in companion.settings)
    return [draw.choice(CAREFUL_PUBLISHERS), worker, *([companion] if can_run else [])]


def draw_settings(draw, behaviours):
    options = DEFAULT_SETTINGS | {"publisher": None, "worker": None}
    for behaviour in behaviours:
        options |= behaviour.settings
        options["publisher"] = behaviour.publisher or options["publisher"]
        options["worker"] = behaviour.worker or options["worker"]
    return {name: draw.choice(value) if isinstance(value, list) else value for name, value in options.items()}


def draw_steps(draw, settings, count):
    kinds = [faults.any_publisher_fault, faults.any_cluster_fault]
    receives_jobs = settings["worker"] not in (None, "WrongQueue")
    if receives_jobs:
        kinds.append(faults.any_worker_fault)
    return [fault(draw, settings) for fault in draw.sample(kinds, count)]


def scenario(case, records):
    """Returns the scenario's text. It has no checks, and sets none of `liveness`, `quiet` and `[expect]`."""
    settings = case.settings
    cluster = {"nodes": 3}
    if settings["consumer_timeout"]:
        cluster["consumer-timeout"] = f"{settings['consumer_timeout']}s"
    application = {
        "folder": str(APPLICATION),
        # Ferret runs a failing seed twice. This line separates the records of the two runs.
        "setup": ["sh", "-c", 'echo run >> "$TRUTH_RECORDS"'],
        "env": {
            "TRUTH_CASE": json.dumps(settings),
            "TRUTH_RECORDS": str(records),
            "PYTHONPATH": str(Path(find_spec("pika").origin).parent.parent),
        },
    }
    top = {
        "version": 1,
        "name": f"truth-{case.seed}",
        "run": {"duration": f"{duration_seconds(case)}s"},
        "cluster": cluster,
        "application": application,
        "processes": processes(settings),
        "timeline": {"steps": case.steps},
    }
    return "".join(f"{key} = {toml(value)}\n" for key, value in top.items())


def duration_seconds(case):
    """Returns a load phase that is long enough for the publisher and for the longest fault."""
    lengths = [step.get("for", "0s") for step in case.steps]
    longest_fault = max((1 if text.endswith("ms") else int(text[:-1]) for text in lengths), default=0)
    publishing = case.settings["jobs"] * (case.settings["pace"] + case.settings["idle"] / 2)
    return round(4 + case.settings["worker_delay"] + publishing + longest_fault)


def processes(settings):
    python = [sys.executable, "-B", "-S"]
    publisher = [*python, "publisher.py", settings["publisher"]]
    found = [{"name": "publisher", "command": publisher, "restart": "on-failure"}]
    if settings["worker"]:
        worker = {"name": "worker", "command": [*python, "worker.py", settings["worker"]]}
        found.append(worker | {"count": settings["workers"], "restart": settings["restart"]})
    if settings["bystander"]:
        found.append({"name": "bystander", "command": BYSTANDERS[settings["bystander"]]})
    return found


def toml(value):
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{key} = {toml(inner)}" for key, inner in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(toml, value)) + "]"
    return json.dumps(value, ensure_ascii=False)
