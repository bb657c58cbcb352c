"""Measures three nodes with many durable queues: creation, idle cost, confirm latency, failover and restart.

Usage: broker/tests/with_pika.sh pika_many_queues.py target/release/warren --queues 10 1000 10000
With `--rabbitmq PREFIX`, it measures the RabbitMQ of that conda environment instead.
"""

import argparse
import base64
import concurrent.futures
import json
import os
import pathlib
import signal
import statistics
import subprocess
import tempfile
import threading
import time
import urllib.request

import pika

NODES = (1, 2, 3)
QUORUM = {"x-queue-type": "quorum"}
PERSISTENT = pika.BasicProperties(delivery_mode=2)
DECLARING_CLIENTS = 30
TIMEOUT_SECONDS = 600


class Cluster:
    """Three Warren nodes on loopback."""

    def __init__(self, options, folder):
        self.options, self.folder, self.processes = options, folder, {}

    def port(self, kind, node):
        return self.options.port + 10 * ("amqp", "http", "cluster", "epmd").index(kind) + node

    def command(self, node):
        peers = ",".join(f"n{peer}=127.0.0.1:{self.port('cluster', peer)}" for peer in NODES)
        listen, http = (f"127.0.0.1:{self.port(kind, node)}" for kind in ("amqp", "http"))
        flags = ["--node", f"n{node}", "--listen", listen, "--http", http, "--peers", peers]
        return [self.options.warren, "serve", *flags, "--data", f"{self.folder}/n{node}"], {}

    def start(self, *nodes):
        for node in nodes:
            command, environment = self.command(node)
            with open(self.folder / f"n{node}.log", "ab") as log:
                self.processes[node] = subprocess.Popen(
                    command, env=os.environ | environment, stdout=log, stderr=log, start_new_session=True
                )

    def pid(self, node):
        return self.processes[node].pid

    def kill(self, *nodes):
        for node in nodes:
            process = self.processes.pop(node)
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def close(self):
        self.kill(*list(self.processes))

    def channel(self, node):
        deadline = time.monotonic() + TIMEOUT_SECONDS
        parameters = pika.ConnectionParameters("127.0.0.1", self.port("amqp", node), heartbeat=0)
        while True:
            try:
                return pika.BlockingConnection(parameters).channel()
            except pika.exceptions.AMQPConnectionError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.05)

    def http(self, path, body=None):
        headers = {"Authorization": "Basic " + base64.b64encode(b"guest:guest").decode()}
        headers["Content-Type"] = "application/json"
        data = body and json.dumps(body).encode()
        request = urllib.request.Request(f"http://127.0.0.1:{self.port('http', 1)}/api/{path}", data, headers)
        with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS) as answer:
            return json.loads(answer.read() or "null")

    def cpu_seconds(self):
        stats = (pathlib.Path(f"/proc/{self.pid(node)}/stat").read_text().rsplit(")")[-1].split() for node in NODES)
        return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")

    def memory_mib(self):
        pages = sum(int(pathlib.Path(f"/proc/{self.pid(node)}/statm").read_text().split()[1]) for node in NODES)
        return pages * os.sysconf("SC_PAGE_SIZE") >> 20


class RabbitCluster(Cluster):
    """Three RabbitMQ nodes on loopback, with a port mapper of their own."""

    def __init__(self, options, folder):
        super().__init__(options, folder)
        epmd = [f"{options.rabbitmq}/lib/erlang/bin/epmd", "-address", "127.0.0.1", "-port", str(self.port("epmd", 0))]
        self.epmd = subprocess.Popen(epmd)

    def command(self, node):
        prefix, name = self.options.rabbitmq, f"{self.folder}/n{node}"
        settings = [
            f"listeners.tcp.1 = 127.0.0.1:{self.port('amqp', node)}",
            "management.tcp.ip = 127.0.0.1",
            f"management.tcp.port = {self.port('http', node)}",
            "distribution.listener.interface = 127.0.0.1",
            "cluster_formation.peer_discovery_backend = classic_config",
            *(f"cluster_formation.classic_config.nodes.{peer} = n{peer}@localhost" for peer in NODES),
        ]
        pathlib.Path(f"{name}.conf").write_text("\n".join(settings) + "\n")
        pathlib.Path(f"{name}.plugins").write_text("[rabbitmq_management].")
        return [f"{prefix}/lib/rabbitmq/sbin/rabbitmq-server"], {
            "PATH": f"{prefix}/lib/erlang/bin:{os.environ['PATH']}",
            "HOME": str(self.folder),
            "ERL_EPMD_PORT": str(self.port("epmd", 0)),
            "RABBITMQ_HOME": f"{prefix}/lib/rabbitmq",
            "RABBITMQ_NODENAME": f"n{node}@localhost",
            "RABBITMQ_ERLANG_COOKIE": "benchmark",
            "RABBITMQ_DIST_PORT": str(self.port("cluster", node)),
            "RABBITMQ_CONFIG_FILE": f"{name}.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{name}.plugins",
            "RABBITMQ_MNESIA_BASE": name,
            "RABBITMQ_LOG_BASE": name,
            "RABBITMQ_PID_FILE": f"{name}.pid",
        }

    def pid(self, node):
        return int((self.folder / f"n{node}.pid").read_text())

    def close(self):
        super().close()
        self.epmd.kill()
        self.epmd.wait()


def declare(cluster, names):
    def declare_part(client):
        channel = cluster.channel(NODES[client % 3])
        for name in names[client::DECLARING_CLIENTS]:
            channel.queue_declare(name, durable=True, arguments=QUORUM)
        channel.connection.close()

    with concurrent.futures.ThreadPoolExecutor(DECLARING_CLIENTS) as pool:
        list(pool.map(declare_part, range(DECLARING_CLIENTS)))


def import_definitions(cluster, names):
    queue = {"vhost": "/", "durable": True, "auto_delete": False, "arguments": QUORUM}
    binding = {"vhost": "/", "source": "amq.direct", "destination_type": "queue", "arguments": {}}
    queues = [queue | {"name": name} for name in names]
    bindings = [binding | {"destination": name, "routing_key": name} for name in names]
    cluster.http("definitions", {"queues": queues, "bindings": bindings})


def publish_to_all(cluster, names):
    """Returns when every queue has stored a message."""
    channel = cluster.channel(1)
    channel.tx_select()
    for name in names:
        channel.basic_publish("", name, b"x", PERSISTENT)
    channel.tx_commit()
    channel.connection.close()


def wait_until_idle(cluster):
    """Returns the share of a core that the nodes use once it has stopped falling."""
    before = float("inf")
    while True:
        start = cluster.cpu_seconds()
        time.sleep(4)
        share = (cluster.cpu_seconds() - start) / 4
        if share >= 0.8 * before and share < 1:
            return share
        before = share


def leader(cluster, name):
    return int(cluster.http(f"queues/%2F/{name}")["leader"].split("@")[0][-1])


def confirm_times(channel, name, is_over):
    """Publishes one message at a time. Returns how long each confirm took, in seconds."""
    channel.confirm_delivery()
    times = []
    while not is_over(times):
        start = time.monotonic()
        channel.basic_publish("", name, bytes(1024), PERSISTENT)
        times.append(time.monotonic() - start)
    channel.connection.close()
    return times


def failover(cluster, name, how):
    """The longest wait for a confirm when the queue's leader gets the signal `how`, in seconds."""
    node = leader(cluster, name)
    channel = cluster.channel(node % 3 + 1)
    threading.Timer(1, os.kill, (cluster.pid(node), how)).start()
    end = time.monotonic() + 4
    longest = max(confirm_times(channel, name, lambda _: time.monotonic() > end))
    cluster.kill(node)
    cluster.start(node)
    cluster.channel(node).connection.close()
    wait_until_idle(cluster)
    return longest


def timed(action):
    start = time.monotonic()
    action()
    return round(time.monotonic() - start, 1)


def measure(cluster, count, options):
    names = [f"q{number}" for number in range(count)]
    cluster.start(*NODES)
    for node in NODES:
        cluster.channel(node).connection.close()
    create = import_definitions if options.by_import else declare
    yield "created, s", timed(lambda: create(cluster, names))
    publish_to_all(cluster, names)
    yield "idle, % of a core", round(100 * wait_until_idle(cluster), 1)
    yield "memory of all nodes, MiB", cluster.memory_mib()
    busy = names[count // 2]
    times = confirm_times(cluster.channel(leader(cluster, busy)), busy, lambda times: len(times) == 3000)
    yield "confirm p50, ms", round(1000 * statistics.median(times), 2)
    for how in (signal.SIGKILL, signal.SIGSTOP) if options.failovers else ():
        waits = [round(failover(cluster, busy, how), 2) for _ in range(options.failovers)]
        yield f"failover after {how.name}, s", f"{statistics.median(waits)} (median of {waits})"
    cluster.kill(*NODES)
    cluster.start(*NODES)
    first = timed(lambda: publish_to_all(cluster, [busy]))
    yield "restart until one queue confirms, s", first
    yield "restart until all queues confirm, s", round(first + timed(lambda: publish_to_all(cluster, names)), 1)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--warren", required=True)
    parser.add_argument("--rabbitmq", metavar="PREFIX")
    parser.add_argument("--queues", type=int, nargs="+", default=[10, 1000, 10000])
    parser.add_argument("--import", dest="by_import", action="store_true", help="import the queues, with bindings")
    parser.add_argument("--failovers", type=int, default=5, help="how many of each kind")
    parser.add_argument("--port", type=int, default=24600, help="the first of 40 ports")
    options = parser.parse_args()
    for count in options.queues:
        print(f"{count} queues", flush=True)
        with tempfile.TemporaryDirectory() as folder:
            cluster = (RabbitCluster if options.rabbitmq else Cluster)(options, pathlib.Path(folder))
            try:
                for what, figure in measure(cluster, count, options):
                    print(f"  {what}: {figure}", flush=True)
            finally:
                cluster.close()


if __name__ == "__main__":
    main()
