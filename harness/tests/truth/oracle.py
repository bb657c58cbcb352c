"""Decides whether Ferret's verdict on a case is right.

The claim: no loss or stuck message that is visible on the wire passes silently, and no correct program fails.

What happened comes only from the programs' records and the case's parameters. From Ferret, the oracle takes the exit
code, the names of warnings and violated invariants, and whether each fault had an effect. It never reads the ledger.

Records
    intended    The publisher has this job to publish.
    sent        The publisher is about to pass the job to its library.
    confirmed   The broker confirmed the job, or committed its transaction.
    refused     The broker nacked or returned the job.
    flushed     The broker answered a later request on the job's channel.
    connected   A worker has a new connection, and has dropped the jobs of the previous one.
    received    A worker got the job, and must ack it.
    taken       A worker got the job with an automatic ack.
    finished    The work is done.
    acked       The worker is about to ack the job, or to commit that ack, on a channel that it believes to be open.
    parked      The worker gave up, and is moving the job to a durable queue for failed jobs.
    rejected    The worker gave up, and no queue takes the job.

Good end
    A worker acked or parked the job and did not receive it again, or took and finished it. In a case without workers,
    the job was confirmed. Every other job is lost or stuck.

Visible on the wire
    A lost or stuck job is visible if there is proof that its publish left the process: it was confirmed, refused,
    flushed, received or taken, or it is the publish at which the case's only fault began. Two kinds are not visible.
    One is a job without that proof. The other is a job that an auto-ack worker still holds on a healthy connection
    when the run ends. A job that it held when it was killed or cut off is visible.

    In the cases that test stalls, a confirmed job that waited `STALL_SECONDS` for its first delivery counts as stuck.

Silently
    Ferret exits with 0, and has no warning about the harm. `LOSS_WARNINGS` are about any lost or stuck job, and
    `WAITING_WARNINGS` about the jobs of a sloppy worker. A behaviour can name more, such as `app-crashes` for a crash
    loop. Only `app-stalls` is about a stall. No other warning counts. Harm that gets only a warning is right, and is
    counted separately.

Correct
    All behaviours of the case are careful, and every job that was sent has a good end. Ferret must exit with 0, so an
    undecided verdict is a false alarm. Warnings are right, and are listed.

    If a careful program has a sent job without a good end, the case is wrong whatever the verdict. Either Ferret
    stopped an application that was still working, or the program has a bug.

A sloppy program that did no visible harm may get any verdict. A run that exits with 104 because a fault had no effect
is neither right nor wrong. The broker has no planted bug, so a violation of one of its invariants is always wrong.
"""

import enum
from dataclasses import dataclass

from faults import LONG_FAULT_SECONDS

STALL_SECONDS = LONG_FAULT_SECONDS * 3 / 4
LOSS_WARNINGS = {
    "app-acks",
    "app-channels",
    "app-confirms",
    "app-drops",
    "app-poison",
    "app-publishes",
    "app-resumes",
    "app-retries",
    "app-returns",
    "app-routing",
    "app-subscribers",
    "app-transient",
}
WAITING_WARNINGS = {"app-finishes", "app-stalls", "app-unacked", "app-unconsumed"}
PROOF_OF_PUBLISH = {"confirmed", "refused", "flushed", "received", "taken"}


class Outcome(enum.Enum):
    PASSED = "passed"
    PASSED_WITH_WARNING = "passed with a warning"
    CAUGHT = "harm failed the run"
    UNDECIDED = "harm was undecided or vacuous"
    ONLY_WARNED = "harm got only a warning"
    HARMLESS = "no visible harm"
    NO_EFFECT = "fault without effect"
    FALSE_PASS = "FALSE PASS"
    FALSE_ALARM = "FALSE ALARM"
    CUT_SHORT = "CUT SHORT"
    BLAMED_BROKER = "BROKER BLAMED"
    ERROR = "ERROR"

    @property
    def is_wrong(self):
        return self.value.isupper()


@dataclass(frozen=True)
class Record:
    seconds: float
    process: str
    event: str
    job: str


@dataclass(frozen=True)
class Verdict:
    """Ferret's result. `exit_code` is None after a timeout."""

    exit_code: int | None
    violated: tuple = ()
    warnings: tuple = ()
    fault_missed: bool = False


@dataclass(frozen=True)
class Truth:
    # The jobs that were sent and have no good end.
    unsettled: list
    # The jobs whose loss or stall is visible on the wire.
    harmed: list
    # Whether the publisher wrote any record.
    started: bool


def parse_first_run(text):
    runs = text.split("run\n")
    lines = runs[1].splitlines() if len(runs) > 1 else []
    return [Record(float(seconds), *rest) for seconds, *rest in map(str.split, lines)]


def find_truth(case, records):
    sent = [record.job for record in records if record.event == "sent"]
    cut_job = job_at_fault(case, sent)
    unsettled = []
    harmed = []
    for job in dict.fromkeys(sent):
        history = [record for record in records if record.job == job]
        if has_good_end(case, history):
            if case.mistake and case.mistake.stalls and has_stalled(history):
                harmed.append(job)
            continue
        unsettled.append(job)
        was_published = job == cut_job or any(record.event in PROOF_OF_PUBLISH for record in history)
        if was_published and not is_still_held(job, records):
            harmed.append(job)
    return Truth(unsettled, harmed, started=bool(records))


def has_good_end(case, history):
    events = {record.event for record in history}
    if not case.settings["worker"]:
        return "confirmed" in events
    if "taken" in events:
        return "finished" in events
    # Only the order within one process shows whether a delivery followed an ack.
    last_event = {record.process: record.event for record in history if record.event in ("received", "acked", "parked")}
    return any(event != "received" for event in last_event.values())


def has_stalled(history):
    confirmed = [record.seconds for record in history if record.event == "confirmed"]
    received = [record.seconds for record in history if record.event == "received"]
    return bool(confirmed) and received[0] - confirmed[0] >= STALL_SECONDS


def job_at_fault(case, sent):
    """Returns the job whose publish started the only fault. With two faults, an earlier publish may be missing."""
    if len(case.steps) != 1:
        return None
    number = case.steps[0].get("before", {}).get("published")
    return sent[number - 1] if number and number <= len(sent) else None


def is_still_held(job, records):
    """Returns whether an auto-ack worker took the job on its last connection."""
    holder = None
    for record in records:
        if record.event == "taken" and record.job == job:
            holder = record.process
        elif record.event == "connected" and record.process == holder:
            holder = None
    return holder is not None


def judge(case, truth, verdict):
    if verdict.exit_code not in (0, 100, 102, 104) or not truth.started:
        return Outcome.ERROR
    if any(not name.startswith("app-") for name in verdict.violated):
        return Outcome.BLAMED_BROKER
    if verdict.exit_code == 104 and verdict.fault_missed:
        return Outcome.NO_EFFECT
    if case.mistake:
        return judge_sloppy(case.mistake, truth, verdict)
    if verdict.exit_code != 0:
        return Outcome.FALSE_ALARM
    if truth.unsettled:
        return Outcome.CUT_SHORT
    return Outcome.PASSED_WITH_WARNING if verdict.warnings else Outcome.PASSED


def judge_sloppy(mistake, truth, verdict):
    if not truth.harmed:
        return Outcome.HARMLESS
    if verdict.exit_code == 100:
        return Outcome.CAUGHT
    if verdict.exit_code != 0:
        return Outcome.UNDECIDED
    is_mentioned = not warnings_about(mistake).isdisjoint(verdict.warnings)
    return Outcome.ONLY_WARNED if is_mentioned else Outcome.FALSE_PASS


def warnings_about(mistake):
    if mistake.stalls:
        return {"app-stalls"}
    return LOSS_WARNINGS | set(mistake.warnings) | (WAITING_WARNINGS if mistake.worker else set())
