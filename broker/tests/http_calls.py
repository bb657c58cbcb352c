"""What people's tools ask of RabbitMQ's HTTP API, as their sources make it, and what of the answers they read."""

import base64
import json
import urllib.error
import urllib.request

# KEDA's scaler, with a queue's name and with a regular expression.
KEDA = [
    ("GET", "queues/%2F/orders", None, ("name", "messages", "messages_unacknowledged")),
    ("GET", "queues/%2F/missing", None, ()),
    ("GET", "queues/%2F?page=1&use_regex=true&pagination=false&name=%5Eord&page_size=100", None, ("name", "messages")),
    ("GET", "queues?page=1&use_regex=true&pagination=false&name=rs%24&page_size=100", None, ("name", "messages")),
    ("GET", "queues?page=1&use_regex=true&name=%5EORD&page_size=100", None, ("name", "messages")),
    ("GET", "queues?page=1&use_regex=true&name=nobody&page_size=100", None, ("name", "messages")),
    ("GET", "queues?page=1&name=ORD&page_size=100", None, ("name", "messages")),
    ("GET", "queues?name=ord", None, ("name", "messages")),
    ("GET", "queues?name=nobody", None, ("name", "messages")),
    ("GET", "queues?page=1&use_regex=true&name=(&page_size=100", None, ()),
]

# Terraform's provider, through the Go library rabbit-hole: make, read, delete.
TERRAFORM = [
    ("PUT", "vhosts/tools", {"name": "", "description": "", "tags": [], "tracing": False}, ()),
    ("GET", "vhosts/tools", None, ("name", "tracing")),
    ("PUT", "users/robot", {"name": "robot", "password": "secret", "tags": "monitoring,policymaker"}, ()),
    ("GET", "users/robot", None, ("name", "tags")),
    ("PUT", "permissions/tools/robot", {"configure": ".*", "write": ".*", "read": ""}, ()),
    ("GET", "permissions/tools/robot", None, ("user", "vhost", "configure", "write", "read")),
    ("PUT", "exchanges/tools/mail", {"type": "topic", "durable": True, "auto_delete": False, "arguments": {}}, ()),
    ("GET", "exchanges/tools/mail", None, ("name", "vhost", "type", "durable", "auto_delete", "arguments")),
    ("PUT", "topic-permissions/tools/robot", {"exchange": "mail", "write": "^a", "read": "^b"}, ()),
    ("GET", "topic-permissions/tools/robot", None, ("user", "vhost", "exchange", "write", "read")),
    ("DELETE", "topic-permissions/tools/robot/mail", None, ()),
    ("GET", "topic-permissions/tools/robot", None, ("exchange",)),
    ("PUT", "queues/tools/a%2Fb%20c", {"type": "quorum", "durable": True, "arguments": {"x-max-length": 7}}, ()),
    ("GET", "queues/tools/a%2Fb%20c", None, ("name", "vhost", "durable", "auto_delete", "arguments")),
    ("POST", "bindings/tools/e/mail/q/a%2Fb%20c", {"routing_key": "a.#", "arguments": {}}, ()),
    ("POST", "bindings/tools/e/mail/q/a%2Fb%20c", {"routing_key": "", "arguments": {}}, ()),
    ("POST", "bindings/tools/e/mail/q/a%2Fb%20c", {"routing_key": "é (a)+b*~_-.!'%", "arguments": {}}, ()),
    ("GET", "bindings/tools", None, ("source", "destination", "destination_type", "routing_key", "properties_key")),
    ("DELETE", "bindings/tools/e/mail/q/a%2Fb%20c/a.%23", None, ()),
    ("DELETE", "bindings/tools/e/mail/q/a%2Fb%20c/~", None, ()),
    (
        "PUT",
        "policies/tools/most",
        {"pattern": "^a", "apply-to": "queues", "priority": 3, "definition": {"max-length": 5}},
        (),
    ),
    ("GET", "policies/tools/most", None, ("name", "vhost", "pattern", "apply-to", "priority", "definition")),
    ("PUT", "operator-policies/tools/most", {"pattern": "^a", "apply-to": "queues", "definition": {"expires": 9000}}, ()),
    ("GET", "operator-policies/tools/most", None, ("name", "vhost", "pattern", "apply-to", "priority", "definition")),
    ("DELETE", "operator-policies/tools/most", None, ()),
    ("DELETE", "policies/tools/most", None, ()),
    ("DELETE", "policies/tools/most", None, ()),
    ("DELETE", "queues/tools/a%2Fb%20c", None, ()),
    ("DELETE", "exchanges/tools/mail", None, ()),
    ("DELETE", "permissions/tools/robot", None, ()),
    ("GET", "permissions/tools/robot", None, ()),
    ("DELETE", "users/robot", None, ()),
    ("DELETE", "vhosts/tools", None, ()),
]


def without_classic_type(item):
    """RabbitMQ 4 adds this argument to a queue that was declared without a type. Warren does not."""
    return {name: value for name, value in item.items() if (name, value) != ("x-queue-type", "classic")}


def send(port, method, path, body=None):
    """Status, headers and body."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{port}/api/{path}", data, method=method)
    request.add_header("Authorization", "Basic " + base64.b64encode(b"guest:guest").decode())
    request.add_header("Content-Type", "application/json")
    try:
        with urllib.request.urlopen(request, timeout=30) as response:
            return response.status, response.headers, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.headers, error.read()


def answer(port, method, path, body, fields):
    """Status, place of what was made, and of the answer what the tool reads."""
    status, headers, text = send(port, method, path, body)
    if status >= 400:
        return status
    found = json.loads(text, object_hook=without_classic_type) if fields else None

    def read(item):
        return {field: item.get(field) for field in fields}

    if isinstance(found, dict) and "items" in found:
        pages = {name: found.get(name) for name in ("page_count", "filtered_count", "item_count", "page")}
        return status, pages, [read(item) for item in found["items"]]
    if isinstance(found, list):
        return status, sorted((read(item) for item in found), key=json.dumps)
    return status, headers.get("Location"), read(found) if found else None
