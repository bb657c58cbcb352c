"""Reads each library's subject.ini, and the results that evaluate.py has stored for it."""

import configparser
import json
import re
from dataclasses import asdict, dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
DECISIONS = {"bug": "bug", "dependency": "bug of a dependency", "documented": "documented", "limit": "limit"}


class Refused(Exception):
    """The evaluation cannot continue. The text says why."""


@dataclass
class Run:
    """One run of Ferret. `point` describes its faults, and `failure` its violations."""

    verdict: str
    fault: str
    point: str
    failure: str
    headline: str
    folder: str

    @property
    def is_failed(self) -> bool:
        return self.verdict in ("violated", "threshold", "undecided")


@dataclass
class Result:
    """The runs of one command of Ferret."""

    runs: list[Run]
    broker: str
    skipped: int
    cpu_seconds: float

    def save(self, file: Path) -> None:
        file.write_text(json.dumps(asdict(self), indent=1))


@dataclass
class Kind:
    """One kind of failure, and the decision about it. The fields are the keys of its section in subject.ini."""

    key: str
    decision: str
    title: str
    cause: str
    source: str
    failure: str
    point: str = ""
    reports: str = ""
    known: str = ""
    arguable: str = ""
    forged: str = ""

    def covers(self, run: Run) -> bool:
        return bool(re.search(self.point, run.point) and re.search(self.failure, run.failure))

    def is_reproduced_by(self, run: Run) -> bool:
        return run.verdict in ("violated", "threshold") and bool(re.search(self.failure, run.failure))


@dataclass
class Subject:
    """A library and its example. The fields from `name` on are the keys of the section [subject]."""

    folder: Path
    work: Path
    kinds: list[Kind]
    name: str
    version: str
    language: str
    advice: str
    build: str = ""
    swarm: str = "0"

    @property
    def bugs(self) -> list[Kind]:
        return [kind for kind in self.kinds if kind.decision == "bug"]

    def result(self, name: str) -> Result | None:
        file = self.work / f"{name}.json"
        if not file.exists():
            return None
        fields = json.loads(file.read_text())
        return Result(**fields | {"runs": [Run(**run) for run in fields["runs"]]})

    def searches(self) -> list[Result]:
        return [result for result in (self.result("explore"), self.result("swarm")) if result]

    def failures(self, kind: Kind | None) -> list[Run]:
        """Returns the failed runs of the search that `kind` is the first to cover. With None, the uncovered ones."""
        failed = [run for result in self.searches() for run in result.runs if run.is_failed]
        return [run for run in failed if next((each for each in self.kinds if each.covers(run)), None) is kind]


def load(work: Path, names: list[str]) -> list[Subject]:
    """Loads the subjects in the named folders, or all of them if `names` is empty."""
    known = sorted(file.parent.name for file in HERE.glob("*/subject.ini"))
    for name in names:
        if name not in known:
            raise Refused(f"unknown library '{name}': choose from {', '.join(known)}")
    return [_read(HERE / name, work / name) for name in names or known]


def _read(folder: Path, work: Path) -> Subject:
    file = folder / "subject.ini"
    parser = configparser.ConfigParser(interpolation=None)
    try:
        parser.read(file)
        sections = {
            name: {key: value.replace("\n", " ") for key, value in parser[name].items()} for name in parser.sections()
        }
        about = sections.pop("subject")
        kinds = [Kind(name, **keys) for name, keys in sections.items()]
        subject = Subject(folder, work, kinds, **about)
    except (configparser.Error, KeyError, TypeError) as error:
        raise Refused(f"{file} is invalid: {error}. README.md lists its keys") from error
    for kind in kinds:
        if kind.decision not in DECISIONS:
            raise Refused(f"{file}: [{kind.key}] has the decision '{kind.decision}': use one of {list(DECISIONS)}")
    for bug in subject.bugs:
        if not bug.reports or not (folder / f"{bug.key}.toml").exists():
            raise Refused(f"{file}: the bug [{bug.key}] needs the key `reports` and the scenario {bug.key}.toml")
    return subject
