"""Accepts each order after it has stored it in Redis and published it. With `check`, counts the stored orders."""

import http.server
import os
import socket
import sys

import amqp


def redis(command: str) -> bytes:
    """Returns the first line of the reply."""
    with socket.create_connection(("127.0.0.1", int(os.environ["REDIS_PORT"])), timeout=5) as connection:
        connection.sendall(f"AUTH {os.environ['REDIS_PASSWORD']}\r\n{command}\r\n".encode())
        replies = connection.makefile("rb")
        if replies.readline() != b"+OK\r\n":
            raise ConnectionError("Redis refused the password")
        return replies.readline()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_PUT(self) -> None:
        order = self.path.removeprefix("/orders/")
        try:
            status = 201 if redis(f"SADD orders {order}").startswith(b":") else 503
            channel = amqp.Channel("orders")
            channel.publish(order)
            channel.socket.close()
        except OSError:
            status = 503
        self.send_response(status if self.path.startswith("/orders/") else 404)
        self.end_headers()


if sys.argv[1:] == ["check"]:
    sys.exit(redis("SCARD orders") != b":3\r\n")
http.server.HTTPServer(("127.0.0.1", int(os.environ["FERRET_PORT"])), Handler).serve_forever()
