"""Runs the `ferret` program, and raises an error for every result except a pass."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Sequence
from contextlib import suppress
from importlib import metadata
from pathlib import Path

STOP_TIMEOUT_S = 5


class FerretError(Exception):
    """The run did not pass, or Ferret refused a request."""


class FerretWarning(UserWarning):
    """A finding that does not fail the run."""


class Process:
    """One invocation of Ferret, with a new output folder whose path starts with `prefix`."""

    def __init__(self, args: Sequence[str], prefix: Path, cwd: Path, command: Sequence[str] = ()) -> None:
        prefix.parent.mkdir(parents=True, exist_ok=True)
        self._out = Path(tempfile.mkdtemp(prefix=f"{prefix.name}-", dir=prefix.parent))
        self.report = self._out / "report.html"
        # A scenario's `python3` must find the tests' packages, even if their environment is not activated.
        path = os.pathsep.join([str(Path(sys.executable).parent), *os.get_exec_path()])
        with (self._out / "output.log").open("wb") as log:
            self._child = subprocess.Popen(
                [_program(), *args, "--out", str(self._out), *(["--", *command] if command else [])],
                cwd=cwd,
                env={**os.environ, "PATH": path},
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
            )

    def is_running(self) -> bool:
        return self._child.poll() is None

    def require_pass(self, timeout_s: float, stdin: bytes = b"") -> None:
        """Waits for the exit. Both the exit code and the stored verdict must show a pass."""
        try:
            self._child.communicate(stdin, timeout_s)
        except subprocess.TimeoutExpired:
            raise self.abort(f"Ferret gave no verdict within {timeout_s:g} s: raise ferret_timeout") from None
        finally:
            self.stop()
        code = self._child.returncode
        if code != 0:
            raise self.abort(f"Ferret exited with code {code}" if code > 0 else f"Ferret was killed by signal {-code}")
        with suppress(OSError, ValueError):
            if json.loads((self._out / "sweep.json").read_bytes()).get("verdict") == "pass":
                return self._emit_warnings()
        raise self.abort("Ferret exited without a verdict")

    def abort(self, reason: str) -> FerretError:
        """Stops Ferret. Returns an error with its output, which has the explanation and the report's path."""
        self.stop()
        output = (self._out / "output.log").read_text("utf-8", "replace")
        return FerretError(f"{reason}\n{output}".rstrip())

    def _emit_warnings(self) -> None:
        results = (result for run in self._out.glob("*/*/run.json") for result in _invariants(run))
        for name, result in {result["name"]: result for result in results if result.get("warning")}.items():
            text = ". ".join(str(result[key]) for key in ("lost", "explanation") if result.get(key))
            warnings.warn(f"{name}: {text}\nreport: {self.report}", FerretWarning, stacklevel=1)

    def discard(self) -> None:
        """Ends Ferret, and removes its results."""
        self.stop()
        shutil.rmtree(self._out, ignore_errors=True)

    def stop(self) -> None:
        """Ends Ferret if it is running. Its nodes stop when it exits."""
        if self._child.stdin:
            self._child.stdin.close()
        self._child.terminate()
        try:
            self._child.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._child.kill()
            self._child.wait()


def _invariants(run: Path) -> list[dict[str, object]]:
    return list(json.loads(run.read_bytes())["invariants"])


def _program() -> str:
    """Returns `FERRET_PROGRAM`, or else the program that was installed with this package."""
    if override := os.environ.get("FERRET_PROGRAM"):
        return override
    for file in metadata.files("ferret-chaos") or []:
        if file.name == "ferret":
            return str(file.locate())
    raise FerretError("ferret-chaos has no `ferret` program: install the wheel again, or set FERRET_PROGRAM")
