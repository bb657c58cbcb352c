#!/usr/bin/env python3
"""Runs CPython's own tests natively and under the supervisor, and lists those whose outcomes differ.

    cargo build -p ferret-supervisor --example supervise
    harness/supervisor/tests/cpython/compare.py target/debug/examples/supervise FOLDER [MODULE ...]

It needs an ordinary user, a Python with its `test` package, `unshare` and `ip`. The tests run in a network namespace
that has only a loopback interface. FOLDER keeps the outcomes, and a second call repeats only the tests that differed.
The exit code is 0 if differences.txt lists every difference.
"""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
MODULES = [
    "test_select",
    "test_poll",
    "test_epoll",
    "test_selectors",
    "test_socket",
    "test_os",
    "test_shutil",
    "test_pty",
    "test_signal",
    "test_threading",
    "test_subprocess",
    "test_asyncio.test_streams",
    "test_asyncio.test_events",
    "test_asyncio.test_sendfile",
]
TIMEOUT_SECONDS = 600


def isolated(command):
    """Wraps a command so that it runs as this user, in a new network namespace."""
    as_this_user = f"unshare --map-user={os.getuid()} --map-group={os.getgid()}"
    script = f'ip link set lo up && exec {as_this_user} "$@"'
    return ["unshare", "--map-root-user", "--net", "sh", "-c", script, "sh", *command]


def read(results):
    """Returns the last record of each test."""
    records = map(json.loads, results.read_text().splitlines()) if results.exists() else []
    return {record["test"]: record for record in records}


def run(prefix, module, results):
    """Runs the tests that `results` lacks. Continues with the next test if one ends the process."""
    results.touch()
    command = [*prefix, sys.executable, HERE / "run_tests.py", module, results]
    while True:
        before = len(read(results))
        with tempfile.TemporaryDirectory() as folder, results.with_suffix(".log").open("a") as log:
            limited = ["timeout", "--signal=KILL", str(TIMEOUT_SECONDS), *isolated(command)]
            ended = subprocess.run(limited, cwd=folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=False)
        if ended.returncode == 0:
            return read(results)
        if len(read(results)) == before:
            sys.exit(f"{module} does not run: see {results.with_suffix('.log')}")


def compare(supervise, folder, module):
    """Returns the native outcome and the supervised outcome of each test."""
    native = run([], module, folder / f"{module}.native.jsonl")
    results = folder / f"{module}.supervised.jsonl"
    same = [record for test, record in read(results).items() if record["outcome"] == native[test]["outcome"]]
    results.write_text("".join(json.dumps(record) + "\n" for record in same))
    supervised = run([supervise], module, results)
    return {test: (native[test]["outcome"], supervised.get(test, {}).get("outcome", "missing")) for test in native}


def main(supervise, folder, *modules):
    if os.getuid() == 0:
        sys.exit("Run this as an ordinary user: as root, some of the tests change the machine.")
    folder = Path(folder).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    outcomes = {}
    for module in modules or MODULES:
        outcomes |= compare(Path(supervise).resolve(), folder, module)
    known = (HERE / "differences.txt").read_text().splitlines()
    different = [test for test, (native, supervised) in outcomes.items() if native != supervised]
    for test in different:
        native, supervised = outcomes[test]
        print(f"{'known' if test in known else 'NEW  '} {test}: {native} natively, {supervised} under the supervisor")
    ran = [test for test in outcomes if outcomes[test] != ("skipped", "skipped")]
    print(f"{len(ran) - len(different)} of {len(ran)} the same; {len(outcomes) - len(ran)} more are skipped by both")
    return 0 if set(different) <= set(known) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 2 else __doc__)
