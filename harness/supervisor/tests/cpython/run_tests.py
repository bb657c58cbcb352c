"""run_tests.py MODULE RESULTS: runs the tests of one of CPython's test modules that RESULTS does not have yet.

RESULTS gets one JSON object a line. A test is recorded as "aborted" before it starts, so the caller can start this
program again after a test has ended it.
"""

import importlib
import json
import re
import sys
import unittest
from pathlib import Path

from test import support

# These use other address families than the loopback's, ask a name server, or change the machine.
LEFT_OUT = re.compile(
    r"CAN|ISOTP|J1939|RDS|VSOCK|TIPC|QIPCRTR|Bluetooth|HyperV|LinuxKernelCryptoAPI"
    r"|testHostnameRes|test_host_resolution|test_idna|test_sethostname|test_getnameinfo|settime"
)


class Recorder(unittest.TestResult):
    def __init__(self, path):
        super().__init__()
        self.path = path

    def record(self, test, outcome, detail=""):
        with self.path.open("a") as file:
            print(json.dumps({"test": test.id(), "outcome": outcome, "detail": detail}), file=file)

    def startTest(self, test):
        super().startTest(test)
        self.errors, self.failures, self.skipped = [], [], []
        self.record(test, "aborted")

    def stopTest(self, test):
        super().stopTest(test)
        if problems := self.errors + self.failures:
            self.record(test, "failed", problems[0][1])
        elif self.skipped:
            self.record(test, "skipped", self.skipped[0][1])
        else:
            self.record(test, "passed")


def flatten(suite):
    for item in suite:
        if isinstance(item, unittest.TestSuite):
            yield from flatten(item)
        else:
            yield item


def main(module, results):
    support.use_resources = []
    support.verbose = 0
    done = {json.loads(line)["test"] for line in results.read_text().splitlines()}
    tests = flatten(unittest.defaultTestLoader.loadTestsFromModule(importlib.import_module(f"test.{module}")))
    chosen = [test for test in tests if test.id() not in done and not LEFT_OUT.search(test.id())]
    unittest.TestSuite(chosen).run(Recorder(results))


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
