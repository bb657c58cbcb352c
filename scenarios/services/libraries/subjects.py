"""Reads each library's subject.ini, and the results that evaluate.py has stored for it."""

import configparser
import json
import re
from collections import Counter
from dataclasses import asdict, dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
DECISIONS = {"bug": "bug", "dependency": "bug of a dependency", "documented": "documented", "limit": "limit"}
UNDECIDED = "(not decided)"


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
class Search:
    """The totals of a search. `failures` counts the failed runs by the key of their kind, and then by their fault."""

    points: int
    skipped: int
    seeds: int
    cpu_seconds: int
    failures: dict[str, dict[str, int]]


@dataclass
class Reproduction:
    """The result of a bug's scenario. `outcome` is the headline if it shows the bug, and otherwise the verdict."""

    is_reproduced: bool
    outcome: str
    broker: str


@dataclass
class Summary:
    """The results on the page. They are committed as results.json, so that one library can be evaluated alone."""

    search: Search | None
    reproductions: dict[str, Reproduction]

    @staticmethod
    def read(file: Path) -> "Summary":
        if not file.exists():
            return Summary(None, {})

        fields = json.loads(file.read_text())
        search = Search(**fields["search"]) if fields["search"] else None
        return Summary(search, {name: Reproduction(**each) for name, each in fields["reproductions"].items()})

    def save(self, file: Path) -> None:
        file.write_text(json.dumps(asdict(self), indent=2) + "\n")

    def faults(self, key: str) -> dict[str, int]:
        """Counts the failed runs of one kind by their fault."""
        return self.search.failures.get(key, {}) if self.search else {}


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

    def reproduction(self, result: Result) -> Reproduction:
        run = result.runs[0]
        if run.verdict not in ("violated", "threshold") or not re.search(self.failure, run.failure):
            return Reproduction(is_reproduced=False, outcome=run.verdict, broker=result.broker)

        # The details are left out, because they can quote output with this machine's paths.
        headline = re.split(r"(?<=\)):|\. |\n", run.headline)[0]
        return Reproduction(is_reproduced=True, outcome=headline, broker=result.broker)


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

    def summary(self) -> Summary:
        """Returns the committed results, updated with those in the work folder."""
        summary = Summary.read(self.folder / "results.json")
        if self.searches():
            summary.search = self._search_totals()

        for bug in self.bugs:
            for name in (f"{bug.key}.virtual", f"{bug.key}.rabbitmq"):
                if result := self.result(name):
                    summary.reproductions[name] = bug.reproduction(result)
        return summary

    def _search_totals(self) -> Search:
        failures = {}
        for kind in [*self.kinds, None]:
            if counts := Counter(run.fault for run in self.failures(kind)):
                failures[kind.key if kind else UNDECIDED] = dict(counts.most_common())

        searches = self.searches()
        runs = [run for result in searches for run in result.runs]
        seeds = sum(run.fault == "swarm" for run in runs)
        return Search(
            points=len(runs) - seeds,
            skipped=sum(result.skipped for result in searches),
            seeds=seeds,
            cpu_seconds=round(sum(result.cpu_seconds for result in searches)),
            failures=failures,
        )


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
