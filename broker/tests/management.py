"""Three real nodes, looked at and changed with RabbitMQ's own rabbitmqadmin and through the console in a browser.

Uses free loopback ports and a temporary folder; stops only what it started.
"""

import argparse
import json
import os
import pathlib
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
import urllib.request
import uuid

from selenium import webdriver
from selenium.common.exceptions import StaleElementReferenceException
from selenium.webdriver.chrome.options import Options
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By

from console_actions import check_actions
from console_diagnostics import check_diagnostics, start_consumers
from ports import free_ports
from rabbitmq_home import admin_command

NODES = ("n1", "n2", "n3")
PATIENCE = 30
# A name that a page must not take for its own.
TEXT = "<img src=x onerror=alert(1)>"


def until(what, found):
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        answer = found()
        if answer:
            return answer
        time.sleep(0.1)
    sys.exit(f"waited {PATIENCE} s for {what}")


class Cluster:
    def __init__(self, warren, folder, nodes=NODES):
        ports = free_ports(9)
        self.warren, self.folder, self.meeting = warren, folder, f"127.0.0.1:{ports[3]}"
        for name in ("secret", "other-secret"):
            (folder / name).write_text(f"{uuid.uuid4()}\n")
        self.http, self.amqp = dict(zip(nodes, ports)), dict(zip(nodes, ports[6:]))
        self.peers = peers = ",".join(f"{node}=127.0.0.1:{port}" for node, port in zip(nodes, ports[3:]))
        self.processes = {}
        for node, amqp in zip(nodes, ports[6:]):
            arguments = ["serve", "--node", node, "--listen", f"127.0.0.1:{amqp}", "--http", f"127.0.0.1:{self.http[node]}"]
            log = open(folder / f"{node}.log", "wb")
            command = [warren, *arguments, "--peers", peers, "--data", str(folder / node), "--secret", str(folder / "secret")]
            self.processes[node] = subprocess.Popen(command, stderr=log, stdout=subprocess.DEVNULL)

    def is_ready(self, node):
        try:
            return urllib.request.urlopen(f"http://127.0.0.1:{self.http[node]}/health/ready", timeout=5).status == 200
        except OSError:
            return False

    def takes_clients(self, node):
        try:
            socket.create_connection(("127.0.0.1", self.amqp[node]), timeout=5).close()
            return True
        except ConnectionRefusedError:
            return False

    def ctl(self, *arguments):
        """What `warren ctl` says, and whether it is content."""
        command = [self.warren, "ctl", "--within", "2s", "--cluster", self.meeting, *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
        return done.returncode == 0, done.stdout + done.stderr

    def stop(self):
        for process in self.processes.values():
            process.kill()
            process.wait()


def rabbitmqadmin(cluster, node, *arguments, fails=False):
    command = [*admin_command(), "--host", "127.0.0.1", "--port", str(cluster.http[node]), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    assert (done.returncode != 0) == fails, f"{arguments}: {done.stdout}{done.stderr}"
    return done.stdout + done.stderr


def start_ok(login):
    """The frame by which an AMQP client says who it is."""
    method = struct.pack(">HHI", 10, 11, 0) + b"\5PLAIN" + struct.pack(">I", len(login)) + login + b"\5en_US"
    return struct.pack(">BHI", 1, 0, len(method)) + method + b"\xce"


def check_strangers(cluster):
    """Who does not belong here is refused, the log says so once, and nothing stays behind."""
    def held():
        metrics = urllib.request.urlopen(f"http://127.0.0.1:{cluster.http['n1']}/metrics", timeout=5).read().decode()
        return int(next(line for line in metrics.splitlines() if line.startswith("rabbitmq_process_open_fds")).split()[1])

    def connect(port):
        return socket.create_connection(("127.0.0.1", port), timeout=PATIENCE)

    before = held()
    assert cluster.ctl("--secret", str(cluster.folder / "secret"), "members")[0]
    for wrong in ((), ("--secret", str(cluster.folder / "other-secret"))):
        done, said = cluster.ctl(*wrong, "members")
        assert not done, said
    peers = f"{cluster.peers},n4=127.0.0.1:{free_ports(1)[0]}"
    command = [cluster.warren, "serve", "--node", "n4", "--peers", peers, "--founders", ",".join(NODES), "--no-http"]
    command += ["--listen", "127.0.0.1:0", "--data", str(cluster.folder / "n4"), "--secret", str(cluster.folder / "other-secret")]
    stranger = cluster.processes["n4"] = subprocess.Popen(command, stderr=subprocess.DEVNULL)
    for login in (b"\0guest\0", b"\0guest\0wrong"):
        with connect(cluster.amqp["n1"]) as client:
            client.sendall(b"AMQP\0\0\x09\x01")
            client.recv(4096)
            client.sendall(start_ok(login))
            # Only clients that say that they understand a reason get one.
            assert client.recv(4096) == b""
    # They begin to say something, and never go on.
    silent = [connect(port) for port in (cluster.amqp["n1"], cluster.http["n1"], int(cluster.meeting.rsplit(":")[-1]))]
    for client in silent:
        client.sendall(b"A")
    for client in silent:
        try:
            while client.recv(4096):
                pass
        except ConnectionResetError:
            pass
        client.close()
    stranger.kill()
    stranger.wait()
    until("nothing to be held for strangers", lambda: held() <= before)
    log = (cluster.folder / "n1.log").read_text()
    assert log.count("it does not know this cluster's secret") == 1, log
    assert log.count("login as 'guest' refused") == 2, log


def check_rabbitmqadmin(cluster, folder):
    def admin(*arguments, **options):
        return rabbitmqadmin(cluster, "n1", *arguments, **options)

    def column(*arguments):
        return json.loads(rabbitmqadmin(cluster, "n2", "--format", "raw_json", "list", *arguments))

    admin("declare", "queue", "name=orders", 'arguments={"x-max-length": 1000}')
    admin("declare", "exchange", "name=events", "type=topic")
    admin("declare", "binding", "source=events", "destination=orders", "routing_key=order.#")
    admin("publish", "exchange=events", "routing_key=order.new", "payload=hello")
    assert "hello" in rabbitmqadmin(cluster, "n3", "get", "queue=orders")
    assert column("queues", "name", "messages") == [{"name": "orders", "messages": 1}]
    assert {"source": "events", "destination": "orders", "routing_key": "order.#"} in column(
        "bindings", "source", "destination", "routing_key"
    )
    assert "inequivalent arg" in admin("declare", "queue", "name=orders", fails=True)
    for listed in ("connections", "channels", "consumers", "exchanges", "users", "vhosts", "permissions", "nodes", "policies"):
        admin("list", listed)
    admin("show", "overview")
    limits = ("mem_used", "mem_limit", "disk_free", "disk_free_limit", "fd_used", "fd_total", "sockets_total")
    nodes = column("nodes", "name", *limits)
    assert [node["name"] for node in nodes] == list(NODES), nodes
    assert all(node[limit] > 0 for node in nodes for limit in limits), nodes
    admin("export", str(folder / "definitions.json"))
    admin("purge", "queue", "name=orders")
    admin("delete", "binding", "source=events", "destination_type=queue", "destination=orders", "properties_key=order.%23")
    admin("delete", "queue", "name=orders")
    admin("delete", "exchange", "name=events")
    assert column("queues") == []
    admin("import", str(folder / "definitions.json"))
    assert [queue["name"] for queue in column("queues")] == ["orders"]
    assert "order.#" in admin("list", "bindings")


def check_ctl(cluster):
    """What `rabbitmqctl` does every day, under its names."""
    def ctl(*arguments, fails=False):
        done, said = cluster.ctl("--secret", str(cluster.folder / "secret"), *arguments)
        assert done != fails, f"{arguments}: {said}"
        return said

    ctl("add_vhost", "shop")
    ctl("add_user", TEXT, "first")
    ctl("change_password", TEXT, "second")
    assert "already" in ctl("add_user", TEXT, "third", fails=True)
    ctl("set_user_tags", TEXT, "management")
    ctl("set_permissions", "-p", "shop", TEXT, "^a", ".*", "")
    assert any(line.split() == [*TEXT.split(), "^a", ".*"] for line in ctl("list_permissions", "-p", "shop").splitlines())
    login = ("--username", TEXT, "--password", "second", "--vhost", "shop")
    rabbitmqadmin(cluster, "n2", *login, "declare", "queue", "name=a/b c")
    assert "refused" in rabbitmqadmin(cluster, "n2", *login, "declare", "queue", "name=other", fails=True)
    ctl("set_topic_permissions", "-p", "shop", TEXT, "amq.topic", "^x", ".*")
    assert ctl("list_topic_permissions", "-p", "shop", "-s") == f"{TEXT}\tamq.topic\t^x\t.*\n"
    ctl("clear_topic_permissions", "-p", "shop", TEXT, "amq.topic")
    ctl("set_policy", "-p", "shop", "short", "^a", '{"max-length": 5}', "--apply-to", "queues")
    queues = json.loads(ctl("list_queues", "-p", "shop", "--json"))
    assert [(it["name"], it["policy"]) for it in queues] == [("a/b c", "short")], queues
    led = ctl("list_queues", "-p", "shop", "-s", "--online", "name").splitlines()
    assert led == [queue["name"] for queue in queues] and ctl("list_queues", "-p", "shop", "-s", "--offline") == ""
    leader = queues[0]["node"]
    assert (queues[0]["name"] in ctl("list_queues", "-p", "shop", "--local", "name")) == (leader == "n1"), leader
    assert "'nmae' stays empty" in ctl("list_queues", "-p", "shop", "name", "nmae")
    assert ctl("quorum_status", "-p", "shop", "a/b c").count("running") == 3
    ctl("authenticate_user", TEXT, "second")
    assert "not the password" in ctl("authenticate_user", TEXT, "first", fails=True)
    file = str(cluster.folder / "exported.json")
    ctl("export_definitions", file)
    ctl("delete_queue", "-p", "shop", "a/b c")
    ctl("import_definitions", file)
    ctl("purge_queue", "-p", "shop", "a/b c")
    ctl("delete_queue", "-p", "shop", "a/b c", "--if-empty")
    assert "no 'a/b c'" in ctl("delete_queue", "-p", "shop", "a/b c", fails=True)
    ctl("clear_policy", "-p", "shop", "short")
    ctl("delete_user", TEXT)
    ctl("delete_vhost", "shop")
    assert "nothing needs you" in ctl("check")
    for node in ("n1", "n2"):
        ctl("drain", "--node", node)
    assert "nowhere to go" in ctl("drain", "--node", "n3", fails=True)
    assert not cluster.is_ready("n2") and not cluster.takes_clients("n2")
    assert "Out of service: n1, n2" in ctl("check", fails=True)
    for node in ("n1", "n2"):
        ctl("revive", "--node", node)
    until("n2 to be back", lambda: cluster.is_ready("n2") and cluster.takes_clients("n2"))
    for queue in "abcdef":
        rabbitmqadmin(cluster, "n3", "declare", "queue", f"name={queue}")
    ctl("rebalance")
    leaders = lambda: {it["node"] for it in json.loads(ctl("list_queues", "--json", "node"))}  # noqa: E731
    until("leaders on all nodes", lambda: leaders() == set(NODES))
    for queue in "abcdef":
        ctl("delete_queue", queue)


def check_few_rights(cluster, screenshots):
    """Who may not see everything sees the rest."""
    rabbitmqadmin(cluster, "n1", "declare", "user", "name=app", "password=secret", "tags=management")
    rabbitmqadmin(cluster, "n1", "declare", "permission", "vhost=/", "user=app", "configure=^app", "write=.*", "read=.*")
    console = Console(cluster, screenshots, "app:secret")
    try:
        console.shows("messages ready")
        console.go("#/admin")
        console.shows("For users with the tag administrator.")
        console.go("#/queues")
        console.shows("orders")
        # What is refused ends nothing but the request.
        console.press("orders", "a")
        console.press("Delete")
        console.driver.find_element(By.XPATH, "//dialog//button[starts-with(text(), 'Delete it')]").click()
        console.shows("refused")
        console.picture("few-rights")
        console.press("Close")
        console.go("#/connections")
        console.shows("None.")
    finally:
        console.driver.quit()


class Console:
    def __init__(self, cluster, screenshots, login="guest:guest"):
        options = Options()
        options.binary_location = shutil.which("chromium") or sys.exit("chromium is missing: apt-get install chromium")
        as_root = ["--no-sandbox"] if os.geteuid() == 0 else []
        for argument in ["--headless=new", "--disable-gpu", "--hide-scrollbars", "--window-size=1280,900", *as_root]:
            options.add_argument(argument)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        self.driver = webdriver.Chrome(options=options, service=Service(shutil.which("chromedriver")))
        self.screenshots = screenshots
        self.driver.get(f"http://{login}@127.0.0.1:{cluster.http['n1']}/")

    def text(self):
        return self.driver.execute_script("return document.body?.innerText ?? ''")

    def shows(self, text):
        until(f"'{text}' on the page", lambda: text in self.text())

    def press_last(self, text):
        """The button of a dialog, which stands behind the page."""
        self.driver.find_elements(By.XPATH, f"//dialog//button[text()='{text}']")[-1].click()

    def press(self, text, kind="button"):
        """Clicks as a person does: what was drawn anew meanwhile is looked for again."""
        def clicked():
            try:
                for element in self.driver.find_elements(By.TAG_NAME, kind):
                    if element.text == text and element.is_displayed():
                        element.click()
                        return True
            except StaleElementReferenceException:
                return False
        until(f"a {kind} '{text}'", clicked)

    def keeps_focus(self, text):
        """Who moves by keyboard stays on a button while the page is drawn anew."""
        focus = "[...document.querySelectorAll('button')].find((it) => it.textContent === arguments[0]).focus()"
        self.driver.execute_script(focus, text)
        drawn = self.driver.find_element(By.ID, "live").text
        until("the page to be drawn anew", lambda: self.driver.find_element(By.ID, "live").text != drawn)
        assert self.driver.switch_to.active_element.text == text

    def fact(self, name):
        """What a page says beside a name."""
        fact = "return [...document.querySelectorAll('dt')].find((it) => it.textContent === arguments[0])?.nextSibling.textContent"
        return self.driver.execute_script(fact, name)

    def go(self, page):
        self.driver.execute_script("location.hash = arguments[0]", page)

    def picture(self, name):
        if self.screenshots:
            self.driver.save_screenshot(str(pathlib.Path(self.screenshots) / f"{name}.png"))


def check_console(cluster, screenshots):
    console = Console(cluster, screenshots)
    try:
        console.shows("Nothing needs you")
        console.picture("overview")
        console.press("Drain")
        console.shows("out of service?")
        console.press_last("Drain")
        console.shows("Take back")
        console.picture("drained")
        console.press("Take back")
        console.press_last("Take back")
        until("all nodes to be in service", lambda: "Take back" not in console.text())
        console.go("#/queues")
        console.press("Declare a queue")
        console.driver.find_element(By.NAME, "name").send_keys(TEXT)
        console.press("Declare")
        console.shows(TEXT)
        console.press(TEXT, "a")
        console.shows("Consumers")
        console.keeps_focus("Purge")
        console.press("Publish a message")
        console.driver.find_element(By.NAME, "payload").send_keys(TEXT + " is text")
        console.press("Publish")
        console.shows("A queue has it.")
        console.press("Close")
        console.press("Look at messages")
        console.press("Look")
        console.shows(TEXT + " is text")
        console.press("Close")
        console.picture("queue")
        its_page = console.driver.execute_script("return location.hash")
        console.go("#/admin")
        console.press("Set a policy")
        console.driver.find_element(By.NAME, "name").send_keys("limits")
        console.press("Set")
        console.shows('{"max-length":100000}')
        console.press("Add a user")
        console.driver.find_element(By.NAME, "name").send_keys(TEXT)
        console.driver.find_element(By.NAME, "password").send_keys("secret")
        console.press("Add")
        console.shows(TEXT)
        console.shows("/: .*, .*, .*")
        console.picture("admin")
        console.go(its_page)
        console.shows("Look at messages")
        if console.fact("Leader") != "n3":
            console.press("Move the leader")
            console.driver.find_element(By.NAME, "node").send_keys("n3")
            console.press("Move")
        until("n3 to lead", lambda: console.fact("Leader") == "n3")
        cluster.processes["n3"].send_signal(signal.SIGKILL)
        until("another node to lead", lambda: console.fact("Leader") in ("n1", "n2"))
        console.shows("n3 (away)")
        console.picture("moved")
        console.go("#/")
        console.shows("1 node does not answer: n3")
        console.shows("2 queues have no member to spare")
        console.picture("attention")
        for page in ("#/", "#/queues", "#/exchanges", "#/connections", "#/admin"):
            console.driver.set_window_size(500, 800)
            console.go(page)
            time.sleep(1)
            wide = console.driver.execute_script("return document.documentElement.scrollWidth - innerWidth")
            assert wide <= 0, f"{page} is {wide} pixels too wide for a phone"
        console.picture("phone")
        errors = [entry for entry in console.driver.get_log("browser") if entry["level"] == "SEVERE"]
        assert errors == [], errors
    finally:
        console.driver.quit()


def check_console_actions(warren, nodes, screenshots):
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(warren, pathlib.Path(folder), nodes)
        try:
            until("the nodes to be ready", lambda: all(cluster.is_ready(node) for node in nodes))
            console = Console(cluster, screenshots)
            with console.driver:
                check_actions(cluster, console, until)
        finally:
            cluster.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--warren", required=True)
    parser.add_argument("--screenshots")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryDirectory() as second_folder:
        cluster = Cluster(arguments.warren, pathlib.Path(folder))
        second = None
        try:
            until("the nodes to be ready", lambda: all(cluster.is_ready(node) for node in NODES))
            # A consumer of the second cluster stalls while the other checks run.
            second = Cluster(arguments.warren, pathlib.Path(second_folder))
            until("the second cluster to be ready", lambda: all(second.is_ready(node) for node in NODES))
            channel = start_consumers(second)
            check_strangers(cluster)
            print("ok  strangers")
            check_rabbitmqadmin(cluster, pathlib.Path(folder))
            print("ok  rabbitmqadmin")
            check_ctl(cluster)
            print("ok  ctl")
            check_few_rights(cluster, arguments.screenshots)
            check_console(cluster, arguments.screenshots)
            print("ok  console")
            console = Console(second, arguments.screenshots)
            with console.driver:
                check_diagnostics(second, channel, console, until)
            print("ok  diagnostics")
        finally:
            cluster.stop()
            if second:
                second.stop()
    for nodes in (NODES[:1], NODES):
        check_console_actions(arguments.warren, nodes, arguments.screenshots)
        print(f"ok  console's actions on {', '.join(nodes)}")


if __name__ == "__main__":
    main()
