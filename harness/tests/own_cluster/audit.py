"""Reads the cluster's HTTP ports, writes to a stream during faults, and reads it back."""

import base64
import json
import time
import urllib.request

import pika

LOGIN = "admin:example-only"
RECORDS = 22


def get(url):
    headers = {"Authorization": "Basic " + base64.b64encode(LOGIN.encode()).decode()}
    with urllib.request.urlopen(urllib.request.Request(url, headers=headers)) as response:
        return response.read()


assert json.loads(get("http://rabbitmq:15672/api/overview"))["cluster_name"] == "production"
assert json.loads(get("http://n3:15672/api/overview"))["node"] == "n3@localhost"
assert b"rabbitmq_connections" in get("http://n1:15692/metrics")

connection = pika.BlockingConnection(pika.URLParameters(f"amqp://{LOGIN}@n1"))
channel = connection.channel()
channel.queue_declare("audit", durable=True, arguments={"x-queue-type": "stream"})
channel.confirm_delivery()
for number in range(RECORDS):
    began = time.monotonic()
    channel.basic_publish("", "audit", str(number), pika.BasicProperties(delivery_mode=2), mandatory=True)
    assert time.monotonic() - began < 2, f"record {number} had no majority"
    connection.sleep(0.5)

channel.basic_qos(prefetch_count=10)
records = channel.consume("audit", arguments={"x-stream-offset": "first"})
for number in range(RECORDS):
    method, _, body = next(records)
    assert int(body) == number
    channel.basic_ack(method.delivery_tag)
connection.close()
