"""Behaviour that is new in RabbitMQ 4, for same_as_rabbitmq.py. Each function returns what a client observes."""

import contextlib
import time

import pika

QUORUM = {"x-queue-type": "quorum"}
TIMEOUT_SECONDS = 60


def get(channel, queue, auto_ack=True):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while (message := channel.basic_get(queue, auto_ack))[0] is None:
        assert time.monotonic() < deadline, f"no message in {queue}"
        time.sleep(0.02)
    return message


def priorities_of_a_backlog(channel):
    """The queue has its type from the virtual host, and is long enough for Warren to page it out."""
    channel.queue_declare("backlog", durable=True)
    for number in range(80):
        properties = pika.BasicProperties(priority=number % 10, message_id=str(number))
        channel.basic_publish("", "backlog", bytes(50_000), properties)
    channel.basic_qos(prefetch_count=7)
    deliveries, order = channel.consume("backlog", inactivity_timeout=TIMEOUT_SECONDS), []
    for _ in range(80):
        method, properties, _ = next(deliveries)
        order.append(properties.message_id)
        channel.basic_ack(method.delivery_tag)
    return order


def deliveries_of_a_poison_message(channel):
    """Warren applies the default limit only with a dead-letter exchange."""
    channel.queue_declare("poison", durable=True, arguments=QUORUM | {"x-dead-letter-exchange": "amq.direct"})
    channel.basic_publish("", "poison", b"")
    count = 0
    while count < 30 and (method := channel.basic_get("poison")[0]):
        channel.basic_reject(method.delivery_tag)
        count += 1
    return count


def counted_traffic(channel):
    """Raises each counter of MESSAGE_STATS. Every routed publish reaches three queues."""
    for queue in "abc":
        channel.queue_declare(queue, durable=True, arguments={"x-dead-letter-exchange": "amq.direct"})
        channel.queue_bind(queue, "amq.fanout")
    channel.queue_bind("c", "amq.direct", "key")
    channel.basic_get("a")
    for exchange in ["amq.fanout"] * 3 + ["amq.topic"]:
        channel.basic_publish(exchange, "key", b"m")
    with contextlib.suppress(pika.exceptions.UnroutableError):
        channel.basic_publish("amq.topic", "key", b"m", mandatory=True)
    for requeue in (True, False):
        channel.basic_reject(get(channel, "a", auto_ack=False)[0].delivery_tag, requeue)
    get(channel, "a")
    channel.basic_ack(next(channel.consume("a"))[0].delivery_tag)
    channel.cancel()
    channel.basic_consume("b", lambda *_: None, auto_ack=True)


MESSAGE_STATS = (
    "publish confirm drop_unroutable return_unroutable deliver_get deliver deliver_no_ack get get_no_ack get_empty "
    "redeliver ack"
)

BEHAVIOURS = [priorities_of_a_backlog, deliveries_of_a_poison_message]

# The behaviours run in this virtual host.
VHOST = "modern"

DEFAULT_QUEUE_TYPE = [
    ("PUT", f"vhosts/{VHOST}", {"default_queue_type": "quorum"}, ()),
    ("GET", f"vhosts/{VHOST}", None, ("default_queue_type", "metadata")),
    ("PUT", f"queues/{VHOST}/plain", {"durable": True}, ()),
    ("PUT", f"queues/{VHOST}/plain", {"durable": True, "arguments": QUORUM}, ()),
    ("PUT", f"queues/{VHOST}/transient", {"durable": False}, ()),
    ("PUT", f"queues/{VHOST}/auto-delete", {"durable": True, "auto_delete": True}, ()),
    ("PUT", f"queues/{VHOST}/classic", {"durable": True, "arguments": {"x-queue-type": "classic"}}, ()),
    ("GET", f"queues/{VHOST}", None, ("name", "arguments")),
]

HEALTH_CHECKS = [
    ("GET", f"health/checks/{check}", None, ("status",))
    for check in (
        "is-in-service",
        "ready-to-serve-clients",
        "below-node-connection-limit",
        "reached-target-cluster-size",
        "metadata-store/initialized",
        "metadata-store/initialized/with-data",
        "node-is-quorum-critical",
        "quorum-queues-without-elected-leaders/all-vhosts/",
        f"quorum-queues-without-elected-leaders/vhost/{VHOST}/pattern/plain",
    )
]

# The fields that rabbitmqadmin v2 (rabbitmq_http_client 0.93) cannot parse if they are null or have another type.
TYPED_FIELDS = {
    "overview": "cluster_name node erlang_version rabbitmq_version product_name product_version listeners.node "
    "listeners.protocol listeners.port listeners.ip_address object_totals.connections object_totals.channels "
    "object_totals.queues object_totals.exchanges object_totals.consumers queue_totals.messages",
    "nodes": "name uptime fd_total mem_limit mem_alarm disk_free_limit disk_free_alarm being_drained rabbitmq_version",
    "connections": "name node protocol user connected_at channels client_properties.product "
    "client_properties.connection_name",
    "connections/username/guest": "name node user vhost",
    f"vhosts/{VHOST}/channels": "number name vhost state consumer_count confirm prefetch_count messages_unconfirmed "
    "messages_unacknowledged connection_details.name connection_details.peer_host connection_details.peer_port",
    "consumers": "consumer_tag active ack_required prefetch_count exclusive arguments consumer_timeout queue.name "
    "queue.vhost channel_details.number channel_details.name channel_details.connection_name channel_details.node "
    "channel_details.peer_host channel_details.peer_port channel_details.user",
    "queues/detailed": "name vhost type durable auto_delete exclusive arguments node state memory consumers messages",
    "exchanges": "name vhost type durable auto_delete arguments",
    "bindings": "vhost source destination destination_type routing_key arguments",
    "users": "name tags",
    "whoami": "name tags",
    "policies": "name vhost pattern apply-to priority definition",
    "definitions": "users vhosts permissions parameters policies queues exchanges bindings",
    f"definitions/{VHOST}": "metadata.default_queue_type parameters policies queues exchanges bindings",
    "health/checks/port-listener/1": "status reason missing",
}


def field_types(answer, fields):
    """The JSON type of each dotted field. A list stands for its first item."""

    def type_of(value, names):
        for name in names:
            if isinstance(value, list) and value:
                value = value[0]
            if not isinstance(value, dict) or name not in value:
                return "missing"
            value = value[name]
        return type(value).__name__

    return {field: type_of(answer, field.split(".")) for field in fields.split()}
