"""The jobs of the Python examples. Each step of a job leaves a file for check.sh."""

import os
import time
from pathlib import Path

NAMES = [f"job-{number}" for number in range(1, 7)]
INTERVAL_SECONDS = 0.2
WORK_SECONDS = float(os.environ.get("WORK_SECONDS", "0.1"))


def do(job: str) -> None:
    """Does a job, and stores its result. Doing a job twice is harmless."""
    time.sleep(WORK_SECONDS)
    with _file(job, "done").open("w") as result:
        result.write(job)
        result.flush()
        os.fsync(result.fileno())


def do_or_fail(job: str) -> None:
    """Like `do`, but the first attempt at job-3 fails, so that a task queue has to retry it."""
    if job == "job-3" and not _file(job, "failed").exists():
        _file(job, "failed").touch()
        raise RuntimeError(f"the first attempt at {job} fails")
    do(job)


def mark_sent(job: str) -> None:
    """Records that the library has reported the job as sent."""
    _file(job, "sent").touch()


def _file(job: str, step: str) -> Path:
    return Path(os.environ["FERRET_DATA"], f"{job}.{step}")
