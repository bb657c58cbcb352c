"""The behaviours that the generator combines, and the faults that expose the sloppy ones.

A behaviour names a class of `app/publisher.py` or `app/worker.py`, and changes some of the case's settings. A setting
that is a list is a choice: the seed picks one element, and the quick part picks the first.
"""

from dataclasses import dataclass, field

import faults

ENDLESS = 10**9


@dataclass(frozen=True)
class Behaviour:
    name: str
    # The class for each of the two programs. A behaviour sets at most one.
    publisher: str | None = None
    worker: str | None = None
    settings: dict = field(default_factory=dict)
    # Draws the fault without which the mistake does no harm. The case then has no other fault.
    fault: object = None
    # Warnings that describe this mistake, although they say nothing about a loss in other cases.
    warnings: tuple = ()
    # Whether the harm is a stall instead of a loss.
    stalls: bool = False


def quorum(**arguments):
    return {"x-queue-type": "quorum"} | {"x-" + name.replace("_", "-"): value for name, value in arguments.items()}


def dead_letters_to(queue, **arguments):
    safely = {"dead_letter_strategy": "at-least-once", "overflow": "reject-publish"}
    return quorum(dead_letter_exchange="work", dead_letter_routing_key=queue, **safely, **arguments)


def retry_loop(seconds):
    retry = dead_letters_to("jobs", message_ttl=seconds * 1000)
    return {"jobs": dead_letters_to("retry"), "retry": retry, "parked": quorum()}


# Times are in seconds.
DEFAULT_SETTINGS = {
    "jobs": [6, 7, 8],
    "queues": {"jobs": quorum()},
    "heartbeat": [10, 5, 60],
    "backoff": ["fixed", "exponential"],
    "publisher_node": [0, 1, 2],
    "worker_node": [0, 1, 2],
    "pace": [0.2, 0, 0.05, 0.7],
    "idle": 0,
    "misrouted_job": None,
    "workers": 1,
    "worker_delay": [0, 0, 0, 2],
    "restart": ["on-failure", "always"],
    "prefetch": [1, 3, 10],
    "work": [0.1, 0.01, 0.4],
    "odd_job": ["job-3", "job-1", "job-4", "job-6"],
    "odd_work": 0.2,
    "retries": 0,
    "parks": False,
    "background": None,
    "bystander": None,
    "consumer_timeout": None,
}

CAREFUL_PUBLISHERS = [
    Behaviour("confirms-each", publisher="ConfirmsEach"),
    Behaviour("resends-under-new-id", publisher="ResendsUnderNewId"),
    Behaviour("connects-on-demand", publisher="ConnectsOnDemand", settings={"idle": [2, 0.5, 20]}),
    Behaviour("commits-batches", publisher="CommitsBatches"),
    Behaviour("pipelines", publisher="Pipelines"),
    Behaviour("stays-connected", publisher="StaysConnected"),
]

QUICK_WORKERS = [
    Behaviour("acks-each", worker="AcksEach"),
    Behaviour("acks-batches", worker="AcksBatches", settings={"prefetch": [3, 10]}),
    Behaviour("polls", worker="Polls", settings={"poll": [0.5, 3]}),
    Behaviour("commits-acks", worker="CommitsAcks"),
    Behaviour("crash-only", worker="CrashOnly"),
    Behaviour("two-workers", worker="AcksEach", settings={"workers": 2}),
]

CAREFUL_WORKERS = [
    *QUICK_WORKERS,
    Behaviour("slow-job", worker="AcksEach", settings={"odd_work": [200, 20, 45]}),
    Behaviour("acks-from-pool", worker="AcksFromPool", settings={"prefetch": [3, 10], "odd_work": [3, 30, 200]}),
    Behaviour(
        "bounded-retry",
        worker="RetriesLater",
        settings={"queues": [retry_loop(ttl) for ttl in (20, 1, 5, 120)], "retries": 2, "parks": [True, False]},
    ),
    Behaviour(
        "bounded-requeue",
        worker="Requeues",
        settings={
            "queues": {"jobs": dead_letters_to("parked"), "parked": quorum()},
            "retries": [3, 1, 5],
            "parks": [False, True],
        },
    ),
    Behaviour("publisher-only", settings={"workers": 0}),
    Behaviour(
        "retry-in-40-minutes",
        worker="RetriesLater",
        settings={"queues": retry_loop(40 * 60), "retries": 1, "heartbeat": 60},
    ),
]

# These are added to a pair of programs.
COMPANIONS = [
    Behaviour("heartbeat-messages", settings={"background": "heartbeat", "beat": [2, 0.5, 5]}),
    Behaviour("gossip", settings={"background": "gossip", "beat": [2, 0.5, 5]}),
    Behaviour("never-uses-amqp", settings={"bystander": ["sleeps", "ticks", "exits"]}),
    Behaviour("exponential-backoff", settings={"backoff": "exponential"}, fault=faults.long_outage),
]

# The publisher has finished before the worker starts.
BACKLOG = {"pace": [0.05, 0], "worker_delay": 4}
SHORT_QUEUE = BACKLOG | {"queues": {"jobs": quorum(max_length=2)}}
SHORT_TTL = BACKLOG | {"queues": {"jobs": quorum(message_ttl=500)}}
MISROUTED = {"misrouted_job": ["job-3", "job-1", "job-6"]}
# The worker is idle between jobs, and some jobs are published after a fault at the second one.
TRICKLE = {"pace": 1, "worker_delay": 0, "work": 0.01, "prefetch": 1}
EARLY_ODD_JOB = {"odd_job": ["job-2", "job-1", "job-3"]}

SLOPPY = [
    Behaviour("unconfirmed-unroutable", publisher="NoConfirms", settings=MISROUTED),
    Behaviour("unconfirmed-overflow", publisher="NoConfirms", settings=SHORT_QUEUE),
    Behaviour("unconfirmed-expiry", publisher="NoConfirms", settings=SHORT_TTL),
    Behaviour("unconfirmed-cut", publisher="NoConfirms", fault=faults.cut_publish),
    Behaviour("confirmed-unroutable", publisher="NotMandatory", settings=MISROUTED),
    Behaviour("confirmed-discards", publisher="ConfirmsEach", settings=BACKLOG | {
        "queues": [SHORT_QUEUE["queues"], SHORT_TTL["queues"]],
    }),
    Behaviour("ignores-nacks", publisher="IgnoresRefusals", fault=faults.nack_publish),
    Behaviour("ignores-returns", publisher="IgnoresRefusals", settings=MISROUTED),
    Behaviour("never-resends", publisher="NeverResends", fault=faults.cut_publish),
    Behaviour("publisher-quits", publisher="GivesUp", fault=faults.cut_publish),
    Behaviour("keeps-old-channel", publisher="KeepsOldChannel", fault=faults.cut_publish),
    Behaviour("forgets-last-commit", publisher="ForgetsLastCommit"),
    Behaviour(
        "non-durable-queue",
        publisher="ConfirmsEach",
        settings=BACKLOG | {"queues": {"jobs": {"x-queue-type": "classic"}}},
        fault=faults.restart_cluster,
        warnings=("app-durability",),
    ),
    Behaviour("worker-quits", worker="Quits", settings={"restart": "on-failure"}, fault=faults.cut_worker),
    Behaviour("never-reconnects", worker="NeverReconnects", fault=faults.cut_worker),
    Behaviour("subscribes-once", worker="SubscribesOnce", fault=faults.cut_worker),
    Behaviour("ignores-cancel", worker="IgnoresCancel", settings={"prefetch": [1, 2]}, fault=faults.cancel_worker),
    Behaviour("ignores-channel-close", worker="AcksTwice", settings=EARLY_ODD_JOB),
    Behaviour("wrong-queue", worker="WrongQueue"),
    Behaviour("forgets-one-ack", worker="ForgetsAck", settings={"prefetch": [10, 3, 1]}),
    Behaviour("never-commits-acks", worker="NeverCommits", settings={"prefetch": [10, 3]}),
    Behaviour("endless-requeue", worker="Requeues", settings={"retries": ENDLESS, "work": [0.4, 0.1, 3]}),
    Behaviour("endless-retry", worker="RetriesLater", settings={
        "retries": ENDLESS,
        "queues": [retry_loop(ttl) for ttl in (1, 5)],
    }),
    Behaviour("delivery-limit", worker="Requeues", settings={
        "retries": ENDLESS,
        "queues": {"jobs": quorum(delivery_limit=3)},
    }),
    Behaviour("rejects-into-nothing", worker="Requeues", settings={"parks": True}),
    Behaviour("auto-ack", worker="AutoAcks", settings={"work": 2, "odd_work": 2}, fault=faults.interrupt_work),
    Behaviour("blocks-heartbeats", worker="BlocksHeartbeats", settings={"heartbeat": 2, "odd_work": [10, 30]}),
    Behaviour("consumer-timeout", worker="AcksEach", settings={"consumer_timeout": 3, "odd_work": [8, 30]}),
    Behaviour("crash-loop", worker="CrashesOnPoison", warnings=("app-crashes",)),
    Behaviour("no-heartbeats", worker="NoHeartbeats", settings=TRICKLE, fault=faults.power_off_idle_node),
    Behaviour("knows-one-node", worker="KnowsOneNode", settings=TRICKLE, fault=faults.long_node_kill, stalls=True),
    Behaviour(
        "shares-blocked-connection",
        worker="SharesConnection",
        settings=TRICKLE | {"queues": {"jobs": quorum(), "status": quorum()}},
        fault=faults.long_block,
        stalls=True,
    ),
]

ALL = CAREFUL_PUBLISHERS + CAREFUL_WORKERS + COMPANIONS + SLOPPY
