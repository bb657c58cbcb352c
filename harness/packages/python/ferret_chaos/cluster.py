"""A live cluster for one test, controlled through Ferret's HTTP API."""

import json
import tempfile
import time
from collections.abc import Mapping, Sequence
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from urllib.parse import urlsplit

from .process import FerretError, Process

# Ferret runs this in place of an application. It saves the variables, and exits with the status that the test runner
# sends. If the runner is killed, the pipe closes and the run ends. With `--serve`, the cluster would keep running.
PLACEHOLDER = (
    'env | grep -E "^(AMQPS?_(URLS?|HOST|PORT|CA)|FERRET_(URL|DATA))=" >"$0~" && mv "$0~" "$0"'
    ' && read -r status && exit "$status"'
)


class Ferret:
    """A running cluster: the value of the `ferret` fixture."""

    env: dict[str, str]
    """`AMQP_URL`, `FERRET_URL` and the other variables, for a child process."""
    url: str
    """The AMQP URL of the first node."""
    urls: list[str]
    """The AMQP URLs of all nodes."""
    report: Path
    """The HTML report, which is written when the run ends."""

    def __init__(self, args: Sequence[str], prefix: Path, cwd: Path, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        with tempfile.TemporaryDirectory() as private:
            variables = Path(private, "variables")
            self._process = Process(["live", *args], prefix, cwd, ["sh", "-c", PLACEHOLDER, str(variables)])
            try:
                self._wait_for(variables)
                self.env = dict(line.split("=", 1) for line in variables.read_text().splitlines())
            except BaseException:
                self._stop()
                raise
        self.url = self.env["AMQP_URL"]
        self.urls = self.env["AMQP_URLS"].split(",")
        self.report = self._process.report

    def fault(self, step: Mapping[str, object]) -> None:
        """Begins a timeline step, such as `{"kill": {"node": "leader:orders"}, "for": "3s"}`."""
        self._post("/faults", json.dumps(dict(step)))

    def heal(self) -> None:
        """Ends all faults, and waits until every node accepts clients."""
        self._post("/heal", "")

    def _finish(self, has_failed: bool) -> None:
        """Ends the run, and raises `FerretError` unless it passed."""
        if not self._process.is_running():
            raise self._process.abort("Ferret exited before the test ended")
        self._process.require_pass(self._timeout_s, b"1\n" if has_failed else b"0\n")

    def _stop(self) -> None:
        self._process.stop()

    def _discard(self) -> None:
        self._process.discard()

    def _wait_for(self, variables: Path) -> None:
        deadline = time.monotonic() + self._timeout_s
        while not variables.exists():
            if not self._process.is_running():
                raise self._process.abort("Ferret exited before the cluster was ready")
            if time.monotonic() > deadline:
                raise self._process.abort(f"Ferret was not ready within {self._timeout_s:g} s: raise ferret_timeout")
            time.sleep(0.02)

    def _post(self, path: str, body: str) -> None:
        address = urlsplit(self.env["FERRET_URL"]).netloc
        try:
            # Unlike urllib, http.client ignores HTTP_PROXY.
            with closing(HTTPConnection(address, timeout=self._timeout_s)) as connection:
                connection.request("POST", path, body)
                response = connection.getresponse()
                answer = json.load(response)
        except (OSError, HTTPException, ValueError) as error:
            raise self._process.abort(f"Ferret did not answer POST {path}: {error}") from None
        if response.status != 200:
            raise FerretError(f"Ferret refused POST {path}: {answer['error']}")
