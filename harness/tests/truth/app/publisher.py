"""The generated publishers. The argument names the class to run. Each has `CASE.jobs` jobs to publish, in order."""

import sys
import time

from client import (
    BROKER_ERRORS,
    CASE,
    Connector,
    Progress,
    declare,
    persistent,
    pika,
    record,
)

JOBS = [f"job-{number}" for number in range(1, CASE.jobs + 1)]


class ConfirmsEach:
    """Careful: keeps each job until its confirm, across lost connections and kills."""

    mandatory = True

    def __init__(self):
        self.connector = Connector(CASE.publisher_node)
        self.progress = Progress("outbox")

    def remaining(self):
        return JOBS[self.progress.count :]

    def run(self):
        self.connector.run(self.session)

    def session(self, connection):
        channel = self.open(connection)
        for job in self.remaining():
            self.publish(channel, job)
            connection.sleep(CASE.pace)

    def open(self, connection):
        channel = connection.channel()
        declare(channel)
        channel.confirm_delivery()
        return channel

    def publish(self, channel, job):
        self.send(channel, job)
        self.confirmed(job)

    def send(self, channel, job):
        properties = persistent(self.message_id(job))
        key = "jbos" if job == CASE.misrouted_job else "jobs"
        record("sent", job)
        try:
            channel.basic_publish("work", key, job.encode(), properties, mandatory=self.mandatory)
        except (pika.exceptions.NackError, pika.exceptions.UnroutableError):
            record("refused", job)
            raise

    def confirmed(self, job):
        record("confirmed", job)
        self.progress.advance()

    def message_id(self, job):
        return job


class ResendsUnderNewId(ConfirmsEach):
    """Careful: each attempt has the same body and a new `message_id`."""

    def message_id(self, job):
        return f"attempt-{time.time_ns()}"


class ConnectsOnDemand(ConfirmsEach):
    """Careful: has a connection only while it publishes two jobs."""

    def run(self):
        while self.remaining():
            time.sleep(CASE.idle)
            self.connector.run(self.session)

    def session(self, connection):
        channel = self.open(connection)
        for job in self.remaining()[:2]:
            self.publish(channel, job)


class StaysConnected(ConfirmsEach):
    """Careful: a server that keeps an idle connection after its last job."""

    def session(self, connection):
        super().session(connection)
        while True:
            connection.process_data_events(None)


class CommitsBatches(ConfirmsEach):
    """Careful: publishes two jobs in each transaction."""

    def session(self, connection):
        channel = connection.channel()
        declare(channel)
        channel.tx_select()
        while batch := self.remaining()[:2]:
            for job in batch:
                self.send(channel, job)
            self.commit(channel, batch)
            connection.sleep(CASE.pace)

    def commit(self, channel, batch):
        channel.tx_commit()
        for job in batch:
            self.confirmed(job)


class Pipelines(ConfirmsEach):
    """Careful: sends all jobs without waiting, and sends the unconfirmed ones again on a new connection."""

    def run(self):
        self.connector.run(lambda connection: declare(connection.channel()))
        self.unconfirmed = self.remaining()
        while self.unconfirmed:
            self.connection = pika.SelectConnection(
                self.connector.next_node(),
                on_open_callback=lambda connection: connection.channel(on_open_callback=self.on_channel),
                on_open_error_callback=lambda connection, _: connection.ioloop.stop(),
                on_close_callback=lambda connection, _: connection.ioloop.stop(),
            )
            self.connection.ioloop.start()
            if self.unconfirmed:
                self.connector.back_off()

    def on_channel(self, channel):
        self.in_flight = dict(enumerate(self.unconfirmed, start=1))
        channel.add_on_close_callback(lambda *_: self.close())
        channel.confirm_delivery(self.on_answer, callback=lambda _: self.send_all(channel))

    def send_all(self, channel):
        for job in self.in_flight.values():
            self.send(channel, job)

    def on_answer(self, frame):
        answer = frame.method
        first_tag = 1 if answer.multiple else answer.delivery_tag
        for tag in range(first_tag, answer.delivery_tag + 1):
            job = self.in_flight.pop(tag, None)
            if job and isinstance(answer, pika.spec.Basic.Ack):
                record("confirmed", job)
                self.unconfirmed.remove(job)
        while self.remaining() and self.remaining()[0] not in self.unconfirmed:
            self.progress.advance()
        if not self.in_flight:
            self.close()

    def close(self):
        if self.connection.is_open:
            self.connection.close()


class NoConfirms(ConfirmsEach):
    """Sloppy: treats a job as delivered once the library has it."""

    mandatory = False

    def session(self, connection):
        channel = connection.channel()
        declare(channel)
        batch = self.remaining()
        for job in batch:
            self.progress.advance()
            self.send(channel, job)
            connection.sleep(CASE.pace)
        # The broker's answer to the close proves that it has read the publishes before it.
        channel.close()
        for job in batch:
            record("flushed", job)


class NotMandatory(ConfirmsEach):
    """Sloppy: the broker confirms and drops an unroutable job."""

    mandatory = False


class IgnoresRefusals(ConfirmsEach):
    """Sloppy: continues with the next job after a nack or a return."""

    def publish(self, channel, job):
        try:
            super().publish(channel, job)
        except (pika.exceptions.NackError, pika.exceptions.UnroutableError):
            self.progress.advance()


class NeverResends(ConfirmsEach):
    """Sloppy: reconnects, but forgets the job that had no confirm."""

    def publish(self, channel, job):
        self.progress.advance()
        self.send(channel, job)
        record("confirmed", job)


class GivesUp(ConfirmsEach):
    """Sloppy: exits with status 0 when it loses its connection."""

    def run(self):
        try:
            self.connector.run_once(self.session)
        except BROKER_ERRORS as error:
            print("giving up after", repr(error), flush=True)


class KeepsOldChannel(GivesUp):
    """Sloppy: reconnects, but never publishes on the new connection."""

    def run(self):
        super().run()
        self.connector.run(lambda connection: connection.sleep(3600))


class ForgetsLastCommit(CommitsBatches):
    """Sloppy: closes its channel with the last transaction open."""

    def commit(self, channel, batch):
        if JOBS[-1] not in batch:
            super().commit(channel, batch)
            return
        channel.close()
        for job in batch:
            record("flushed", job)
            self.progress.advance()


if __name__ == "__main__":
    for intended in JOBS:
        record("intended", intended)
    globals()[sys.argv[1]]().run()
