"""Loopback ports for the servers that a test starts."""

import os
import socket

# Below those that the system gives to whoever connects somewhere: a node that starts late, or again, finds its port
# still free. Each process begins elsewhere, and no port is handed out twice.
FIRST, COUNT = 10_000, 20_000
candidates = (FIRST + (os.getpid() * 64 + offset) % COUNT for offset in range(COUNT))


def is_free(port):
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_ports(count):
    free = filter(is_free, candidates)
    return [next(free) for _ in range(count)]
