"""Prints how many tests each broker passes, and those that only Warren fails: table.py FOLDER BROKERS SUITE …

FOLDER has a result for each suite and broker: a JUnit file, a log of `go test -v`, or lines that begin with ok or
FAILED. Ends with code 1 if RabbitMQ passes something that Warren does not, unless exceptions.toml lists it, and if one
of BROKERS has passed nothing of a suite. Second tries are in files of the broker's name and `.again`.

table.py --failures FOLDER SUITE BROKER prints the tests that are worth a second try."""

import pathlib
import re
import sys
import tomllib
import xml.etree.ElementTree as ET

BROKERS = ("rabbitmq", "warren")
EXCEPTIONS = tomllib.loads(pathlib.Path(__file__).with_name("exceptions.toml").read_text())


def results(folder, suite, broker):
    """Test → (whether it passed, why not)."""
    junit, log = (folder / f"{suite}.{broker}.{kind}" for kind in ("xml", "txt"))
    tests = {}
    if junit.exists():
        for case in ET.parse(junit).getroot().iter("testcase"):
            wrong = [child.get("message") or "" for child in case if child.tag in ("failure", "error")]
            if case.find("skipped") is None:
                tests[f"{case.get('classname')}::{case.get('name')}"] = (not wrong, " ".join(wrong))
    elif log.exists():
        text = log.read_text(errors="replace")
        for passed, name in re.findall(r"^--- (PASS|FAIL): (\S+)", text, re.M):
            tests[name] = (passed == "PASS", "")
        # `go test` ends with such a line, about all of them.
        lines = re.findall(r"^(ok|FAILED) +(.*?)(?:: |  +|$)(.*)$", text, re.M) if not tests else []
        for passed, name, rest in lines:
            tests[name] = (passed == "ok", rest)
    return tests


def exception(suite, name):
    return EXCEPTIONS.get(suite, {}).get(name.split("[")[0])


def failures(folder, suite, broker):
    tests = results(pathlib.Path(folder), suite, broker)
    return [name for name, (passed, _) in tests.items() if not passed and not exception(suite, name)]


def passed_again(folder, suite, broker, first):
    """The results of those that failed `first` and passed their second try."""
    again = results(pathlib.Path(folder), suite, f"{broker}.again")
    return {name: result for name, result in again.items() if result[0] and not first.get(name, (False,))[0]}


def only_warren_fails(rabbitmq, warren):
    """Test → why. One that Warren never came to has failed."""
    failed = {name: why for name, (passed, why) in warren.items() if not passed and rabbitmq.get(name, (True,))[0]}
    return failed | {name: "not run" for name, (passed, _) in rabbitmq.items() if passed and name not in warren}


def main(folder, brokers, *suites):
    known, unsteady, wrong = [], [], []
    print(f"{'suite':10}{'RabbitMQ':>12}{'Warren':>12}")
    for suite in suites:
        # What an earlier call has left of the other broker does not count.
        ran = {broker: results(pathlib.Path(folder), suite, broker) for broker in brokers.split()}
        for broker, tests in ran.items():
            late = passed_again(folder, suite, broker, tests)
            tests.update(late)
            unsteady += [f"{suite}: {name}" for name in late if broker == "warren"]
        passes = {broker: sum(passed for passed, _ in tests.values()) for broker, tests in ran.items()}
        counts = [f"{passes[broker]}/{len(ran[broker])}" if broker in ran else "-" for broker in BROKERS]
        print(f"{suite:10}{counts[0]:>12}{counts[1]:>12}")
        wrong += [f"{suite}: nothing passed on {name}: see {folder}/{name}.log" for name in ran if not passes[name]]
        if passes.get("warren"):
            for name, why in only_warren_fails(ran.get("rabbitmq", {}), ran["warren"]).items():
                reason = exception(suite, name)
                (known if reason else wrong).append(f"{suite}: {name}: {reason or why[:200]}".replace("\n", " "))
    for title, lines in (("known exceptions", known), ("passed at the second try", unsteady), ("failures", wrong)):
        if lines:
            print(f"\n{title} ({len(lines)}):", *sorted(lines)[:200], sep="\n")
    return int(bool(wrong))


if __name__ == "__main__":
    if sys.argv[1] == "--failures":
        print(*failures(*sys.argv[2:]), sep="\n")
    else:
        sys.exit(main(*sys.argv[1:]))
