#!/usr/bin/env python3
"""Measures RabbitMQ in virtual time: whether its runs repeat, and what they cost.

    measure.py FERRET determinism [SEEDS]
    measure.py FERRET cost

It uses the RabbitMQ of RABBITMQ_HOME. All times are CPU seconds of all processes.
"""

import ctypes
import json
import os
import re
import resource
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
NODES = 3
PR_SET_CHILD_SUBREAPER = 36
BOOT_TIMEOUT_SECONDS = 180
# The number of seeds beyond the first, over which the cost of one seed is averaged.
FURTHER_SEEDS = 6
# The nodes without the supervisor get the same flags and plugin folders as those in virtual time.
ERLANG_FLAGS = "+S 1:1 +SDcpu 1:1 +SDio 4 +A 1 +IOs false +Mut false +JMsingle true"
PLUGINS = ("rabbit-*", "credentials_obfuscation-*")

SCENARIO = """
version = 1
name = "cost"
run = {{ duration = "{duration}", liveness = "{liveness}" }}
cluster = {{ nodes = 3 }}
queues = [{{ name = "orders" }}]
publishers = [{{ name = "pub", queue = "orders", rate = {rate} }}]
consumers = [{{ name = "con", queue = "orders" }}]
timeline = {{ steps = [{step}] }}
"""
SHORTEST = SCENARIO.format(duration="100ms", liveness="1s", rate=1, step="")
# The application exits at once. Its runs fail, and cost little more than the restore.
EMPTY = """
version = 1
name = "empty"
run = { duration = "100ms", liveness = "1s" }
cluster = { nodes = 3 }
processes = [{ name = "nothing", command = ["true"] }]
"""
FAULTS = {
    "kill and restart": '{ at = "1s", kill = { node = "leader:orders" }, for = "500ms" }',
    "partition": '{ at = "1s", partition = { isolate = "leader:orders" }, for = "2s" }',
}


def simulate(ferret: str, scenario: Path, out: Path, *options: str) -> float:
    """Runs a scenario in virtual time, and returns the CPU time that Ferret reports."""
    command = [ferret, "run", str(scenario), "--broker", "rabbitmq", "--jobs", "1", "--out", str(out), *options]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    output = result.stdout + result.stderr
    reported = re.search(r"([\d.]+) s of CPU time", " ".join(output.split()))
    if reported is None:
        sys.exit(output)
    return float(reported.group(1))


def determinism(ferret: str, folder: Path, seeds: int) -> bool:
    sweeps = []
    for name in ("first", "second"):
        simulate(ferret, HERE / "search/quorum.toml", folder / name, "--swarm", "--seeds", f"1..{seeds}")
        sweeps.append(json.loads((folder / name / "sweep.json").read_text())["runs"])
    different = [one["seed"] for one, other in zip(*sweeps, strict=True) if one["trace_hash"] != other["trace_hash"]]
    distinct = len({run["trace_hash"] for run in sweeps[0]})
    print(f"{seeds - len(different)} of {seeds} seeds repeat; {distinct} distinct traces; different: {different}")
    return not different and distinct == seeds


def cpu_of_descendants(action: Callable[[], object]) -> float:
    """Returns the CPU time of all processes that `action` starts. It must end them."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    action()
    try:
        while True:
            os.wait()
    except ChildProcessError:
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


def start_node(number: int, folder: Path, shared: dict[str, str]) -> subprocess.Popen[bytes]:
    """Starts a node without the supervisor and without plugins, and waits until it has booted."""
    data = folder / f"n{number}"
    data.mkdir()
    log = data / "node.log"
    log.touch()
    (data / "plugins").write_text("[].\n")
    (data / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{free_port()}\nlog.file = {log}\n"
        "cluster_formation.peer_discovery_backend = classic_config\n"
        "cluster_formation.classic_config.nodes.1 = n1@localhost\n"
    )
    own = {
        "RABBITMQ_NODENAME": f"n{number}@localhost",
        "RABBITMQ_DIST_PORT": str(free_port()),
        "RABBITMQ_MNESIA_BASE": str(data),
        "RABBITMQ_LOG_BASE": str(data),
        "RABBITMQ_CONFIG_FILE": str(data / "rabbitmq.conf"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(data / "plugins"),
    }
    server = Path(os.environ["RABBITMQ_HOME"], "sbin/rabbitmq-server")
    node = subprocess.Popen([server, "-noinput"], env=shared | own, stdout=subprocess.PIPE, start_new_session=True)
    assert node.stdout is not None
    signal.alarm(BOOT_TIMEOUT_SECONDS)
    if not any(b"completed with" in line for line in node.stdout):
        sys.exit(log.read_text())
    signal.alarm(0)
    return node


def boot_without_supervisor(folder: Path) -> None:
    erlang = Path(os.environ["RABBITMQ_HOME"]).parent / "erlang/bin"
    plugins = folder / "plugins"
    plugins.mkdir()
    for pattern in PLUGINS:
        for installed in Path(os.environ["RABBITMQ_HOME"], "plugins").glob(pattern):
            (plugins / installed.name).symlink_to(installed)
    variables = {
        "PATH": f"{erlang}:{os.environ['PATH']}",
        "HOME": str(folder),
        "LANG": "C.UTF-8",
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(free_port()),
        "ERL_FLAGS": ERLANG_FLAGS + " -start_epmd false -kernel inet_dist_use_interface {127,0,0,1}",
        "ERL_MAX_PORTS": "8192",
        "RABBITMQ_MAX_NUMBER_OF_PROCESSES": "131072",
        "RABBITMQ_SCHEDULER_BIND_TYPE": "u",
        "RABBITMQ_PLUGINS_DIR": str(plugins),
        "RABBITMQ_ALLOW_INPUT": "1",
    }
    processes = [subprocess.Popen(["epmd"], env=variables)]
    try:
        time.sleep(0.2)
        processes.extend(start_node(number, folder, variables) for number in range(1, NODES + 1))
    finally:
        for process in processes:
            process.kill()


def first_and_further_seed(ferret: str, scenario: Path, folder: Path) -> tuple[float, float]:
    """Divides the CPU time of one sweep among its runs, by their durations. Two boots differ by more than a restore."""
    out = folder / "out"
    total = simulate(ferret, scenario, out, "--seeds", f"1..{1 + FURTHER_SEEDS}")
    runs = json.loads((out / "sweep.json").read_text())["runs"]
    durations = [json.loads((out / run["folder"] / "run.json").read_text())["wall_seconds"] for run in runs]
    first = total * durations[0] / sum(durations)
    return first, (total - first) / FURTHER_SEEDS


def cost(ferret: str, folder: Path) -> None:
    native = cpu_of_descendants(lambda: boot_without_supervisor(folder))
    print(f"boot without the supervisor: {native:.1f} s")
    scenario = folder / "cost.toml"
    scenario.write_text(SHORTEST)
    boot, restore = first_and_further_seed(ferret, scenario, folder)
    print(f"boot, with the shortest run: {boot:.1f} s, {boot / native:.2f} times that")
    print(f"restore, with the shortest run: {restore:.2f} s, {restore / native:.3f} times that")
    scenario.write_text(EMPTY)
    _, restore = first_and_further_seed(ferret, scenario, folder)
    print(f"restore, with an empty run: {restore:.2f} s, {restore / native:.3f} times that")
    live_command = [ferret, "live", str(scenario), "--broker", "rabbitmq", "--out", str(folder / "live")]
    for name, step in FAULTS.items():
        scenario.write_text(SCENARIO.format(duration="4s", liveness="10s", rate=100, step=step))
        _, seed = first_and_further_seed(ferret, scenario, folder)
        live = cpu_of_descendants(lambda: subprocess.run(live_command, capture_output=True, check=True))
        print(f"{name}: {seed:.1f} s for a seed, {live:.1f} s under `ferret live`, ratio {seed / live:.2f}")


def main() -> int:
    with tempfile.TemporaryDirectory() as name:
        match sys.argv[1:]:
            case [ferret, "determinism", *seeds] if len(seeds) <= 1:
                return 0 if determinism(ferret, Path(name), int(seeds[0]) if seeds else 20) else 1
            case [ferret, "cost"]:
                cost(ferret, Path(name))
                return 0
            case _:
                sys.exit(__doc__)


if __name__ == "__main__":
    sys.exit(main())
