"""Periodic messages that never end, like Celery's heartbeats and gossip. They are not jobs, and have no records."""

import functools
import threading

from client import CASE, PROCESS, Connector, Progress, persistent


def start_background_traffic():
    if CASE.background:
        connector = Connector(CASE.worker_node)
        progress = Progress(f"beats-{PROCESS}")
        session = functools.partial(beat, progress=progress)
        threading.Thread(target=connector.run, args=[session], daemon=True).start()


def beat(connection, progress):
    """Publishes a confirmed message every `CASE.beat` seconds, and consumes the messages of all workers."""
    channel = connection.channel()
    channel.exchange_declare("beats", "fanout", durable=True)
    if CASE.background == "gossip":
        declared = channel.queue_declare("", exclusive=True)
    else:
        declared = channel.queue_declare("beats", durable=True, arguments={"x-queue-type": "quorum"})
    name = declared.method.queue
    channel.queue_bind(name, "beats")
    channel.confirm_delivery()
    while True:
        if not channel.consumer_tags:
            channel.basic_consume(name, lambda _, method, *__: channel.basic_ack(method.delivery_tag))
        text = f"beat {progress.count} of {PROCESS}"
        channel.basic_publish("beats", "", text.encode(), persistent(text))
        progress.advance()
        connection.sleep(CASE.beat)
