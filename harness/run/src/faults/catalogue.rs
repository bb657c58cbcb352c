//! The catalogue of fault kinds and step triggers, with one example each.

/// One entry in the output of `ferret faults`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatalogueEntry {
    /// The category: network, process, disk, clock, client, cluster, or timeline (actions that end other faults).
    pub part: &'static str,
    /// The action's key in a scenario.
    pub kind: &'static str,
    pub what: &'static str,
    /// An example step. It assumes four nodes and a spare, a queue `orders`, publishers `pub` and consumers `con`.
    pub example: &'static str,
}

const fn entry(part: &'static str, kind: &'static str, what: &'static str, example: &'static str) -> CatalogueEntry {
    CatalogueEntry { part, kind, what, example }
}

/// All fault kinds, in display order.
pub const CATALOGUE: &[CatalogueEntry] = &[
    entry(
        "network",
        "partition",
        "nodes are isolated from all other nodes; clients still reach every node",
        r#"{ at = "5s", partition = { isolate = "leader:orders" }, for = "6s" }"#,
    ),
    entry(
        "network",
        "partition",
        "nodes in different lists cannot reach each other",
        r#"{ at = "5s", partition = { halves = [["n1"], ["n2", "n3"]] }, for = "6s" }"#,
    ),
    entry(
        "network",
        "partition",
        "two halves cannot reach each other; the bridge node reaches both",
        r#"{ at = "5s", partition = { bridge = "one-follower:orders" }, for = "6s" }"#,
    ),
    entry(
        "network",
        "partition",
        "every node reaches a different majority",
        r#"{ at = "5s", partition = { ring = "all" }, for = "6s" }"#,
    ),
    entry(
        "network",
        "one-way",
        "packets are dropped in one direction only",
        r#"{ at = "5s", one-way = { from = "leader:orders", to = "all" }, for = "6s" }"#,
    ),
    entry(
        "network",
        "flap",
        "nodes are repeatedly isolated and reconnected",
        r#"{ at = "5s", flap = { isolate = "any", period = "600ms" }, for = "6s" }"#,
    ),
    entry(
        "network",
        "black-hole",
        "all packets to and from a node are dropped, including client traffic",
        r#"{ at = "5s", black-hole = { node = "leader:orders" }, for = "6s" }"#,
    ),
    entry(
        "network",
        "latency",
        "each packet is delayed by a random time from the range",
        r#"{ at = "5s", latency = { from = "leader:orders", to = "all", add = "50ms..150ms" }, for = "6s" }"#,
    ),
    entry(
        "network",
        "loss",
        "a fraction of the packets is lost",
        r#"{ at = "5s", loss = { from = "all", to = "all", share = 0.1 }, for = "6s" }"#,
    ),
    entry(
        "network",
        "duplicate",
        "a fraction of the packets arrives twice",
        r#"{ at = "5s", duplicate = { from = "all", to = "all", share = 0.2 }, for = "6s" }"#,
    ),
    entry(
        "network",
        "reorder",
        "a fraction of the packets is overtaken by later ones",
        r#"{ at = "5s", reorder = { from = "all", to = "all", share = 0.2, delay = "10ms..50ms" }, for = "6s" }"#,
    ),
    entry(
        "network",
        "bandwidth",
        "throughput is limited to `rate` bytes per second; packets that overflow `queue` are dropped",
        r#"{ at = "5s", bandwidth = { from = "leader:orders", to = "all", rate = "50KiB", queue = "64KiB" }, for = "6s" }"#,
    ),
    entry(
        "network",
        "reset",
        "established connections of nodes, or of a group of clients, are reset",
        r#"{ at = "5s", reset = { client = "pub" } }"#,
    ),
    entry(
        "process",
        "kill",
        "the process is killed; unsynced writes survive in the page cache",
        r#"{ at = "5s", kill = { node = "leader:orders" }, for = "3s" }"#,
    ),
    entry(
        "process",
        "power-loss",
        "the machine loses power; unsynced writes are lost or torn, sector by sector",
        r#"{ at = "5s", power-loss = { node = "all" }, for = "3s" }"#,
    ),
    entry(
        "process",
        "wipe",
        "the machine loses power and restarts with an empty disk",
        r#"{ at = "5s", wipe = { node = "one-follower:orders" }, for = "3s", may-miss = true }"#,
    ),
    entry("process", "restart", "a node that is down is started", r#"{ at = "8s", restart = { node = "all" } }"#),
    entry(
        "process",
        "rolling-restart",
        "nodes are killed, or asked to stop (`how = \"stop\"`), and started one after the other",
        r#"{ at = "5s", rolling-restart = { node = "all", down = "1s", pause = "2s" } }"#,
    ),
    entry(
        "process",
        "pause",
        "the process is suspended, as by SIGSTOP; its timers fire late",
        r#"{ at = "5s", pause = { node = "leader:orders" }, for = "4s" }"#,
    ),
    entry(
        "process",
        "slow-cpu",
        "each poll of a task takes `poll` of CPU time",
        r#"{ at = "5s", slow-cpu = { node = "leader:orders", poll = "2ms" }, for = "6s" }"#,
    ),
    entry(
        "disk",
        "disk-slow",
        "each fsync takes longer",
        r#"{ at = "5s", disk-slow = { node = "followers:orders", sync = "50ms..200ms" }, for = "6s" }"#,
    ),
    entry(
        "disk",
        "disk-stall",
        "fsyncs, or all disk operations, hang",
        r#"{ at = "5s", disk-stall = { node = "majority", what = "sync" }, for = "4s" }"#,
    ),
    entry(
        "disk",
        "disk-error",
        "fsyncs fail and drop their dirty pages, reads fail, or the disk is full",
        r#"{ at = "5s", disk-error = { node = "any", what = "sync" }, for = "2s" }"#,
    ),
    entry(
        "disk",
        "bit-rot",
        "bits of synced data are permanently flipped",
        r#"{ at = "5s", bit-rot = { node = "one-follower:orders", bits = 3 } }"#,
    ),
    entry(
        "disk",
        "misdirect",
        "an fsync writes a sector to the wrong location",
        r#"{ at = "5s", misdirect = { node = "one-follower:orders", writes = 1 }, for = "6s" }"#,
    ),
    entry(
        "disk",
        "lose-file",
        "a file of the data folder disappears; the node must not start without data that it had synced",
        r#"{ at = "5s", lose-file = { node = "one-follower:orders", prefix = "wal-" } }"#,
    ),
    entry(
        "disk",
        "back-up",
        "the data folder is copied, for a later `restore`",
        r#"{ at = "2s", back-up = { node = "all" } }"#,
    ),
    entry(
        "disk",
        "restore",
        "the machine loses power and comes back with the data folder of its latest `back-up`",
        r#"{ at = "5s", restore = { node = "one-follower:orders" }, for = "1s", may-miss = true }"#,
    ),
    entry(
        "clock",
        "clock-jump",
        "the wall clock jumps, and is corrected when the fault ends. A queue uses its leader's clock",
        r#"{ at = "5s", clock-jump = { node = "any", back = "5min" }, for = "6s", may-miss = true }"#,
    ),
    entry(
        "clock",
        "clock-drift",
        "clocks and timers run at a wrong rate",
        r#"{ at = "5s", clock-drift = { node = "leader:orders", rate = 0.5 }, for = "6s" }"#,
    ),
    entry(
        "clock",
        "clock-freeze",
        "both clocks and all timers stop, or only the wall clock",
        r#"{ at = "5s", clock-freeze = { node = "leader:orders", what = "both" }, for = "4s" }"#,
    ),
    entry(
        "client",
        "slow-consumer",
        "clients run slowly, so they read and settle deliveries late",
        r#"{ at = "5s", slow-consumer = { client = "con", poll = "100ms" }, for = "6s" }"#,
    ),
    entry(
        "client",
        "client-crash",
        "clients exit without closing their connections, and restart when the fault ends",
        r#"{ at = "5s", client-crash = { client = "con" }, for = "2s" }"#,
    ),
    entry(
        "client",
        "churn",
        "all connections of a client group are reset repeatedly",
        r#"{ at = "5s", churn = { client = "con", every = "500ms" }, for = "6s" }"#,
    ),
    entry(
        "client",
        "channel-close",
        "publishers' channels close with publishes unconfirmed; the connection stays open unless a message is \
         truncated",
        r#"{ at = "5s", channel-close = { client = "pub", every = "500ms", how = "error" }, for = "6s" }"#,
    ),
    entry(
        "client",
        "ignore-flow",
        "publishers ignore connection.blocked and their own limit on unconfirmed publishes",
        r#"{ at = "5s", ignore-flow = { client = "pub" }, for = "6s", may-miss = true }"#,
    ),
    entry(
        "cluster",
        "transfer-leader",
        "an operator transfers a queue's leadership to another voter",
        r#"{ at = "5s", transfer-leader = { queue = "orders", to = "one-follower:orders" } }"#,
    ),
    entry(
        "cluster",
        "grow",
        "an operator promotes a learner of a queue to voter",
        r#"{ at = "5s", grow = { queue = "orders", node = "one-learner:orders" } }"#,
    ),
    entry(
        "cluster",
        "shrink",
        "an operator demotes a voter of a queue; a leader transfers leadership first",
        r#"{ at = "5s", shrink = { queue = "orders", node = "leader:orders" } }"#,
    ),
    entry(
        "cluster",
        "add-member",
        "an operator starts a spare and adds it to the cluster, as a replica of every queue and a metadata voter",
        r#"{ at = "5s", add-member = { node = "spare" } }"#,
    ),
    entry(
        "cluster",
        "remove-member",
        "an operator removes a node permanently; a learner, if there is one, replaces it as voter",
        r#"{ at = "5s", remove-member = { node = "leader:orders" } }"#,
    ),
    entry("timeline", "heal", "every fault ends and every node is started", r#"{ at = "12s", heal = "all" }"#),
];

/// The ways to schedule or trigger a step. `ferret faults` lists them after the faults.
pub const TRIGGERS: &[CatalogueEntry] = &[
    entry(
        "when a step begins",
        "at",
        "at a time since the start of the load",
        r#"{ at = "5s..8s", kill = { node = "any" }, for = "2s" }"#,
    ),
    entry(
        "when a step begins",
        "after",
        "once the given number of messages were published, confirmed, delivered or acked",
        r#"{ after = { confirmed = 1000 }, power-loss = { node = "leader:orders" }, for = "2s" }"#,
    ),
    entry(
        "when a step begins",
        "when",
        "once a queue's leader changed, plus an optional delay",
        r#"{ when = "leader-changed:orders", delay = "0s..500ms", pause = { node = "leader:orders" }, for = "1s" }"#,
    ),
    entry(
        "when a step begins",
        "when",
        "once a message of a queue was redelivered",
        r#"{ when = "redelivered:orders", reset = { client = "con" } }"#,
    ),
    entry(
        "when a step begins",
        "when",
        "once a replica of a queue received a snapshot",
        r#"{ when = "snapshot-installed:orders", kill = { node = "leader:orders" }, for = "1s" }"#,
    ),
    entry(
        "when a step begins",
        "when",
        "once a replica compacted a queue's log",
        r#"{ when = "compacted:orders", power-loss = { node = "all" }, for = "1s" }"#,
    ),
    entry(
        "when a step begins",
        "when",
        "once a given node, or any node, was taken down or exited",
        r#"{ when = "down:any", partition = { isolate = "leader:orders" }, for = "2s" }"#,
    ),
    entry(
        "when a step begins",
        "when",
        "once a given node, or any node, was restarted",
        r#"{ when = "restarted:n1", delay = "100ms", kill = { node = "n1" }, for = "1s" }"#,
    ),
    entry(
        "when a step begins",
        "when",
        "once a client of a group reconnected",
        r#"{ when = "reconnected:pub", reset = { client = "pub" } }"#,
    ),
    entry(
        "when a step begins",
        "every",
        "repeatedly, `count` times or until a given time; each repetition is a separate fault",
        r#"{ at = "2s", every = "3s..5s", count = 3, kill = { node = "leader:orders" }, for = "1s" }"#,
    ),
];
