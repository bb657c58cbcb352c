"""A Celery task with confirms, late acks and a quorum queue. Run this file to send the jobs."""

import logging
import os
import time

from celery import Celery

import jobs

log = logging.getLogger(__name__)

app = Celery("app", broker=os.environ["AMQP_URL"])
app.conf.update(
    broker_channel_error_retry=True,
    broker_connection_max_retries=None,
    broker_connection_retry_on_startup=True,
    broker_transport_options={"confirm_publish": True},
    task_acks_late=True,
    task_default_queue="jobs",
    task_default_queue_type="quorum",
    task_reject_on_worker_lost=True,
    worker_cancel_long_running_tasks_on_connection_loss=True,
    worker_enable_remote_control=False,
)


@app.task(name="work", autoretry_for=[RuntimeError], default_retry_delay=0)
def work(job: str) -> None:
    jobs.do_or_fail(job)


def send(job: str) -> None:
    while True:
        try:
            work.apply_async([job], task_id=job, confirm_timeout=30)
            break
        except Exception:
            log.exception("sending %s again", job)
            time.sleep(1)
    jobs.mark_sent(job)


if __name__ == "__main__":
    for name in jobs.NAMES:
        send(name)
        time.sleep(jobs.INTERVAL_SECONDS)
