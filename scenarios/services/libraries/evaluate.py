#!/usr/bin/env python3
"""Searches client libraries for bugs, reproduces each bug, and writes a page of results. See README.md."""

import argparse
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

sys.dont_write_bytecode = True  # Every file in scenarios/ is embedded in Ferret.

import page
from subjects import HERE, Refused, Result, Run, Subject, load

ROOT = HERE.parents[2]
PYTHON_BUILD = "python3 -m venv ../venv && ../venv/bin/pip install -q --disable-pip-version-check -r requirements.txt"
# Ferret's exit codes after which there are results: pass, budget spent, threshold, violated, undecided, not covered.
EXIT_CODES_WITH_RESULTS = (0, 5, 99, 100, 102, 104)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("step", choices=["install", "search", "reproduce", "page", "all"])
    parser.add_argument("names", nargs="*", metavar="NAME", help="a library's folder, or FOLDER/BUG for `reproduce`")
    parser.add_argument("--jobs", default="1", help="the number of parallel runs in a search")
    arguments = parser.parse_args()
    work = Path(os.environ.get("WORK", ROOT / "target/libraries")).resolve()
    if work.is_relative_to(ROOT / "scenarios"):
        raise Refused("WORK is inside scenarios/, which is embedded in Ferret: choose another folder")

    problems = []
    names = arguments.names or [subject.folder.name for subject in load(work, [])]
    for name in names:
        folder, _, bug = name.partition("/")
        [subject] = load(work, [folder])
        if arguments.step != "page":
            install(subject)
        if arguments.step in ("search", "all"):
            search(subject, arguments.jobs)
        if arguments.step in ("reproduce", "all"):
            reproduce(subject, bug)
        if arguments.step in ("search", "page", "all"):
            problems += search_problems(subject)
        if arguments.step in ("reproduce", "page", "all"):
            problems += reproduction_problems(subject)
    if arguments.step in ("page", "all"):
        write_page(load(work, []), work)
    for problem in problems:
        print(problem, file=sys.stderr)
    return 1 if problems else 0


def write_page(subjects: list[Subject], work: Path) -> None:
    for subject in subjects:
        subject.summary().save(subject.folder / "results.json")
    work.mkdir(parents=True, exist_ok=True)
    (work / "results.md").write_text(page.render(subjects))


def install(subject: Subject) -> None:
    """Copies the example to the work folder, and builds it if its sources have changed."""
    app = subject.work / "app"
    shutil.copytree(subject.folder, app, dirs_exist_ok=True)
    for shared in [HERE / "check.sh", *HERE.glob("jobs.*")]:
        shutil.copy(shared, subject.work)
    for template in app.glob("*.in"):
        template.replace(template.with_suffix(""))

    build = subject.build or PYTHON_BUILD
    digest = hashlib.sha256(build.encode())
    for file in sorted(subject.folder.rglob("*")):
        if file.is_file() and file.suffix not in (".toml", ".ini", ".md") and file.name != "results.json":
            digest.update(file.read_bytes())
    stamp = subject.work / "built"
    if stamp.exists() and stamp.read_text() == digest.hexdigest():
        return
    if subprocess.run(build, shell=True, cwd=app, check=False).returncode != 0:
        raise Refused(f"{subject.name}: `{build}` failed in {app}")
    stamp.write_text(digest.hexdigest())


def search(subject: Subject, jobs: str) -> None:
    ferret(subject, "explore", ["explore", "scenario.toml", "--jobs", jobs])
    (subject.work / "swarm.json").unlink(missing_ok=True)
    if int(subject.swarm):
        seeds = f"1..{subject.swarm}"
        ferret(subject, "swarm", ["run", "scenario.toml", "--swarm", "--seeds", seeds, "--jobs", jobs])


def reproduce(subject: Subject, only: str) -> None:
    if only and only not in [bug.key for bug in subject.bugs]:
        raise Refused(f"{subject.name} has no bug '{only}': see {subject.folder / 'subject.ini'}")
    for bug in subject.bugs:
        if only in ("", bug.key):
            ferret(subject, f"{bug.key}.virtual", ["run", f"{bug.key}.toml"])
            ferret(subject, f"{bug.key}.rabbitmq", ["live", f"{bug.key}.toml", "--broker", "rabbitmq"])


def ferret(subject: Subject, name: str, arguments: list[str]) -> None:
    """Runs Ferret in the installed example, and stores the result under `name`."""
    program = shutil.which(os.environ.get("FERRET", "ferret"))
    if program is None:
        raise Refused("Ferret was not found: put it in PATH, or set FERRET")
    out = subject.work / "runs" / name
    out.parent.mkdir(exist_ok=True)
    log = out.with_name(f"{name}.txt")
    stored = subject.work / f"{name}.json"
    stored.unlink(missing_ok=True)
    path = os.pathsep.join([str(subject.work / "app/bin"), str(subject.work / "venv/bin"), os.environ["PATH"]])
    with log.open("w") as output:
        code = subprocess.run(
            [Path(program).resolve(), *arguments, "--out", out],
            cwd=subject.work / "app",
            env=os.environ | {"PATH": path},
            stdout=output,
            stderr=output,
            check=False,
        ).returncode
    if code not in EXIT_CODES_WITH_RESULTS:
        raise Refused(f"{subject.name}: `ferret {' '.join(arguments)}` exited with {code}: see {log}")
    result = read_result(out, log.read_text())
    result.save(stored)
    failed = sum(run.is_failed for run in result.runs)
    print(f"{subject.name}: {name}: {failed} of {len(result.runs)} runs failed; see {log}", flush=True)


def read_result(out: Path, log: str) -> Result:
    cpu = re.search(r"([\d.]+) s of CPU time", log)
    rabbitmq = re.search(r"RabbitMQ \d+(\.\d+)+", log, re.IGNORECASE)
    result = Result([], rabbitmq[0] if rabbitmq else "", skipped=0, cpu_seconds=float(cpu[1]) if cpu else 0)
    folders = [run["folder"] for run in json.loads((out / "sweep.json").read_text())["runs"]]
    if not (out / "exploration.json").exists():
        result.runs = [read_run(out / folder) for folder in folders]
        return result

    exploration = json.loads((out / "exploration.json").read_text())
    if not exploration["points"]:
        raise Refused(f"the run without faults did not pass: see {out}")
    result.skipped = exploration["skipped"]
    for point in exploration["points"]:
        run = read_run(out / point["folder"])
        run.fault = point["fault"]
        run.point = f"{point['event']}: {point['fault']}: {', '.join(point['steps'])}"
        result.runs.append(run)
    return result


def read_run(folder: Path) -> Run:
    record = json.loads((folder / "run.json").read_text())
    violations = [
        f"{invariant['name']}: {invariant.get('lost') or ''} {invariant['explanation']}"
        for invariant in record["invariants"]
        if invariant["verdict"] == "violated"
    ]
    return Run(
        verdict=record["verdict"],
        fault="swarm",
        point="; ".join(f"{fault['kind']}: {fault['description']}" for fault in record["faults"] if fault["bit"]),
        failure=" | ".join(violations + record["reasons"]),
        headline=next(iter(record["reasons"]), ""),
        folder=str(folder),
    )


def search_problems(subject: Subject) -> list[str]:
    summary = subject.summary()
    if summary.search is None:
        return [f"{subject.name} has not been searched"]

    undecided = summary.search.failures.keys() - {kind.key for kind in subject.kinds}
    if undecided and not subject.searches():
        return [f"{subject.name}: results.json has failures without a decision: search again"]
    return [
        f"{subject.name}: no decision covers {run.folder}\n  point: {run.point}\n  failure: {run.failure}"
        for run in subject.failures(None)
    ]


def reproduction_problems(subject: Subject) -> list[str]:
    problems = []
    for bug in subject.bugs:
        for name in (f"{bug.key}.virtual", f"{bug.key}.rabbitmq"):
            result = subject.summary().reproductions.get(name)
            if result is None:
                problems.append(f"{subject.name}: {name} has not been run")
            elif not result.is_reproduced:
                problems.append(f"{subject.name}: {name} does not show the bug ({result.outcome}): see {subject.work}")
    return problems


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Refused as refusal:
        print(refusal, file=sys.stderr)
        sys.exit(2)
