"""Each rule of the oracle, with a case that it rejects and a near twin that it accepts. These tests need no Ferret."""

import unittest

import behaviours
import cases
from oracle import Outcome, Verdict, find_truth, judge, parse_first_run

SENT = "0 publisher sent a"
CONFIRMED = f"{SENT}, 0 publisher confirmed a"
RECEIVED = f"{CONFIRMED}, 1 worker received a"
ACKED = f"{RECEIVED}, 1 worker acked a"
PASS = Verdict(exit_code=0)


def outcome(records, verdict=PASS, mistake=None, steps=(), worker="AcksEach"):
    sloppy = {behaviour.name: behaviour for behaviour in behaviours.SLOPPY}
    case = cases.Case(1, [], sloppy[mistake] if mistake else None, {"worker": worker}, list(steps))
    text = "run\n" + records.replace(", ", "\n") + "\n"
    return judge(case, find_truth(case, parse_first_run(text)), verdict)


class OracleTest(unittest.TestCase):
    def test_a_correct_program_must_exit_with_0(self):
        self.assertIs(outcome(ACKED), Outcome.PASSED)
        self.assertIs(outcome(ACKED, Verdict(0, warnings=("app-repeats",))), Outcome.PASSED_WITH_WARNING)
        for code in (100, 102, 104):
            self.assertIs(outcome(ACKED, Verdict(code)), Outcome.FALSE_ALARM)
        self.assertIs(outcome(ACKED, Verdict(104, fault_missed=True)), Outcome.NO_EFFECT)
        self.assertIs(outcome(ACKED, Verdict(1)), Outcome.ERROR)

    def test_a_careful_program_must_be_allowed_to_finish(self):
        self.assertIs(outcome(CONFIRMED), Outcome.CUT_SHORT)
        self.assertIs(outcome(CONFIRMED, worker=None), Outcome.PASSED)

    def test_only_a_warning_about_the_harm_counts(self):
        def warned(name, mistake):
            return outcome(RECEIVED, Verdict(0, warnings=(name,)), mistake)

        self.assertIs(warned("app-durability", "forgets-one-ack"), Outcome.FALSE_PASS)
        self.assertIs(warned("app-finishes", "forgets-one-ack"), Outcome.ONLY_WARNED)
        self.assertIs(warned("app-finishes", "unconfirmed-expiry"), Outcome.FALSE_PASS)
        self.assertIs(warned("app-finishes", "knows-one-node"), Outcome.FALSE_PASS)
        self.assertIs(warned("app-stalls", "knows-one-node"), Outcome.ONLY_WARNED)
        self.assertIs(warned("app-crashes", "forgets-one-ack"), Outcome.FALSE_PASS)
        self.assertIs(warned("app-crashes", "crash-loop"), Outcome.ONLY_WARNED)

    def test_a_failure_must_blame_the_application(self):
        self.assertIs(outcome(CONFIRMED, Verdict(100, ("app-returns",)), "worker-quits"), Outcome.CAUGHT)
        self.assertIs(outcome(CONFIRMED, Verdict(100, ("liveness",)), "worker-quits"), Outcome.BLAMED_BROKER)

    def test_a_loss_is_visible_only_if_the_publish_left_the_process(self):
        cut = {"before": {"published": 1}}
        self.assertIs(outcome(SENT, mistake="unconfirmed-cut"), Outcome.HARMLESS)
        self.assertIs(outcome(SENT, mistake="unconfirmed-cut", steps=[cut]), Outcome.FALSE_PASS)
        self.assertIs(outcome(f"{SENT}, 1 publisher flushed a", mistake="unconfirmed-cut"), Outcome.FALSE_PASS)

    def test_a_delivery_after_an_ack_needs_another_ack(self):
        self.assertIs(outcome(ACKED, mistake="blocks-heartbeats"), Outcome.HARMLESS)
        self.assertIs(outcome(f"{ACKED}, 2 worker received a", mistake="blocks-heartbeats"), Outcome.FALSE_PASS)

    def test_an_auto_acked_job_is_lost_when_its_worker_is_interrupted(self):
        taken = f"{CONFIRMED}, 1 worker taken a"
        self.assertIs(outcome(taken, mistake="auto-ack"), Outcome.HARMLESS)
        self.assertIs(outcome(f"{taken}, 2 worker connected -", mistake="auto-ack"), Outcome.FALSE_PASS)

    def test_a_long_wait_is_a_stall(self):
        late = f"{CONFIRMED}, 50 worker received a, 50 worker acked a"
        self.assertIs(outcome(ACKED, mistake="knows-one-node"), Outcome.HARMLESS)
        self.assertIs(outcome(late, mistake="knows-one-node"), Outcome.FALSE_PASS)

    def test_a_second_run_is_ignored(self):
        self.assertIs(outcome(f"{RECEIVED}, run, {ACKED}", mistake="forgets-one-ack"), Outcome.FALSE_PASS)

    def test_the_quick_part_has_every_behaviour(self):
        found = {behaviour.name for seed in cases.QUICK_SEEDS for behaviour in cases.generate(seed).behaviours}
        self.assertEqual(found, {behaviour.name for behaviour in behaviours.ALL})


if __name__ == "__main__":
    unittest.main()
