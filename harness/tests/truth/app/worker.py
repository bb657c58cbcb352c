"""The generated consumers. The argument names the class to run. Many treat one job, `CASE.odd_job`, differently."""

import collections
import contextlib
import os
import queue
import sys
import threading
import time

from background import start_background_traffic
from client import (
    BROKER_ERRORS,
    CASE,
    URLS,
    Connector,
    declare,
    persistent,
    pika,
    record,
)

Delivery = collections.namedtuple("Delivery", "channel tag job headers")


class AcksEach:
    """Careful: acks after the work, serves heartbeats during it, and subscribes again after any interruption."""

    queue_name = "jobs"
    auto_ack = False
    idle_timeout = None

    def __init__(self):
        self.connector = Connector(CASE.worker_node)

    def run(self):
        self.connector.run(self.session)

    def session(self, connection):
        self.open(connection)
        self.subscribe()
        while True:
            connection.process_data_events(0 if self.waiting else self.idle_timeout)
            if self.cancelled or self.channel.is_closed:
                self.on_interruption()
            if self.waiting:
                self.handle(self.waiting.popleft())
            else:
                self.on_idle()

    def open(self, connection):
        record("connected")
        self.connection = connection
        self.waiting = collections.deque()
        self.cancelled = False
        self.channel = connection.channel()
        declare(self.channel)

    def subscribe(self):
        self.channel.basic_qos(prefetch_count=CASE.prefetch)
        self.channel.add_on_cancel_callback(self.on_cancel)
        self.channel.basic_consume(self.queue_name, self.on_delivery, auto_ack=self.auto_ack)

    def on_delivery(self, channel, method, properties, body):
        job = body.decode()
        record("taken" if self.auto_ack else "received", job)
        self.waiting.append(Delivery(channel, method.delivery_tag, job, properties.headers or {}))

    def on_cancel(self, _frame):
        self.cancelled = True

    def on_interruption(self):
        raise pika.exceptions.ConsumerCancelled

    def on_idle(self):
        pass

    def handle(self, delivery):
        self.work(delivery)
        self.ack(delivery)

    def work(self, delivery):
        self.connection.sleep(seconds_for(delivery.job))
        record("finished", delivery.job)

    def ack(self, delivery):
        # The record comes first, because a kill can follow the ack at once.
        if delivery.channel.is_open:
            record("acked", delivery.job)
        delivery.channel.basic_ack(delivery.tag)


def seconds_for(job):
    return CASE.odd_work if job == CASE.odd_job else CASE.work


class AcksFromPool(AcksEach):
    """Careful: three threads do the work, so acks are out of order."""

    def run(self):
        self.tasks = queue.SimpleQueue()
        for _ in range(3):
            threading.Thread(target=self.serve_tasks, daemon=True).start()
        super().run()

    def handle(self, delivery):
        self.tasks.put(delivery)

    def serve_tasks(self):
        while True:
            delivery = self.tasks.get()
            if not delivery.channel.is_open:
                continue
            time.sleep(seconds_for(delivery.job))
            record("finished", delivery.job)
            with contextlib.suppress(*BROKER_ERRORS):
                delivery.channel.connection.add_callback_threadsafe(lambda done=delivery: self.ack(done))


class AcksBatches(AcksEach):
    """Careful: one ack with `multiple` settles three jobs, or fewer after a second without a delivery."""

    def open(self, connection):
        super().open(connection)
        self.batch = []

    def handle(self, delivery):
        self.work(delivery)
        self.batch.append(delivery)
        self.idle_timeout = 1
        if len(self.batch) == 3:
            self.on_idle()

    def on_idle(self):
        for delivery in self.batch:
            record("acked", delivery.job)
        if self.batch:
            self.channel.basic_ack(self.batch[-1].tag, multiple=True)
        self.batch = []
        self.idle_timeout = None


class Polls(AcksEach):
    """Careful: uses `basic.get`, and sleeps when the queue is empty."""

    def session(self, connection):
        self.open(connection)
        while True:
            method, properties, body = self.channel.basic_get("jobs")
            if method:
                self.on_delivery(self.channel, method, properties, body)
                self.handle(self.waiting.popleft())
            else:
                connection.sleep(CASE.poll)


class NeverCommits(AcksEach):
    """Sloppy: acks in a transaction that it never commits."""

    def open(self, connection):
        super().open(connection)
        self.channel.tx_select()

    def ack(self, delivery):
        self.channel.basic_ack(delivery.tag)


class CommitsAcks(NeverCommits):
    """Careful: commits each ack."""

    def ack(self, delivery):
        super().ack(delivery)
        record("acked", delivery.job)
        self.channel.tx_commit()


class RetriesLater(AcksEach):
    """Rejects the odd job into a TTL queue `CASE.retries` times. It then finishes or parks the job."""

    def handle(self, delivery):
        deaths = delivery.headers.get("x-death", [])
        rejections = sum(death["count"] for death in deaths if death["reason"] == "rejected")
        if delivery.job == CASE.odd_job and rejections < CASE.retries:
            self.channel.basic_reject(delivery.tag, requeue=False)
        elif delivery.job == CASE.odd_job and CASE.parks:
            self.park(delivery)
        else:
            super().handle(delivery)

    def park(self, delivery):
        with self.connection.channel() as channel:
            channel.confirm_delivery()
            channel.basic_publish("work", "parked", delivery.job.encode(), persistent(delivery.job), mandatory=True)
        record("parked", delivery.job)
        self.channel.basic_ack(delivery.tag)


class Requeues(AcksEach):
    """Requeues the odd job `CASE.retries` times. It then finishes the job, or rejects it if `CASE.parks`."""

    requeues = 0

    def handle(self, delivery):
        if delivery.job == CASE.odd_job and self.requeues < CASE.retries:
            self.requeues += 1
            self.connection.sleep(CASE.work)
            self.channel.basic_nack(delivery.tag, requeue=True)
        elif delivery.job == CASE.odd_job and CASE.parks:
            record("parked" if "parked" in CASE.queues else "rejected", delivery.job)
            self.channel.basic_reject(delivery.tag, requeue=False)
        else:
            super().handle(delivery)


class CrashOnly(AcksEach):
    """Careful: exits with status 1 on any error, and relies on its restart policy."""

    def run(self):
        self.connector.attempts = time.time_ns() // 1000 % len(URLS)
        self.connector.run_once(self.session)


class Quits(AcksEach):
    """Sloppy: exits with status 0 when it loses its connection."""

    def run(self):
        try:
            self.connector.run_once(self.session)
        except BROKER_ERRORS as error:
            print("giving up after", repr(error), flush=True)


class NeverReconnects(Quits):
    """Sloppy: the process stays up without a connection."""

    def run(self):
        super().run()
        while True:
            time.sleep(3600)


class SubscribesOnce(AcksEach):
    """Sloppy: reconnects, but subscribes only on its first connection."""

    subscribed = False

    def subscribe(self):
        if not self.subscribed:
            super().subscribe()
        self.subscribed = True


class IgnoresCancel(AcksEach):
    """Sloppy: does not subscribe again after `basic.cancel`."""

    def on_cancel(self, _frame):
        pass


class AcksTwice(AcksEach):
    """Sloppy: acks the odd job twice, and keeps only its connection when the broker closes the channel."""

    def ack(self, delivery):
        with contextlib.suppress(pika.exceptions.AMQPChannelError):
            super().ack(delivery)
            if delivery.job == CASE.odd_job:
                self.channel.basic_ack(delivery.tag)

    def on_interruption(self):
        while True:
            self.connection.sleep(3600)


class WrongQueue(AcksEach):
    """Sloppy: consumes from a queue with a misspelled name."""

    queue_name = "job"

    def subscribe(self):
        self.channel.queue_declare(self.queue_name, durable=True, arguments={"x-queue-type": "quorum"})
        super().subscribe()


class ForgetsAck(AcksEach):
    """Sloppy: never acks the odd job."""

    def ack(self, delivery):
        if delivery.job != CASE.odd_job:
            super().ack(delivery)


class AutoAcks(AcksEach):
    """Sloppy: the jobs that it holds are gone when it is killed or reconnects."""

    auto_ack = True

    def ack(self, delivery):
        pass


class BlocksHeartbeats(AcksEach):
    """Sloppy: sends no heartbeat during a job."""

    def work(self, delivery):
        time.sleep(seconds_for(delivery.job))
        record("finished", delivery.job)
        self.connection.process_data_events(0)


class CrashesOnPoison(AcksEach):
    """Sloppy: the odd job ends the process every time."""

    def work(self, delivery):
        if delivery.job == CASE.odd_job:
            print("cannot parse", delivery.job, flush=True)
            os._exit(1)
        super().work(delivery)


class NoHeartbeats(AcksEach):
    """Sloppy: cannot detect that its node has lost power."""

    def __init__(self):
        self.connector = Connector(CASE.worker_node, heartbeat=0)


class KnowsOneNode(AcksEach):
    """Sloppy: waits for its node, although the other nodes could serve it."""

    def __init__(self):
        self.connector = Connector(0, urls=[URLS[CASE.worker_node]])


class SharesConnection(AcksEach):
    """Sloppy: publishes on the connection that it consumes on, so a resource alarm also blocks its acks."""

    def open(self, connection):
        super().open(connection)
        self.status = connection.channel()

    def ack(self, delivery):
        text = f"finished {delivery.job}"
        self.status.basic_publish("work", "status", text.encode(), persistent(text))
        super().ack(delivery)


if __name__ == "__main__":
    time.sleep(CASE.worker_delay)
    start_background_traffic()
    globals()[sys.argv[1]]().run()
