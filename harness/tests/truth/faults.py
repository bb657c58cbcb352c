"""Draws timeline steps. Each starts at an early protocol event that the case is sure to have, so that it can fire.

Every function takes a source of choices and the case's settings, and returns one step.
"""

LONG_FAULT_SECONDS = 60
PUBLISHER = {"process": "publisher"}
WORKER = {"process": "worker"}


def at_publish(draw, side="before"):
    return {side: {"published": draw.choice([3, 2, 4]), **PUBLISHER}}


def at_delivery(draw):
    return {draw.choice(["after", "before"]): {"delivered": draw.choice([2, 1, 3]), "queue": "jobs", **WORKER}}


def at_ack(draw):
    return {draw.choice(["after", "before"]): {"acked": draw.choice([2, 1, 3]), "queue": "jobs", **WORKER}}


def briefly(draw):
    return {"for": draw.choice(["2s", "500ms", "8s"])}


def worker_node(settings):
    return {"node": f"n{settings['worker_node'] + 1}"}


def process_fault(draw, kind, target):
    if kind in ("reset", "lose-confirm", "lose-ack", "nack", "cancel"):
        return {kind: target}
    if kind == "churn":
        return {kind: target | {"every": "700ms"}, "for": "2s"}
    return {kind: target} | briefly(draw)


def any_publisher_fault(draw, settings):
    kinds = ["reset", "kill", "stop", "pause", "churn", "black-hole", "block"]
    if settings["publisher"] not in ("NoConfirms", "CommitsBatches", "ForgetsLastCommit"):
        kinds += ["lose-confirm", "nack"]
    return at_publish(draw) | process_fault(draw, draw.choice(kinds), PUBLISHER)


def any_worker_fault(draw, settings):
    kinds = ["reset", "kill", "stop", "pause", "churn", "black-hole"]
    if settings["worker"] not in ("ForgetsAck", "CrashesOnPoison", "BlocksHeartbeats"):
        kinds.append("lose-ack")
    if settings["worker"] != "Polls":
        kinds.append("cancel")
    return at_delivery(draw) | process_fault(draw, draw.choice(kinds), WORKER)


def any_cluster_fault(draw, _settings):
    node = draw.choice(["n1", "n2", "n3"])
    fault = draw.choice([
        {"kill": {"node": node}},
        {"kill": {"node": "all"}},
        {"power-loss": {"node": node}},
        {"power-loss": {"node": "all"}},
        {"partition": {"isolate": node}},
        {"partition": {"halves": [["n1"], ["n2"], ["n3"]]}},
        {"black-hole": {"node": node}},
        {"pause": {"node": node}},
    ])
    return at_publish(draw, draw.choice(["before", "after"])) | fault | briefly(draw)


def long_outage(draw, _settings):
    return at_publish(draw) | {"kill": {"node": "all"}, "for": draw.choice(["10s", "20s", "40s"])}


def cut_publish(draw, _settings):
    return at_publish(draw) | {"reset": PUBLISHER}


def nack_publish(draw, _settings):
    return at_publish(draw) | {"nack": PUBLISHER}


def restart_cluster(draw, _settings):
    return at_publish(draw) | {draw.choice(["kill", "power-loss"]): {"node": "all"}, "for": "1s"}


def cut_worker(draw, settings):
    node_kill = {"kill": worker_node(settings), "for": "2s"}
    return at_delivery(draw) | draw.choice([{"reset": WORKER}, {"lose-ack": WORKER}, node_kill])


def cancel_worker(draw, _settings):
    return at_ack(draw) | {"cancel": WORKER}


def interrupt_work(draw, _settings):
    trigger = {"after": {"delivered": draw.choice([3, 6]), "queue": "jobs", **WORKER}}
    delay = {"delay": draw.choice(["300ms", "1500ms"])}
    return trigger | delay | draw.choice([{"kill": WORKER}, {"stop": WORKER, "for": "1s"}, {"reset": WORKER}])


def while_idle():
    return {"after": {"acked": 2, "queue": "jobs", **WORKER}, "delay": "300ms"}


def power_off_idle_node(_draw, settings):
    return while_idle() | {"power-loss": worker_node(settings), "for": "5s"}


def long_node_kill(_draw, settings):
    return while_idle() | {"kill": worker_node(settings), "for": f"{LONG_FAULT_SECONDS}s"}


def long_block(_draw, _settings):
    return while_idle() | {"block": WORKER, "for": f"{LONG_FAULT_SECONDS}s"}
