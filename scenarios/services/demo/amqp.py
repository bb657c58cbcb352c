"""Just enough AMQP 0-9-1 for the demo, so that it needs no package. A real application uses a library such as pika."""

import os
import socket
import struct


def short(text: str) -> bytes:
    return bytes([len(text.encode())]) + text.encode()


def long(data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + data


class Channel:
    """One channel with confirms, on a new connection. Any unexpected reply raises ConnectionError."""

    def __init__(self, queue: str) -> None:
        self.queue = short(queue)
        self.socket = socket.socket()
        self.socket.connect((os.environ["AMQP_HOST"], int(os.environ["AMQP_PORT"])))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # Without heartbeats, only a timeout detects a node that has lost power.
        self.socket.settimeout(10)
        self.input = self.socket.makefile("rb")
        self.socket.sendall(b"AMQP\0\0\x09\x01")
        self.expect(10, 10)
        capabilities = short("capabilities") + b"F" + long(short("consumer_cancel_notify") + b"t\1")
        self.send(10, 11, long(capabilities) + short("PLAIN") + long(b"\0guest\0guest") + short("en_US"))
        self.send(10, 31, self.expect(10, 30)[:6] + b"\0\0")
        self.call(10, 40, short("/") + b"\0\0")  # connection.open
        self.call(20, 10, b"\0")  # channel.open
        self.call(85, 10, b"\0")  # confirm.select
        self.call(50, 10, b"\0\0" + self.queue + b"\2" + long(short("x-queue-type") + b"S" + long(b"quorum")))

    def publish(self, message_id: str) -> None:
        """Publishes a persistent message whose body is its id, and waits for the confirm."""
        body = message_id.encode()
        self.send(60, 40, b"\0\0\0" + self.queue + b"\0")
        self.write_frame(2, 1, struct.pack(">HHQHB", 60, 0, len(body), 0x1080, 2) + short(message_id))
        self.write_frame(3, 1, body)
        self.expect(60, 80)

    def consume(self) -> None:
        self.call(60, 10, struct.pack(">IHB", 0, 1, 0))  # basic.qos
        self.call(60, 20, b"\0\0" + self.queue + short("c") + b"\0" + long(b""))

    def receive(self) -> tuple[bytes, str]:
        """Returns the tag and the body of the next delivery."""
        tag = self.expect(60, 60)[2:10]
        self.read_frame()
        return tag, self.read_frame().decode(errors="replace")

    def ack(self, tag: bytes) -> None:
        self.send(60, 80, tag + b"\0")

    def call(self, class_id: int, method_id: int, arguments: bytes) -> None:
        self.send(class_id, method_id, arguments)
        self.expect(class_id, method_id + 1)

    def send(self, class_id: int, method_id: int, arguments: bytes) -> None:
        self.write_frame(1, 0 if class_id == 10 else 1, struct.pack(">HH", class_id, method_id) + arguments)

    def expect(self, class_id: int, method_id: int) -> bytes:
        payload = self.read_frame()
        if payload[:4] != struct.pack(">HH", class_id, method_id):
            raise ConnectionError(f"unexpected method {payload[:4].hex()}")
        return payload[4:]

    def write_frame(self, kind: int, channel: int, payload: bytes) -> None:
        self.socket.sendall(struct.pack(">BH", kind, channel) + long(payload) + b"\xce")

    def read_frame(self) -> bytes:
        head = self.input.read(7)
        size = int.from_bytes(head[3:], "big") + 1
        rest = self.input.read(size)
        if len(rest) < size:
            raise ConnectionError("the connection was closed")
        return rest[:-1]
