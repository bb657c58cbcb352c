#!/usr/bin/env python3
"""What a long backlog costs one real `warren serve`: a measurement, not a test.

`ferret load` fills a queue with messages of 1 KiB. The first tenth of them and the last tell how fast that goes. Then
the node is killed and started again, until it delivers the first message, and the queue is purged. Ten million take
11 GB of disk.

Needs Linux, pika (pip install pika), and `ferret` beside `warren`. Uses free loopback ports and a temporary folder;
stops only what it started.
"""

import argparse
import contextlib
import pathlib
import re
import subprocess
import tempfile
import time

import pika

from ports import free_ports

LOOK_SECONDS = 0.05
START_SECONDS_MAX = 120


@contextlib.contextmanager
def running(command, stderr=subprocess.DEVNULL):
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=stderr, text=True)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def peak_mb(process):
    status = pathlib.Path(f"/proc/{process.pid}/status").read_text()
    return int(re.search(r"VmHWM:\s+(\d+)", status)[1]) // 1000


def patiently(port, ask):
    """A channel, and its first answer to `ask` that is no error."""
    end = time.monotonic() + START_SECONDS_MAX
    while True:
        try:
            channel = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port)).channel()
            return channel, ask(channel)
        except (pika.exceptions.AMQPError, OSError):
            if time.monotonic() > end:
                raise
            time.sleep(LOOK_SECONDS)


def length(channel, queue):
    return channel.queue_declare(queue, passive=True).method.message_count


def rates(port, load, queue, messages):
    """Messages a second, for each tenth of them."""
    channel, count = patiently(port, lambda channel: length(channel, queue))
    for tenth in range(1, 11):
        began, before = time.monotonic(), count
        while count == before or count < messages * tenth // 10:
            if load.poll() is not None:
                raise SystemExit(f"`ferret load` ended with {load.returncode} after {count:,} messages")
            time.sleep(LOOK_SECONDS)
            count = length(channel, queue)
        yield (count - before) / (time.monotonic() - began)


def measure(warren, folder, messages):
    port, peers = free_ports(2)
    serve = [warren, "serve", "--node", "n1", "--listen", f"127.0.0.1:{port}", "--peers", f"n1=127.0.0.1:{peers}"]
    serve += ["--data", folder / "n1"]
    fill = [warren.with_name("ferret"), "load", f"amqp://127.0.0.1:{port}", "--consumers", "0", "--for", "1h"]
    with running(serve) as node:
        patiently(port, lambda channel: None)
        with running([*fill, "--out", folder / "load"], stderr=subprocess.PIPE) as load:
            queue = next(found[0] for line in load.stderr if (found := re.search(r"ferret-load-\S+", line)))
            tenths = list(rates(port, load, queue, messages))
        print("messages a second, by tenths:", ", ".join(f"{rate:,.0f}" for rate in tenths))
        print(f"the last tenth to the first: {tenths[-1] / tenths[0]:.2f}; at most {peak_mb(node)} MB resident")
    began = time.monotonic()
    with running(serve) as node:
        channel, (got, _, _) = patiently(port, lambda channel: channel.basic_get(queue))
        took = time.monotonic() - began
        if got is None or length(channel, queue) + 1 < messages:
            raise SystemExit(f"only {length(channel, queue):,} of {messages:,} messages are there after the kill")
        print(f"from the start after a kill to the first delivery: {took:.2f} s; at most {peak_mb(node)} MB resident")
        began = time.monotonic()
        channel.queue_purge(queue)
        print(f"a purge: {time.monotonic() - began:.2f} s; at most {peak_mb(node)} MB resident")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--warren", type=pathlib.Path, required=True)
    parser.add_argument("--messages", type=int, default=10_000_000)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        measure(arguments.warren.resolve(), pathlib.Path(folder), arguments.messages)


if __name__ == "__main__":
    main()
