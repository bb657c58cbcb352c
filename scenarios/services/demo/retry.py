"""Sends one job through a queue that holds it for an hour, and acks it when it comes back."""

import struct

from amqp import Channel, long, short

HOUR_MS = 3_600_000


def main() -> None:
    channel = Channel("jobs")
    channel.socket.settimeout(None)
    channel.consume()
    arguments = [
        short("x-queue-type") + b"S" + long(b"quorum"),
        short("x-message-ttl") + b"I" + struct.pack(">i", HOUR_MS),
        short("x-dead-letter-exchange") + b"S" + long(b""),
        short("x-dead-letter-routing-key") + b"S" + long(b"jobs"),
    ]
    channel.queue = short("retry")
    channel.call(50, 10, b"\0\0" + channel.queue + b"\2" + long(b"".join(arguments)))  # queue.declare
    channel.publish("job-1")
    while True:
        tag, job = channel.receive()
        channel.ack(tag)
        print("retried", job)


main()
