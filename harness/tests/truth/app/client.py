"""The parts that all generated programs share: the case's parameters, the records, and a careful connection."""

import contextlib
import json
import os
import sys
import time
import types

# pika imports asyncio for an adapter that no program here uses. That import would be a third of each start.
sys.modules["pika.adapters.asyncio_connection"] = types.SimpleNamespace(AsyncioConnection=None)

import pika
from pika.adapters.utils.connection_workflow import AMQPConnectorException

CASE = types.SimpleNamespace(**json.loads(os.environ["TRUTH_CASE"]))
PROCESS = os.environ["FERRET_PROCESS"]
URLS = os.environ["AMQP_URLS"].split(",")
BROKER_ERRORS = (pika.exceptions.AMQPError, AMQPConnectorException, OSError)

# The file is never read here, so the records of a first run cannot change a second run of the same seed.
RECORDS = os.open(os.environ["TRUTH_RECORDS"], os.O_WRONLY | os.O_APPEND)


def record(event, job="-"):
    """Appends one record with a single write, so that a kill cannot tear it. `oracle.py` lists the events."""
    os.write(RECORDS, f"{time.time():.3f} {PROCESS} {event} {job}\n".encode())


def persistent(message_id):
    return pika.BasicProperties(message_id=message_id, delivery_mode=2)


def declare(channel):
    """Declares the case's queues, and binds each to the exchange `work` by its name."""
    channel.exchange_declare("work", "direct", durable=True)
    for name, arguments in CASE.queues.items():
        channel.queue_declare(name, durable=arguments["x-queue-type"] == "quorum", arguments=arguments)
        channel.queue_bind(name, "work", name)


class Connector:
    """Connects to the nodes in turn, with a fixed or an exponential delay after each failure."""

    def __init__(self, first_node, heartbeat=CASE.heartbeat, urls=URLS):
        self.attempts = first_node
        self.heartbeat = heartbeat
        self.urls = urls
        self.failures = 0

    def next_node(self):
        parameters = pika.URLParameters(self.urls[self.attempts % len(self.urls)])
        parameters.heartbeat = self.heartbeat
        self.attempts += 1
        return parameters

    def back_off(self):
        delay = min(0.25 * 2**self.failures, 30) if CASE.backoff == "exponential" else 1
        self.failures += 1
        time.sleep(delay)

    def run_once(self, session):
        """Calls `session` with a new connection, which it then closes."""
        connection = pika.BlockingConnection(self.next_node())
        self.failures = 0
        try:
            session(connection)
        finally:
            with contextlib.suppress(*BROKER_ERRORS):
                connection.close()

    def run(self, session):
        """Calls `session` with new connections until it returns without an error."""
        while True:
            try:
                return self.run_once(session)
            except BROKER_ERRORS as error:
                print("reconnecting after", repr(error), flush=True)
                self.back_off()


class Progress:
    """A count of confirmed messages that survives a kill. It is the size of a file in the run's data folder."""

    def __init__(self, name):
        self.file = os.open(f"{os.environ['FERRET_DATA']}/{name}", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        self.count = os.fstat(self.file).st_size

    def advance(self):
        os.write(self.file, b".")
        self.count += 1
