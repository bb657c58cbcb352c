"""The console's charts, counters, stalled consumers, limits and phone layout, for management.py."""

import json
from collections.abc import Callable
from typing import Any

import pika
from http_calls import send

LONG_NAME = "<b>invoices</b>/" + "x" * 120
QUEUES = {
    "jobs": {"x-max-length": 500, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": LONG_NAME},
    "audit": {},
    LONG_NAME: {"x-dead-letter-exchange": "missing", "x-max-length-bytes": 2**20},
}
PHONE_WIDTH = 390

Until = Callable[[str, Callable[[], Any]], Any]


def start_consumers(cluster: Any) -> Any:
    """Returns a channel on n2 with a stuck consumer beside a healthy one. A stall takes 30 s, so call this early."""
    policy = {"pattern": "^jobs", "definition": {"max-length": 100, "message-ttl": 5_400_000}}
    assert send(cluster.http["n1"], "PUT", "policies/%2F/short", policy)[0] == 201
    channel = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", cluster.amqp["n2"], heartbeat=0)).channel()
    channel.confirm_delivery()
    for name, arguments in QUEUES.items():
        channel.queue_declare(name, durable=True, arguments=arguments)
        channel.queue_bind(name, "amq.fanout")
    channel.basic_qos(prefetch_count=2)
    channel.basic_consume("jobs", lambda *_: None, consumer_tag="stuck")
    for _ in range(2):
        channel.basic_publish("amq.fanout", "", b"m")
    channel.basic_consume("jobs", lambda _, it, *__: channel.basic_ack(it.delivery_tag), consumer_tag="healthy")
    return channel


def check_diagnostics(cluster: Any, channel: Any, console: Any, until: Until) -> None:
    for _ in range(10):
        channel.basic_publish("amq.fanout", "", b"m")

    def stats() -> Any:
        channel.connection.process_data_events()
        return json.loads(send(cluster.http["n1"], "GET", "overview")[2])["message_stats"]

    until("the healthy consumer's acks", lambda: stats()["ack"] == 10)
    assert stats()["publish"] == 12, "a publish to three queues counts once"
    size = {"width": PHONE_WIDTH, "height": 844, "deviceScaleFactor": 1, "mobile": False}
    console.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
    console.shows("1 queue has a stalled consumer: jobs")
    assert in_view(console, ".figures span")[2] == "published"
    check_queue_pages(console)
    console.go("#/queues")
    console.shows("Declare a queue")
    assert in_view(console, "th")[:3] == ["queue", "ready", "not acked"]
    assert in_view(console, "tr:first-child td")[:3] == [LONG_NAME, "12", "0"]
    assert in_view(console, "tr:last-child td")[:3] == ["jobs\n1 stalled consumer", "0", "2"]
    console.picture("phone-queues")
    errors = [entry for entry in console.driver.get_log("browser") if entry["level"] == "SEVERE"]
    assert errors == [], errors


def check_queue_pages(console: Any) -> None:
    console.press("jobs", "a")
    console.shows("holds 2 messages and has acked none for")
    assert in_view(console, "#table-consumers td:nth-child(-n+3)") == ["healthy", "active", "0", "stuck", "stalled", "2"]
    assert console.fact("Max length") == "100 messages, 0% used (policy short)"
    assert console.fact("Message TTL") == "1 h 30 min (policy short)"
    assert console.fact("Exchange") == "the default exchange (argument)"
    assert "no route" not in console.text()
    console.picture("phone-stalled")
    console.press(LONG_NAME, "a")
    console.shows("The exchange 'missing' does not exist. Dead letters are dropped.")
    assert console.fact("Max size") == "1 MiB, 0% used (argument)"
    assert in_view(console, ".chart:first-child text.value") == ["0", "5", "10", "15"]
    times = in_view(console, ".chart:first-child text.time")
    assert len(times) >= 3 and all(time.count(":") == 2 for time in times), times


def in_view(console: Any, selector: str) -> list[str]:
    """Returns the texts of the matching elements that can be read without scrolling sideways."""
    assert console.driver.execute_script("return document.documentElement.scrollWidth") <= PHONE_WIDTH
    script = """
        const fits = ({ left, right }) => 0 <= left && left < right && right <= innerWidth;
        const found = [...document.querySelectorAll(arguments[0])].filter((it) => fits(it.getBoundingClientRect()));
        return found.map((it) => (it.innerText ?? it.textContent).trim());
    """
    return console.driver.execute_script(script, selector)
