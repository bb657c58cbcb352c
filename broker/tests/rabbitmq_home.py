"""Finds the programs of the RabbitMQ installation that RABBITMQ_HOME names."""

import os
import pathlib
import sys


def find(pattern: str) -> str:
    home = os.environ.get("RABBITMQ_HOME")
    found = sorted(pathlib.Path(home).glob(pattern)) if home else []
    if not found:
        sys.exit(f"no {pattern} in RABBITMQ_HOME ({home or 'not set'}): set it to the folder of RabbitMQ 4.2.5")
    return str(found[0])


def server_command() -> list[str]:
    return [find("sbin/rabbitmq-server")]


def admin_command() -> list[str]:
    """rabbitmqadmin v1, which is part of the management plugin."""
    return [sys.executable, find("plugins/rabbitmq_management-*/priv/www/cli/rabbitmqadmin")]
