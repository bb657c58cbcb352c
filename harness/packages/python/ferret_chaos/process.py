"""Runs the `ferret` program, and raises an error for every result except a pass."""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from importlib import metadata
from pathlib import Path

STOP_TIMEOUT_S = 5


class FerretError(Exception):
    """The run did not pass, or Ferret refused a request."""


class Process:
    """One invocation of Ferret, with a new output folder whose path starts with `prefix`."""

    def __init__(self, args: Sequence[str], prefix: Path, cwd: Path, command: Sequence[str] = ()) -> None:
        prefix.parent.mkdir(parents=True, exist_ok=True)
        self._out = Path(tempfile.mkdtemp(prefix=f"{prefix.name}-", dir=prefix.parent))
        self._has_command = bool(command)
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
                return
        raise self.abort("Ferret exited without a verdict")

    def abort(self, reason: str) -> FerretError:
        """Stops Ferret. Returns an error with its output, which has the explanation and the report's path."""
        self.stop()
        output = (self._out / "output.log").read_text("utf-8", "replace")
        if self._has_command:
            # This hint would repeat the placeholder command, and not the test.
            output = re.sub(r"(?m)^  run again: .*\n", "", output)
        return FerretError(f"{reason}\n{output}".rstrip())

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


def _program() -> str:
    """Returns `FERRET_PROGRAM`, or else the program that was installed with this package."""
    if override := os.environ.get("FERRET_PROGRAM"):
        return override
    for file in metadata.files("ferret-chaos") or []:
        if file.name == "ferret":
            return str(file.locate())
    raise FerretError("ferret-chaos has no `ferret` program: install the wheel again, or set FERRET_PROGRAM")
