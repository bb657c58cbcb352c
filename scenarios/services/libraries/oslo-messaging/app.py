"""A notifier and a notification listener on oslo.messaging. Usage: app.py producer|worker"""

import logging
import os
import sys
import time

import oslo_messaging
from oslo_config import cfg

import jobs


class Endpoint:
    def info(self, _context: object, _publisher: str, _event: str, job: str, _metadata: object) -> None:
        jobs.do(job)


class ErrorCounter(logging.Handler):
    """Counts the notifications that were not sent. A notifier reports them only in its log."""

    count = 0

    def emit(self, record: logging.LogRecord) -> None:
        self.count += 1


def consume(transport: oslo_messaging.Transport) -> None:
    targets = [oslo_messaging.Target(topic="jobs")]
    listener = oslo_messaging.get_notification_listener(transport, targets, [Endpoint()], allow_requeue=True)
    listener.start()
    listener.wait()


def produce(transport: oslo_messaging.Transport) -> None:
    errors = ErrorCounter(logging.ERROR)
    logging.getLogger("oslo_messaging.notify").addHandler(errors)
    notifier = oslo_messaging.Notifier(transport, "producer", driver="messagingv2", topics=["jobs"], retry=-1)
    for job in jobs.NAMES:
        while True:
            errors.count = 0
            notifier.info({}, "job", job)
            if errors.count == 0:
                break
            time.sleep(1)
        jobs.mark_sent(job)
        time.sleep(jobs.INTERVAL_SECONDS)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    cfg.CONF(["--config-file", "oslo.conf"])
    url = os.environ["AMQP_URL"].replace("amqp:", "rabbit:") + "/"
    run = consume if sys.argv[1] == "worker" else produce
    run(oslo_messaging.get_notification_transport(cfg.CONF, url=url))
