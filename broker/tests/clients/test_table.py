"""The table fails where Warren does worse, also by not finishing."""

import contextlib
import io
import pathlib
import tempfile
import unittest

import table

BOTH = "ok first\nok second\n"


def exit_code(again="", **logs):
    with tempfile.TemporaryDirectory() as folder, contextlib.redirect_stdout(io.StringIO()):
        for broker, log in logs.items():
            pathlib.Path(folder, f"java.{broker}.txt").write_text(log)
        pathlib.Path(folder, "java.warren.again.txt").write_text(again)
        return table.main(folder, " ".join(logs), "java")


class Verdict(unittest.TestCase):
    def test_a_failure_counts_unless_rabbitmq_has_it_too(self):
        failing = "ok first\nFAILED second: no\n"
        self.assertEqual(exit_code(rabbitmq=BOTH, warren=failing), 1)
        self.assertEqual(exit_code(rabbitmq=failing, warren=failing), 0)

    def test_a_test_fails_if_it_fails_twice(self):
        failing = "ok first\nFAILED second: no\n"
        self.assertEqual(exit_code(warren=failing, again=failing), 1)
        self.assertEqual(exit_code(warren=failing, again="ok second\n"), 0)

    def test_what_did_not_run_has_not_passed(self):
        self.assertEqual(exit_code(warren=BOTH), 0)
        self.assertEqual(exit_code(warren="connection refused\n"), 1)
        self.assertEqual(exit_code(rabbitmq="", warren=BOTH), 1)
        self.assertEqual(exit_code(rabbitmq=BOTH, warren="ok first\n"), 1)

    def test_a_listed_exception_is_no_failure(self):
        name = "FrameMax.rejectLargeFramesDuringConnectionNegotiation"
        self.assertEqual(exit_code(rabbitmq=f"{BOTH}ok {name}\n", warren=f"{BOTH}FAILED {name}\n"), 0)
