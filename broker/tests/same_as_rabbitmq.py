#!/usr/bin/env python3
"""One node of Warren and one of RabbitMQ, asked the same: by rabbitmqadmin, and as people's tools ask.

Every answer must be the same to the letter. Needs RabbitMQ 4.2.5 in RABBITMQ_HOME, and its Erlang in PATH. Uses
free loopback ports and a temporary folder; stops only what it started.

Usage: broker/tests/with_pika.sh same_as_rabbitmq.py [WARREN_BINARY]
"""

import argparse
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import time

import pika

import rabbitmq_4
from http_calls import KEDA, TERRAFORM, answer, send, without_classic_type
from ports import free_ports
from rabbitmq_home import admin_command, server_command

PATIENCE = 120
# RabbitMQ counts what is in its queues every five seconds unless told otherwise.
COUNTED = 30

GUEST = ("guest", "guest")

CHANGES = [
    "declare vhost name=shop",
    "declare user name=app password=secret tags=management",
    "declare user name=stranger password=secret tags=",
    "declare permission vhost=/ user=app configure=^app write=^(app|amq\\.default|events) read=.*",
    "declare permission vhost=/ user=nobody configure= write= read=",
    "declare exchange name=events type=topic",
    "declare exchange name=events type=fanout",
    "declare exchange name=odd type=strange",
    "declare queue name=orders arguments={\"x-max-length\":100}",
    "declare queue name=orders",
    "declare queue name=wrong arguments={\"x-max-length\":-1}",
    "declare queue name=app.brief durable=false",
    "declare binding source=events destination=orders routing_key=order.#",
    "declare binding source=events destination=nowhere routing_key=order.#",
    "declare policy name=short pattern=^app definition={\"message-ttl\":600000,\"max-length\":5} apply-to=queues",
    "declare operator_policy name=most pattern=.* definition={\"max-length\":50} apply-to=queues",
    "publish exchange=events routing_key=order.new payload=hello properties={\"delivery_mode\":2}",
    "publish exchange=events routing_key=nobody payload=hello",
    "publish exchange=missing routing_key=x payload=hello",
    "get queue=orders count=2",
    "get queue=missing",
]

# What is wrong is said in the words of Erlang there, and of people here.
REFUSED = [
    "declare policy name=wrong pattern=^app definition={\"max-lenght\":5}",
    "declare policy name=wrong pattern=^app definition={\"max-length\":\"5\"}",
    "declare policy name=wrong pattern=( definition={\"max-length\":5}",
]

LISTS = [
    "list vhosts name",
    "list users name tags",
    "list permissions",
    "list exchanges vhost name type durable auto_delete internal policy",
    "list queues vhost name durable auto_delete messages arguments",
    "list bindings",
    "list policies",
    "list operator_policies",
    "list topic_permissions",
]

ENDS = [
    "get queue=orders ackmode=ack_requeue_false",
    "purge queue name=orders",
    "delete policy name=short",
    "delete policy name=short",
    "delete binding source=events destination_type=queue destination=orders properties_key=order.%23",
    "delete queue name=orders",
    "delete queue name=orders",
    "delete exchange name=events",
    "delete permission vhost=/ user=app",
    "delete user name=app",
    "delete user name=app",
    "delete vhost name=shop",
    "delete vhost name=shop",
]


class Broker:
    def __init__(self, command, amqp, http, **options):
        self.amqp, self.http = amqp, http
        self.process = subprocess.Popen(command, **options)

    def wait_ready(self):
        deadline = time.monotonic() + PATIENCE
        while time.monotonic() < deadline:
            assert self.process.poll() is None, "a broker ended by itself"
            if self.admin("list vhosts name").startswith("+"):
                return
            time.sleep(0.2)
        sys.exit(f"no broker after {PATIENCE} s")

    def admin(self, words):
        command = [*admin_command(), "--host", "127.0.0.1", "--port", str(self.http), *words.split(" ")]
        done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
        # Warren has no exchange for its log.
        lines = f"{done.stdout}{done.stderr}".strip().splitlines()
        return "\n".join(line for line in lines if "amq.rabbitmq.log" not in line)

    def definitions(self, folder):
        file = folder / f"{self.http}.json"
        assert "Exported" in self.admin(f"export {file}")
        definitions = json.loads(file.read_text(), object_hook=without_classic_type)
        own = ("rabbit_version", "rabbitmq_version", "product_name", "product_version", "global_parameters")
        for name in (*own, "explanation", "original_cluster_name", "rabbitmq_definition_format"):
            definitions.pop(name, None)
        # Warren stores no descriptions or tags of virtual hosts, and omits the default type "classic".
        definitions["vhosts"] = [
            (it["name"], it.get("metadata", {}).get("default_queue_type", "classic")) for it in definitions["vhosts"]
        ]
        for user in definitions["users"]:
            # Each has a salt of its own, and Warren stores Argon2, which RabbitMQ lacks.
            del user["password_hash"], user["hashing_algorithm"]
        # Warren's first user is one of its settings, which are not exported.
        for name, field in (("users", "name"), ("permissions", "user")):
            definitions[name] = [item for item in definitions[name] if item[field] != "guest"]
        return {name: sorted(items, key=lambda item: json.dumps(item, sort_keys=True)) for name, items in definitions.items()}

    def connect(self, user, vhost="/"):
        credentials = pika.PlainCredentials(*user)
        return pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", self.amqp, vhost, credentials))


def warren(binary, folder):
    amqp, http, peers = free_ports(3)
    command = [
        binary, "serve", "--node", "n1", "--listen", f"127.0.0.1:{amqp}", "--http", f"127.0.0.1:{http}",
        "--peers", f"n1=127.0.0.1:{peers}", "--data", str(folder / "warren"),
    ]  # fmt: skip
    log = open(folder / "warren.log", "wb")
    return Broker(command, amqp, http, stdout=subprocess.DEVNULL, stderr=log)


def rabbitmq(folder):
    """RabbitMQ, and the program by which Erlang's nodes find each other."""
    command = server_command()
    amqp, http, nodes, mapper = free_ports(4)
    data = folder / "rabbitmq"
    data.mkdir()
    (data / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{amqp}\nmanagement.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {http}\n"
        "log.console = false\ncollect_statistics_interval = 500\n"
    )
    (data / "plugins").write_text("[rabbitmq_management].\n")
    environment = {
        **{name: value for name, value in os.environ.items() if not name.startswith("RABBITMQ_")},
        "HOME": str(data), "ERL_EPMD_ADDRESS": "127.0.0.1", "ERL_EPMD_PORT": str(mapper),
        "RABBITMQ_ALLOW_INPUT": "1", "RABBITMQ_NODENAME": "compared@localhost", "RABBITMQ_DIST_PORT": str(nodes),
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
        "RABBITMQ_MNESIA_BASE": str(data), "RABBITMQ_LOG_BASE": str(data),
        "RABBITMQ_CONFIG_FILE": str(data / "rabbitmq.conf"), "RABBITMQ_CONFIG_FILES": str(data / "none/*.conf"),
        "RABBITMQ_ADVANCED_CONFIG_FILE": str(data / "advanced.config"),
        "RABBITMQ_CONF_ENV_FILE": str(data / "rabbitmq-env.conf"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(data / "plugins"),
    }  # fmt: skip
    names = subprocess.Popen(["epmd", "-port", str(mapper), "-address", "127.0.0.1"], stdout=subprocess.DEVNULL)
    quiet = {"stdin": subprocess.PIPE, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    return Broker(command, amqp, http, env=environment, **quiet), names


def compare_rabbitmq_4(brokers, compare):
    def observe(broker, behaviour):
        with broker.connect(GUEST, rabbitmq_4.VHOST) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            return behaviour(channel)

    def types(broker, path, fields):
        return rabbitmq_4.field_types(json.loads(send(broker.http, "GET", path)[2]), fields)

    def message_stats(broker):
        stats = json.loads(send(broker.http, "GET", "vhosts/counted")[2]).get("message_stats", {})
        return {name: stats.get(name) for name in rabbitmq_4.MESSAGE_STATS.split()}

    for call in rabbitmq_4.DEFAULT_QUEUE_TYPE + rabbitmq_4.HEALTH_CHECKS:
        compare(f"{call[0]} {call[1]}", lambda broker: answer(broker.http, *call), COUNTED if call[0] == "GET" else 0)
    for behaviour in rabbitmq_4.BEHAVIOURS:
        compare(behaviour.__name__, lambda broker: observe(broker, behaviour))
    connections = [broker.connect(GUEST, rabbitmq_4.VHOST) for broker in brokers]
    for connection in connections:
        connection.channel().basic_consume("plain", lambda *_: None)
    for path, fields in rabbitmq_4.TYPED_FIELDS.items():
        compare(f"field types of {path}", lambda broker: types(broker, path, fields), COUNTED)
    for broker in brokers:
        send(broker.http, "PUT", "vhosts/counted", {})
        connections.append(broker.connect(GUEST, "counted"))
        channel = connections[-1].channel()
        channel.confirm_delivery()
        rabbitmq_4.counted_traffic(channel)
    compare("message_stats of a virtual host", message_stats, COUNTED)
    compare("close a user's connections", lambda broker: send(broker.http, "DELETE", "connections/username/guest")[0])
    compare("no connection is left", lambda broker: answer(broker.http, "GET", "connections", None, ("name",)), COUNTED)


def main():
    arguments = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--warren", required=True)
    binary = arguments.parse_args().warren
    differences = 0

    def compare(what, ask, patience=0):
        nonlocal differences
        deadline = time.monotonic() + patience
        answers = [ask(broker) for broker in brokers]
        while answers[0] != answers[1] and time.monotonic() < deadline:
            time.sleep(0.5)
            answers = [ask(broker) for broker in brokers]
        if answers[0] == answers[1]:
            return print(f"same       {what}")
        differences += 1
        print(f"DIFFERENT  {what}\n  Warren:   {answers[0]}\n  RabbitMQ: {answers[1]}")

    with tempfile.TemporaryDirectory() as folder:
        folder = pathlib.Path(folder)
        other, names = rabbitmq(folder)
        brokers = [warren(binary, folder), other]
        try:
            for broker in brokers:
                broker.wait_ready()
            for words in CHANGES:
                compare(words, lambda broker: broker.admin(words))
            for words in REFUSED:
                compare(words, lambda broker: broker.admin(words).splitlines()[0])
            for words in LISTS:
                compare(words, lambda broker: broker.admin(words), COUNTED)
            for call in KEDA + TERRAFORM:
                compare(f"{call[0]} {call[1]}", lambda broker: answer(broker.http, *call), COUNTED if call in KEDA else 0)
            exported = [broker.definitions(folder) for broker in brokers]
            for name in sorted(exported[0].keys() | exported[1].keys()):
                compare(f"export: {name}", lambda broker: exported[brokers.index(broker)].get(name))
            for words in ENDS:
                compare(words, lambda broker: broker.admin(words))
            # Each takes what the other one has exported.
            files = [str(folder / f"{broker.http}.json") for broker in reversed(brokers)]
            compare("import", lambda broker: broker.admin(f"import {files[brokers.index(broker)]}").split(" ")[0])
            compare("list queues name arguments", lambda broker: broker.admin("list queues name arguments"), COUNTED)
            compare_rabbitmq_4(brokers, compare)
        finally:
            for broker in brokers:
                broker.process.kill()
                broker.process.wait()
            names.kill()
            names.wait()
    print(f"{differences} differences")
    sys.exit(differences > 0)


if __name__ == "__main__":
    main()
