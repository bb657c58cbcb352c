#!/usr/bin/env python3
"""What existing programs declare and expect, on three real `warren serve` processes and an unmodified client.

Each function whose name begins with `check_` is one expectation; its docstring says which. Clients are connected to
different nodes wherever that could matter.

Needs pika (pip install pika). Uses free loopback ports and a temporary folder; stops only what it started.
"""

import argparse
import json
import os
import pathlib
import signal
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
import uuid

import pika
from pika.exceptions import ChannelClosedByBroker, ConnectionClosedByBroker

from pika_leader_kill import NODES, Cluster, Failed
from ports import free_ports

PATIENCE = 20


def closed_with(channel, action):
    """The code with which the broker closes the channel upon the action; None if it does not."""
    try:
        action(channel)
    except ChannelClosedByBroker as error:
        return error.reply_code
    return None


def until(what, found, patience=PATIENCE):
    """Asks again until there is an answer."""
    deadline = time.monotonic() + patience
    while time.monotonic() < deadline:
        answer = found()
        if answer:
            return answer
        time.sleep(0.02)
    raise Failed(f"waited {patience} s for {what}")


def got(channel, queue):
    """The next message's body, once there is one."""
    return until(f"a message in {queue}", lambda: channel.basic_get(queue, auto_ack=True)[2])


def check_delayed(cluster):
    """A delayed exchange keeps a message for as long as its header says, and routes the others at once."""
    connection = cluster.connect("n1")
    channel = connection.channel()
    channel.confirm_delivery()
    channel.exchange_declare("later", "x-delayed-message", durable=True, arguments={"x-delayed-type": "topic"})
    queue = channel.queue_declare("reminders", durable=True).method.queue
    channel.queue_bind(queue, "later", "mail.*")
    began = time.monotonic()
    for delay in (1500, 500, 0):
        properties = pika.BasicProperties(headers={"x-delay": delay}, delivery_mode=2)
        channel.basic_publish("later", "mail.new", str(delay).encode(), properties, mandatory=True)
    other = cluster.connect("n3").channel()
    arrived = []
    while len(arrived) < 3:
        _, properties, body = until("a message that was due", lambda: found(other.basic_get(queue, auto_ack=True)))
        arrived.append((int(body), properties.headers["x-delay"], time.monotonic() - began))
    if [body for body, _, _ in arrived] != [0, 500, 1500] or [delay for _, delay, _ in arrived] != [0, -500, -1500]:
        raise Failed(f"they came as {arrived}")
    if early := [body for body, _, after in arrived if after < body / 1000]:
        raise Failed(f"{early} came before their time: {arrived}")
    refused = closed_with(connection.channel(), lambda it: it.exchange_declare("later2", "x-delayed-message"))
    if refused != 406:
        raise Failed(f"a delayed exchange without a type to route by was answered with {refused}")
    channel.exchange_delete("later")
    channel.queue_delete(queue)


def check_stream_offset(cluster):
    """A consumer that takes the queue for a stream is refused; an argument of its own is not."""
    connection = cluster.connect("n1")
    queue = connection.channel().queue_declare("", exclusive=True).method.queue
    for argument, expected in (("x-stream-offset", 406), ("x-own", None)):
        consume = lambda channel: channel.basic_consume(queue, print, arguments={argument: "first"})
        assert closed_with(connection.channel(), consume) == expected
    connection.close()


def check_no_prefetch(cluster):
    """A consumer without a prefetch gets all there is, acked or not, and leaves something for one that comes later."""
    channel = cluster.connect("n1").channel()
    queue = channel.queue_declare("long", durable=True).method.queue
    # More than the buffers of a socket take.
    count, body = 12000, b"m" * 2000
    for _ in range(count):
        channel.basic_publish("", queue, body)
    until("all messages", lambda: channel.queue_declare(queue, passive=True).method.message_count == count)
    greedy, late = cluster.connect("n2").channel(), cluster.connect("n3").channel()
    greedy.basic_consume(queue, lambda *_: None)
    if not late.basic_get(queue, auto_ack=True)[0]:
        raise Failed("the first consumer was given everything at once")
    greedy.close()
    patient, got = cluster.connect("n2").channel(), []
    for method, _, _ in patient.consume(queue, inactivity_timeout=PATIENCE):
        if method is None:
            raise Failed(f"only {len(got)} of {count - 1} messages came")
        got.append(method.delivery_tag)
        if len(got) == count - 1:
            break
    patient.basic_ack(0, multiple=True)
    patient.cancel()
    until("the last ack", lambda: channel.queue_delete(queue, if_empty=True) is not None)


def found(answer):
    """A message that `basic.get` found, or None."""
    return answer if answer[0] else None


def check_exclusive(cluster):
    """An exclusive queue takes messages from anybody, serves its own connection only, and goes with it."""
    owner, other = cluster.connect("n1"), cluster.connect("n2")
    channel = owner.channel()
    name = channel.queue_declare("", exclusive=True).method.queue
    publisher = other.channel()
    publisher.confirm_delivery()
    publisher.basic_publish("", name, b"hello", mandatory=True)
    assert got(channel, name) == b"hello"
    for action in (
        lambda it: it.queue_declare(name, passive=True),
        lambda it: it.queue_declare(name, exclusive=True),
        lambda it: it.basic_get(name),
        lambda it: it.basic_consume(name, print),
        lambda it: it.queue_bind(name, "amq.fanout"),
        lambda it: it.queue_purge(name),
        lambda it: it.queue_delete(name),
    ):
        assert closed_with(other.channel(), action) == 405
    channel.queue_declare(name, exclusive=True)
    assert closed_with(owner.channel(), lambda it: it.queue_declare(name)) == 405
    channel.queue_declare("mine", exclusive=True)
    assert closed_with(other.channel(), lambda it: it.queue_declare("mine", exclusive=True)) == 405
    owner.close()
    assert closed_with(other.channel(), lambda it: it.queue_declare(name, passive=True)) == 404
    other.channel().queue_declare("mine", exclusive=True)
    other.close()


def check_paused(cluster):
    """A node that stood still, as a virtual machine does that is moved, sends the clients away whose queues are gone."""
    connection, other = cluster.connect("n3", heartbeat=0), cluster.connect("n3", heartbeat=0)
    channel = connection.channel()
    queue = channel.queue_declare("", exclusive=True).method.queue
    channel.queue_bind(queue, "amq.topic", "news")
    channel.basic_consume(queue, print)
    durable = other.channel().queue_declare("stays", durable=True).method.queue
    process = cluster.process["n3"]
    process.send_signal(signal.SIGSTOP)
    try:
        until("the queue to be given up", lambda: "n3 is unreachable: its transient queues" in "".join(
            cluster.plain_log(node) for node in ("n1", "n2")), patience=60 + PATIENCE)
    finally:
        process.send_signal(signal.SIGCONT)
    try:
        until("an end of the connection", lambda: connection.process_data_events(0.1))
    except ConnectionClosedByBroker as closed:
        assert closed.reply_code == 320, closed
    assert other.channel().queue_delete(durable).method.message_count == 0
    other.close()


def check_returned(cluster):
    """What is published through one node to a queue that was just deleted through another comes back."""
    owner, other = cluster.connect("n1"), cluster.connect("n2")
    channel, publisher = owner.channel(), other.channel()
    publisher.confirm_delivery()
    for _ in range(200):
        name = channel.queue_declare("", exclusive=True).method.queue
        channel.queue_bind(name, "amq.topic", name)
        channel.queue_delete(name)
        for exchange in ("", "amq.topic"):
            try:
                publisher.basic_publish(exchange, name, b"late", mandatory=True)
                raise AssertionError(f"confirmed, and kept nowhere, through the exchange '{exchange}'")
            except pika.exceptions.UnroutableError:
                pass
    owner.close()
    other.close()


def check_auto_delete(cluster):
    """A queue that is not durable serves consumers on every node, and an auto-delete one goes after the last."""
    owner, other = cluster.connect("n1"), cluster.connect("n3")
    for durable in (False, True):
        name = f"auto-{uuid.uuid4()}"
        owner.channel().queue_declare(name, auto_delete=True, durable=durable)
        channel = other.channel()
        seen = []
        tag = channel.basic_consume(name, lambda *it: (seen.append(it[3]), it[0].basic_ack(it[1].delivery_tag)))
        for number in range(100):
            channel.basic_publish("", name, b"%d" % number)
        until("the messages", lambda: other.process_data_events(0) or len(seen) == 100)
        assert seen == [b"%d" % number for number in range(100)]
        assert channel.queue_declare(name, passive=True).method.consumer_count == 1
        channel.basic_cancel(tag)
        until("the queue to go", lambda: closed_with(owner.channel(), lambda it: it.queue_declare(name, passive=True)) == 404)
    owner.close()
    other.close()


def check_rpc(cluster):
    """A server and its client, each on a node of its own, with a reply queue for each call."""
    server, client = cluster.connect("n2"), cluster.connect("n3")
    requests = server.channel()
    requests.queue_declare("rpc", durable=True)

    def answer(channel, method, properties, body):
        reply = pika.BasicProperties(correlation_id=properties.correlation_id)
        channel.basic_publish("", properties.reply_to, body[::-1], reply)
        channel.basic_ack(method.delivery_tag)

    requests.basic_consume("rpc", answer)
    calls = client.channel()
    for number in range(50):
        replies = calls.queue_declare("", exclusive=True).method.queue
        calls.basic_publish("", "rpc", b"%03d" % number, pika.BasicProperties(reply_to=replies))
        body = until("the answer", lambda: server.process_data_events(0) or calls.basic_get(replies, True)[2])
        assert body == (b"%03d" % number)[::-1]
        calls.queue_delete(replies)
    server.close()
    client.close()


def check_routing(cluster):
    """Topics, headers, exchanges bound to exchanges, an alternate one, and copies by CC and BCC."""
    owner, other = cluster.connect("n1"), cluster.connect("n2")
    channel, publisher = owner.channel(), other.channel()
    names = [channel.queue_declare("", exclusive=True).method.queue for _ in range(4)]
    by_topic, by_header, rest, blind = names
    channel.exchange_declare("rest", "fanout", internal=True, auto_delete=True)
    channel.exchange_declare("news", "topic", arguments={"alternate-exchange": "rest"})
    channel.exchange_declare("typed", "headers")
    channel.exchange_bind("typed", "news", "*.typed")
    channel.queue_bind(by_topic, "news", "sport.#")
    channel.queue_bind(by_header, "typed", arguments={"x-match": "any", "kind": "a", "size": 3})
    channel.queue_bind(rest, "rest")

    publisher.basic_publish("news", "sport.typed", b"both", pika.BasicProperties(headers={"size": 3}))
    publisher.basic_publish("news", "weather", b"nobody", pika.BasicProperties(headers={"CC": ["x"], "BCC": ["y"]}))
    assert [got(channel, name) for name in (by_topic, by_header, rest)] == [b"both", b"both", b"nobody"]
    copies = pika.BasicProperties(headers={"CC": [by_header], "BCC": [blind]})
    publisher.basic_publish("", by_topic, b"copied", copies)
    for name in (by_topic, by_header, blind):
        _, properties, body = until("a copy", lambda: (lambda found: found[0] and found)(channel.basic_get(name, True)))
        assert (body, properties.headers) == (b"copied", {"CC": [by_header]})
    assert closed_with(other.channel(), lambda it: (it.confirm_delivery(), it.basic_publish("rest", "", b""))) == 403
    channel.queue_unbind(rest, "rest")
    assert closed_with(owner.channel(), lambda it: it.exchange_declare("rest", passive=True)) == 404
    for exchange in ("news", "typed"):
        channel.exchange_delete(exchange)
    owner.close()
    other.close()


def check_dead_letters(cluster):
    """What is rejected, too old, too much or returned too often goes where the queue says, with its story."""
    connection, other = cluster.connect("n1"), cluster.connect("n2")
    for durable in (True, False):
        channel = connection.channel()
        name, dead = f"work-{uuid.uuid4()}", f"dead-{uuid.uuid4()}"
        channel.queue_declare(dead, durable=not durable)
        limits = {"x-max-length": 2, "x-delivery-limit": 1, "x-message-ttl": 60000}
        target = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead}
        channel.queue_declare(name, durable=durable, arguments=limits | target)
        publisher = other.channel()
        publisher.confirm_delivery()

        def death(body, reason, at_once=False):
            get = lambda: (lambda it: it[0] and it)(channel.basic_get(dead, True))
            _, properties, found = get() if at_once else until(reason, get)
            entry = properties.headers["x-death"][0]
            assert (found, entry["reason"], entry["queue"], entry["count"]) == (body, reason, name, 1), (found, entry)
            assert (entry["exchange"], entry["routing-keys"]) == ("", [name])
            assert properties.headers["x-first-death-queue"] == name and properties.expiration is None

        publisher.basic_publish("", name, b"old", pika.BasicProperties(expiration="50"))
        death(b"old", "expired")
        publisher.basic_publish("", name, b"bad")
        channel.basic_reject(channel.basic_get(name)[0].delivery_tag, requeue=False)
        # On the same channel, who rejects it finds it there.
        death(b"bad", "rejected", at_once=True)
        for body in (b"1", b"2", b"3"):
            publisher.basic_publish("", name, body)
        death(b"1", "maxlen")
        for _ in range(2):
            method = until("the second", lambda: channel.basic_get(name)[0])
            channel.basic_nack(method.delivery_tag, requeue=True)
        death(b"2", "delivery_limit")
        assert got(channel, name) == b"3"
        full = channel.queue_declare("", arguments={"x-max-length": 1, "x-overflow": "reject-publish"}).method.queue
        publisher.basic_publish("", full, b"fits")
        try:
            publisher.basic_publish("", full, b"too much")
            raise Failed("a full queue took a message")
        except pika.exceptions.NackError:
            pass
        for queue in (name, dead, full):
            channel.queue_delete(queue)
    connection.close()
    other.close()


def check_expiry_under_publishes(cluster):
    """Publishing is no use of a queue, through whichever node."""
    owner, other = cluster.connect("n1"), cluster.connect("n2")
    name = f"abandoned-{uuid.uuid4()}"
    owner.channel().queue_declare(name, arguments={"x-expires": 1000})
    channel = other.channel()
    channel.confirm_delivery()

    def comes_back():
        try:
            channel.basic_publish("", name, b"", mandatory=True)
        except pika.exceptions.UnroutableError:
            return True
        return False

    until("the queue to expire", comes_back)
    owner.close()
    other.close()


def check_order(cluster):
    """Priorities, a single active consumer, one that wants to be alone, and a limit over a whole channel."""
    connection = cluster.connect("n2")
    for durable in (True, False):
        channel = connection.channel()
        name = f"order-{uuid.uuid4()}"
        channel.queue_declare(name, durable=durable, arguments={"x-max-priority": 5, "x-single-active-consumer": True})
        for priority in (0, 9, 1, 5, 0):
            channel.basic_publish("", name, b"%d" % priority, pika.BasicProperties(priority=priority))
        bodies = [got(channel, name) for _ in range(5)]
        assert bodies == [b"9", b"5", b"1", b"0", b"0"], bodies
        seen = {"a": 0, "b": 0}

        def count(_, method, *rest):
            seen[method.consumer_tag] += 1

        for tag in seen:
            channel.basic_consume(name, count, auto_ack=True, consumer_tag=tag)
        for _ in range(4):
            channel.basic_publish("", name, b"x")
        until("four messages", lambda: connection.process_data_events(0) or sum(seen.values()) == 4)
        channel.basic_cancel("a")
        channel.basic_publish("", name, b"x")
        until("one more", lambda: connection.process_data_events(0) or sum(seen.values()) == 5)
        assert seen == {"a": 4, "b": 1}, seen
        assert closed_with(connection.channel(), lambda it: it.basic_consume(name, print, exclusive=True)) == 403
        channel.queue_delete(name)

    shared = connection.channel()
    shared.basic_qos(prefetch_count=3, global_qos=True)
    held = []
    for name in ("first", "second"):
        shared.queue_declare(name, exclusive=True)
        for _ in range(3):
            shared.basic_publish("", name, b"x")
        shared.basic_consume(name, lambda _, method, *rest: held.append(method.delivery_tag))
    until("three", lambda: connection.process_data_events(0.3) or len(held) == 3)
    connection.process_data_events(0.3)
    assert len(held) == 3, held
    shared.basic_ack(held[0])
    until("the fourth", lambda: connection.process_data_events(0) or len(held) == 4)
    connection.close()


def check_transactions(cluster):
    """What is published and acked counts once it is committed, and not at all if it is rolled back."""
    connection = cluster.connect("n3")
    channel, other = connection.channel(), connection.channel()
    name = channel.queue_declare("", exclusive=True).method.queue
    channel.tx_select()
    for end, ready in ((channel.tx_rollback, 0), (channel.tx_commit, 2)):
        channel.basic_publish("", name, b"1")
        channel.basic_publish("", name, b"2")
        assert other.queue_declare(name, passive=True).method.message_count == 0
        end()
        assert other.queue_declare(name, passive=True).method.message_count == ready
    tag = channel.basic_get(name)[0].delivery_tag
    channel.basic_ack(tag)
    channel.tx_rollback()
    channel.basic_ack(tag)
    channel.tx_commit()
    assert closed_with(channel, lambda it: (it.basic_ack(tag), it.tx_commit())) == 406
    assert other.queue_declare(name, passive=True).method.message_count == 1
    connection.close()


def check_direct_replies(cluster):
    """`amq.rabbitmq.reply-to` needs no queue, also from node to node."""
    server, client = cluster.connect("n1"), cluster.connect("n3")
    calls, answers = client.channel(), server.channel()
    requests = answers.queue_declare("", exclusive=True).method.queue
    replies = []
    calls.basic_consume("amq.rabbitmq.reply-to", lambda *it: replies.append(it[3]), auto_ack=True)
    calls.basic_publish("", requests, b"question", pika.BasicProperties(reply_to="amq.rabbitmq.reply-to"))
    _, properties, _ = until("the question", lambda: (lambda it: it[0] and it)(answers.basic_get(requests, True)))
    answers.queue_declare(properties.reply_to, passive=True)
    answers.confirm_delivery()
    answers.basic_publish("", properties.reply_to, b"answer", mandatory=True)
    until("the answer", lambda: client.process_data_events(0) or replies == [b"answer"])
    client.close()
    try:
        answers.basic_publish("", properties.reply_to, b"late", mandatory=True)
        raise Failed("nobody waits for that reply any more")
    except pika.exceptions.UnroutableError:
        pass
    server.close()


def check_expiry(cluster):
    """A queue that nobody uses goes after its time."""
    connection = cluster.connect("n1")
    for durable in (True, False):
        name = f"unused-{uuid.uuid4()}"
        connection.channel().queue_declare(name, durable=durable, arguments={"x-expires": 300})
        began = time.monotonic()
        gone = lambda it: (time.sleep(0.4), it.queue_declare(name, passive=True))
        until("its end", lambda: closed_with(connection.channel(), gone) == 404)
        assert time.monotonic() - began >= 0.3
    connection.close()


def check_tls(cluster):
    """Clients connect by TLS, with a certificate where one is asked for, to hosts whose names do not meet."""
    folder = cluster.folder
    files = {name: str(folder / f"{name}.pem") for name in ("certificate", "key")}
    subject = ["-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]

    def certify(certificate, key):
        command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", *subject]
        subprocess.run([*command, "-keyout", key, "-out", certificate], check=True, capture_output=True)

    certify(files["certificate"], files["key"])
    ports = free_ports(4)
    command = [cluster.binary, "serve", "--data", str(folder / "secure")]
    command += ["--http", f"127.0.0.1:{ports[3]}", "--http-tls"]
    addresses = [f"127.0.0.1:{port}" for port in ports]
    command += ["--listen", addresses[0], "--tls-listen", addresses[1], "--cluster-listen", addresses[2]]
    command += ["--vhost", "shop", "--tls-cert", files["certificate"], "--tls-key", files["key"], "--tls-client-ca", files["certificate"]]
    command += ["--tls-login", "common-name"]
    with open(folder / "secure.log", "wb") as log:
        cluster.process["secure"] = subprocess.Popen(command, stderr=log)
    until("a secure port", lambda: addresses[1] in (folder / "secure.log").read_text())
    browser = ssl.create_default_context(cafile=files["certificate"])
    with urllib.request.urlopen(f"https://127.0.0.1:{ports[3]}/health/live", context=browser, timeout=PATIENCE) as answer:
        assert answer.status == 200

    def connect(with_certificate, vhost="/", **login):
        context = ssl.create_default_context(cafile=files["certificate"])
        if with_certificate:
            context.load_cert_chain(files["certificate"], files["key"])
        options = pika.SSLOptions(context, "127.0.0.1")
        parameters = pika.ConnectionParameters("127.0.0.1", ports[1], vhost, ssl_options=options, **login)
        return pika.BlockingConnection(parameters)

    # The certificate names a user only once there is one.
    external = {"credentials": pika.credentials.ExternalCredentials()}
    try:
        connect(True, **external)
        raise Failed("a certificate of nobody was taken for a login")
    except pika.exceptions.ProbableAuthenticationError:
        pass
    api = f"https://127.0.0.1:{ports[3]}/api"
    for path, body in (("users/localhost", {"password_hash": "", "tags": ""}),
                       ("permissions/%2F/localhost", {"configure": ".*", "write": ".*", "read": ".*"})):
        headers = {"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q=", "Content-Type": "application/json"}
        request = urllib.request.Request(f"{api}/{path}", json.dumps(body).encode(), headers, method="PUT")
        urllib.request.urlopen(request, context=browser, timeout=PATIENCE).close()
    connect(True, **external).close()

    connection = connect(True)
    channel = connection.channel()
    name = channel.queue_declare("", exclusive=True).method.queue
    channel.basic_publish("", name, b"x" * 200_000)
    assert len(got(channel, name)) == 200_000

    shop = connect(True, "shop")
    there = shop.channel()
    target = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead", "x-message-ttl": 1}
    for where, arguments in ((channel, {}), (there, target)):
        assert where.queue_declare("same", arguments=arguments).method.queue == "same"
        where.queue_declare("dead")
        where.queue_bind("same", "amq.topic", "#")
    # What the broker names is as private to its host, and dies into its exchanges.
    named = there.queue_declare("", arguments=target).method.queue
    assert closed_with(connection.channel(), lambda it: it.queue_declare(named, passive=True)) == 404
    there.basic_publish("", named, b"named by the broker")
    assert got(there, "dead") == b"named by the broker"
    there.basic_publish("amq.topic", "any", b"of the shop")
    assert got(there, "dead") == b"of the shop"
    assert [channel.queue_declare(name, passive=True).method.message_count for name in ("same", "dead")] == [0, 0]
    shop.close()
    connection.close()
    try:
        connect(False)
        raise Failed("a client without a certificate was taken")
    except pika.exceptions.AMQPConnectionError:
        pass

    # The certificate is renewed as tools do it, one file after the other, and nobody starts the node again.
    shown = lambda: ssl.get_server_certificate(("127.0.0.1", ports[3])).strip()
    before = shown()
    renewed = {name: str(folder / f"renewed-{name}.pem") for name in files}
    certify(*renewed.values())
    after = pathlib.Path(renewed["certificate"]).read_text().strip()
    os.replace(renewed["certificate"], files["certificate"])
    until("a warning", lambda: shown() == before and "from before" in (folder / "secure.log").read_text())
    os.replace(renewed["key"], files["key"])
    until("the new certificate", lambda: shown() == after)
    until("the new certificate for clients", lambda: connect(True, **external).close() or True)


def check_many(cluster):
    """Exclusive queues are declared, used once and gone by the thousand."""
    connections = [cluster.connect(node) for node in NODES]
    channels = [connection.channel() for connection in connections]
    count, began = 600, time.monotonic()
    for number in range(count):
        channel = channels[number % len(channels)]
        name = channel.queue_declare("", exclusive=True).method.queue
        channel.basic_publish("", name, b"once")
        assert channel.basic_get(name, auto_ack=True)[2] == b"once"
        channel.queue_delete(name)
    print(f"  {count / (time.monotonic() - began):.0f} exclusive queues a second, one after the other")
    for connection in connections:
        connection.close()


def check_lost_node(cluster):
    """What lives on a node is gone with it: consumers elsewhere are told, and the name is free."""
    lost, other = cluster.connect("n3"), cluster.connect("n1")
    lost.channel().queue_declare("there")
    channel = other.channel()
    cancelled = []
    channel.add_on_cancel_callback(cancelled.append)
    channel.basic_consume("there", print)
    cluster.kill("n3")
    until("basic.cancel", lambda: other.process_data_events(0.05) or cancelled)
    assert closed_with(other.channel(), lambda it: it.queue_declare("there", passive=True)) == 404
    assert other.channel().queue_declare("there").method.message_count == 0
    other.close()
    cluster.start("n3")
    cluster.wait_ready("n3")


def check_exclusive_of_a_lost_node(cluster):
    """A client whose node is killed declares its exclusive queue again on another one, at once."""
    for _ in range(4):  # From the second time on, the node ends before all others have found it again.
        cluster.connect(NODES[2]).channel().queue_declare("pidbox", exclusive=True)
        cluster.kill(NODES[2])
        connection = cluster.connect(NODES[0])
        began = time.monotonic()
        connection.channel().queue_declare("pidbox", exclusive=True)
        took = time.monotonic() - began
        connection.close()
        cluster.start(NODES[2])
        cluster.wait_ready(NODES[2])
        assert took < 2, f"{took:.1f} s"


def check_farewell(cluster):
    """A node that is stopped has others lead its queues, and then tells its clients, who know what is safe."""
    publisher, confirmed, ends = cluster.connect("n2"), [], []
    channel = publisher.channel()
    channel.confirm_delivery()
    channel.queue_declare("farewell", durable=True)  # Whoever declares it leads it.

    def publish():
        try:
            while True:
                channel.basic_publish("", "farewell", b"good-bye")
                confirmed.append(1)
        except ConnectionClosedByBroker as error:
            ends.append(error.reply_code)

    thread = threading.Thread(target=publish)
    thread.start()
    until("confirms", lambda: len(confirmed) > 100)
    cluster.process["n2"].terminate()
    assert cluster.process["n2"].wait(timeout=PATIENCE) == 0
    thread.join()
    assert ends == [320]
    log = cluster.plain_log("n2")
    handed_over = log.index("no longer leads queue 'farewell' in vhost '/'")
    assert handed_over < log.index("CONNECTION_FORCED", log.index("stopping on SIGTERM"))
    connection = cluster.connect("n1")
    kept = connection.channel().queue_delete("farewell").method.message_count
    assert len(confirmed) <= kept <= len(confirmed) + 1, f"{len(confirmed)} confirmed, {kept} kept"
    connection.close()
    cluster.start("n2")
    cluster.wait_ready("n2")


def main(script):
    """Runs the checks among the globals of a script."""
    arguments = argparse.ArgumentParser(description=script["__doc__"], formatter_class=argparse.RawDescriptionHelpFormatter)
    arguments.add_argument("--warren", required=True, help="the binary")
    arguments.add_argument("only", nargs="*", help="names of checks, without check_")
    options = arguments.parse_args()
    checks = {name.removeprefix("check_"): check for name, check in script.items() if name.startswith("check_")}
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(options.warren, pathlib.Path(folder))
        try:
            for node in NODES:
                cluster.start(node)
            for node in NODES:
                cluster.wait_ready(node)
            for name in options.only or checks:
                began = time.monotonic()
                checks[name](cluster)
                print(f"ok  {name} ({time.monotonic() - began:.1f} s): {checks[name].__doc__}", flush=True)
        except Exception:
            for node in NODES:
                print(f"--- {node}\n{cluster.tail(node)}", file=sys.stderr)
            raise
        finally:
            cluster.stop()


if __name__ == "__main__":
    main(globals())
