#!/usr/bin/env python3
"""Records which user may make which HTTP request on RabbitMQ, into data/http-rights/rabbitmq.txt.

The requests are read from that file: to add one, append `METHOD PATH [BODY] =>` and run this again.
`tests/it/management/rights.rs` holds Warren to the recorded answers.

Needs a throwaway RabbitMQ on loopback with the management plugin and the user guest. It creates and deletes users and
virtual hosts there. `collect_statistics_interval = 500` in rabbitmq.conf makes the run faster.
"""

import argparse
import base64
import http.client
import json
import pathlib
import socket
import struct
import time
import urllib.parse

DATA = pathlib.Path(__file__).parent / "data" / "http-rights"
HOME, FOREIGN = "home-vhost", "foreign-vhost"
USERS = ("untagged", "impersonator", "management", "restricted", "policymaker", "monitoring", "both", "administrator")
MARKERS = {"h": HOME, "f": FOREIGN, "n": "neighbour"}
TIMEOUT_SECONDS = 60
HEADER = """\
# Answers of RabbitMQ {version}, recorded by broker/tests/record_http_rights.py on the topology of setup.json.
# Every user has permissions in home-vhost only. "restricted" has the tag management and permissions that match no name;
# "both" has the tags monitoring and policymaker. {{mine}} is the user's own connection; {{neighbour}} and {{foreign}}
# are connections of the user neighbour to home-vhost and foreign-vhost.
# "ok" is any 2xx status. The letters after it say what the body mentions: h home-vhost, f foreign-vhost, n neighbour.
# Columns: {users}
"""


def short(text: str) -> bytes:
    return bytes([len(text)]) + text.encode()


def connect(port: int, user: str, vhost: str) -> socket.socket:
    """Opens an AMQP connection with one channel. The user neighbour also starts a consumer."""
    client = socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT_SECONDS)

    def send(channel: int, class_id: int, method_id: int, arguments: bytes) -> None:
        payload = struct.pack(">HH", class_id, method_id) + arguments
        client.sendall(struct.pack(">BHI", 1, channel, len(payload)) + payload + b"\xce")

    with client.makefile("rb") as frames:

        def receive() -> None:
            frames.read(struct.unpack(">BHI", frames.read(7))[2] + 1)

        client.sendall(b"AMQP\0\0\x09\x01")
        receive()
        login = f"\0{user}\0secret".encode()
        send(0, 10, 11, bytes(4) + short("PLAIN") + struct.pack(">I", len(login)) + login + short("en_US"))
        receive()
        send(0, 10, 31, struct.pack(">HIH", 16, 131072, 0))
        send(0, 10, 40, short(vhost) + bytes(2))
        receive()
        send(1, 20, 10, bytes(1))
        receive()
        if user == "neighbour":
            send(1, 60, 20, bytes(2) + short("consumed") + short("tag") + bytes(5))
            receive()
    return client


class Broker:
    def __init__(self, amqp_port: int, http_port: int) -> None:
        self.amqp_port, self.http_port = amqp_port, http_port
        self.clients: dict[tuple[str, str], socket.socket] = {}
        self.overview = json.loads(self.request("guest", "GET", "overview")[1])

    def request(self, user: str, method: str, path: str, body: str = "") -> tuple[int, str]:
        login = base64.b64encode(f"{user}:{'guest' if user == 'guest' else 'secret'}".encode()).decode()
        connection = http.client.HTTPConnection("127.0.0.1", self.http_port, timeout=TIMEOUT_SECONDS)
        headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
        connection.request(method, f"/api/{path}", body, headers)
        response = connection.getresponse()
        answer = response.status, response.read().decode()
        connection.close()
        return answer

    def restore_topology(self) -> None:
        status, text = self.request("guest", "POST", "definitions", (DATA / "setup.json").read_text())
        assert status < 300, text

    def reconnect(self) -> None:
        """Replaces all connections, and waits until the statistics show them."""
        for client in self.clients.values():
            client.close()
        logins = [(user, HOME) for user in (*USERS, "neighbour")] + [("neighbour", FOREIGN)]
        self.clients = {login: connect(self.amqp_port, *login) for login in logins}
        expected = {self.connection_name(*login) for login in logins}
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            channels = json.loads(self.request("guest", "GET", "channels")[1])
            consumers = json.loads(self.request("guest", "GET", "consumers")[1])
            if {channel["name"].removesuffix(" (1)") for channel in channels} == expected and len(consumers) == 2:
                return
            assert time.monotonic() < deadline, "the statistics do not show the connections"
            time.sleep(0.2)

    def connection_name(self, user: str, vhost: str) -> str:
        return f"127.0.0.1:{self.clients[user, vhost].getsockname()[1]} -> 127.0.0.1:{self.amqp_port}"

    def outcome(self, user: str, request: str) -> str:
        method, path, *body = request.split(" ", 2)
        names = {
            "node": self.overview["node"],
            "mine": self.connection_name(user, HOME),
            "neighbour": self.connection_name("neighbour", HOME),
            "foreign": self.connection_name("neighbour", FOREIGN),
        }
        path = path.format(**{key: urllib.parse.quote(name, safe="") for key, name in names.items()})
        status, text = self.request(user, method, path, *body)
        if status >= 300:
            return str(status)
        if method == "DELETE" or path == "users/bulk-delete":
            self.restore_topology()
        if method == "DELETE" and path.startswith(("connections/", "vhosts/")):
            self.reconnect()
        mentioned = "".join(letter for letter, name in MARKERS.items() if name in text)
        return f"ok:{mentioned}" if mentioned else "ok"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--amqp-port", type=int, required=True)
    parser.add_argument("--http-port", type=int, required=True)
    arguments = parser.parse_args()
    broker = Broker(arguments.amqp_port, arguments.http_port)
    broker.restore_topology()
    broker.reconnect()
    file = DATA / "rabbitmq.txt"
    requests = [line.split(" =>")[0] for line in file.read_text().splitlines() if not line.startswith("#")]
    lines = [f"{request} => {' '.join(broker.outcome(user, request) for user in USERS)}\n" for request in requests]
    header = HEADER.format(version=broker.overview["rabbitmq_version"], users=" ".join(USERS))
    file.write_text(header + "".join(lines))


if __name__ == "__main__":
    main()
