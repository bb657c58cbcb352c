//! For each key of a scenario: another value, and the change that the manual promises. See `keys` for the base.

use ferret_events::{
    Change, ChangeOutcome,
    EventKind::{self, *},
    PublishOutcome::{Nacked, Returned, Unknown},
    QueueId, Settle as Settlement, temporary,
};
use warren_platform::Observation;

use super::{keys::Case, measures::*};

const MANY: u64 = u64::MAX;

const NO_CONSUMER: &str = "consumers = []";
const DIRECT: &str = "publishers.exchange = 'x'
    exchanges = [{ name = 'alt', type = 'fanout', queues = ['other'] }, { name = 'x', queues = ['q'] }]";
/// With this and with `HEADERS`, only `q` gets the messages.
const TOPIC: &str = "publishers = { exchange = 'x', key = 'a.b' }
    [[exchanges]]
    name = 'x'
    type = 'topic'
    bindings = [{ queue = 'q', key = '#' }, { queue = 'other', key = 'b.*' }]";
const HEADERS: &str = "publishers = { exchange = 'x', headers = { a = '1' } }
    [[exchanges]]
    name = 'x'
    type = 'headers'
    bindings = [{ queue = 'q', headers = { a = '1' } }, { queue = 'other', headers = { a = '1', b = '2' } }]";
const UNBOUND: &str = "publishers.exchange = 'x'
    exchanges = [{ name = 'x', queues = ['q'] }]
    admins = [{ name = 'admin', queue = 'q', exchange = 'x', rate = 5, requests = ['unbind'] }]";
const DELAYED: &str = "exchanges = [{ name = 'x', delayed = true, queues = ['q'] }]\npublishers.exchange = 'x'";
const PAUSE: &str = "timeline.steps = [{ at = '200ms', pause = { node = 'n2' }, for = '100ms' }]";
const REPEATED: &str = "timeline.steps = [{ every = '300ms', pause = { node = 'n2' }, for = '100ms' }]";

pub fn cases() -> Vec<Case> {
    [run(), cluster(), queues(), exchanges(), publishers(), consumers(), other_clients(), steps()]
        .into_iter()
        .flatten()
        .collect()
}

fn run() -> Vec<Case> {
    vec![
        Case::measured("run.duration", "'3s'", last!(LoadStopped), 3000..=3010),
        Case::measured("run.net.latency", "'50ms'", confirm_time, 200..=330),
        Case::measured("run.net.loss", "0.1", dropped_percent, 7..=13),
        Case::other_trace("run.net.duplicate", "0.5"),
        Case::measured("run.disk.sync", "'100ms'", confirm_time, 100..=330),
        Case::other_trace("run.disk.sector", "'512B'").with(
            "run.disk.sync = '50ms'\npublishers.body = '5KiB'
                timeline.steps = [{ every = '600ms', power-loss = { node = 'all' }, for = '10ms' }]",
        ),
        Case::measured("run.disk.size", "'16MiB'", count!(Blocked { .. }), 1..=MANY)
            .with("consumers = []\npublishers.body = '200KiB'"),
        Case::other_trace("run.chaos", "10"),
        Case::other_trace("run.client", "'lapin'"),
        Case::measured("run.tick", "'30ms'", last!(FaultBegan { .. }), 210..=230).with(PAUSE),
        Case::measured("run.publish-timeout", "'300ms'", count!(PublishOutcome { outcome: Unknown, .. }), 1..=MANY)
            .with("timeline.steps = [{ at = '500ms', disk-stall = { node = 'all' }, for = '600ms' }]"),
        Case::measured("run.drain", "'1s'", drain_time, 1000..=3000).with(
            "consumers = []\ntimeline.steps = [{ at = '1s', bit-rot = { node = 'n2', bits = 64 } }, \
                   { at = '1500ms', kill = { node = 'n2' } }]",
        ),
        Case::measured("sabotage", "'prefetch-ignored'", count!(Deliver { .. }), 90..=101)
            .with("consumers = { prefetch = 1, work = '500ms' }"),
        Case::measured("swarm", "{ faults = ['pause'] }", count!(FaultBegan { .. }), 1..=MANY)
            .with("run.duration = '10s'"),
    ]
}

fn cluster() -> Vec<Case> {
    vec![
        Case::measured("cluster.nodes", "5", count!(NodeUp { .. }), 5..=5),
        Case::measured("cluster.spares", "2", |run| run.history.nodes.len() as u64, 5..=5),
        Case::measured(
            "cluster.compact-after",
            "16",
            count!(Observed { observation: Observation::Compacted { .. }, .. }),
            3..=MANY,
        ),
        Case::measured("cluster.backlog", "'64KiB'", count!(Blocked { .. }), 1..=MANY)
            .with("publishers.body = '16KiB'\nrun.disk.sync = '200ms'"),
        Case::measured("cluster.memory", "'1MiB'", most_memory_kib, 1..=1024)
            .with("consumers = []\npublishers.body = '64KiB'"),
        Case::measured("cluster.consumer-timeout", "'1s'", count!(ChannelLost { .. }), 1..=MANY)
            .with("consumers.work = '3s'\nrun.duration = '4s'"),
        Case::refused("cluster.broker", "'kafka'"),
        Case::refused("cluster.broker-version", "'4.2.5'"),
        Case::not_of_warren("cluster.image", "'rabbitmq:4.2'"),
        Case::not_of_warren("cluster.plugins", "['rabbitmq_management']"),
        Case::not_of_warren("cluster.rabbitmq-conf", "'net_ticktime = 10'"),
        Case::not_of_warren("cluster.rabbitmq-defaults", "false"),
        Case::not_of_warren("cluster.zones", r#"{ a = ["n1"] }"#),
        Case::not_of_warren("cluster.function-coverage", "true"),
        Case::not_of_warren("cluster.disabled-feature-flags", "['khepri_db']"),
    ]
}

fn queues() -> Vec<Case> {
    const REJECTED_TO_EXCHANGE: &str = "consumers.reject = 1.0\nqueues.dead-letter-exchange = 'x'
        exchanges = [{ name = 'x', queues = ['other', 'q'] }]";
    const TWO_PRIORITIES: &str = "consumers = []\nqueues.type = 'classic'
        publishers = [
            { name = 'pub', queue = 'q', rate = 50 },
            { name = 'high', queue = 'q', rate = 50, priority = 3 },
        ]";
    vec![
        Case::refused("queues.name", "'renamed'"),
        Case::refused("queues.may-lose-unsynced", "true"),
        Case::other_trace("queues.type", "'classic'"),
        Case::measured(
            "queues.group-size",
            "1",
            count!(Observed { observation: Observation::Members { voters, .. }, .. } if voters.len() == 1),
            1..=MANY,
        ),
        Case::measured("queues.ttl", "'500ms'", delivery_time, 500..=600)
            .with("queues.dead-letters = 'other'\nconsumers.queue = 'other'"),
        Case::measured("queues.max-length", "7", from_q, 7..=7).with(NO_CONSUMER),
        Case::measured("queues.max-length-bytes", "'1KiB'", from_q, 8..=8).with(NO_CONSUMER),
        Case::measured(
            "queues.overflow",
            "'reject-publish'",
            count!(PublishOutcome { outcome: Nacked, .. }),
            80..=MANY,
        )
        .with("consumers = []\nqueues.max-length = 7"),
        Case::measured("queues.delivery-limit", "2", from_q, 30..=30)
            .with("queues.delivery-limit = 5\nconsumers.poison = 1.0\npublishers.messages = 10"),
        Case::measured("queues.dead-letters", "'other'", from_other, 95..=101).with("consumers.reject = 1.0"),
        Case::measured("queues.dead-letter-exchange", "'x'", from_other, 95..=101)
            .with("consumers.reject = 1.0\nexchanges = [{ name = 'x', type = 'fanout', queues = ['other'] }]"),
        Case::measured("queues.dead-letter-key", "'other'", from_other, 95..=101).with(REJECTED_TO_EXCHANGE),
        Case::refused("queues.dead-letter-strategy", "'at-least-once'"),
        Case::other_trace("queues.by-policy", "true").with("queues.max-length = 7"),
        Case::measured("queues.priorities", "5", first_from_second, 50..=50).with(TWO_PRIORITIES),
        Case::measured("queues.single-active", "true", receiving_channels, 1..=1).with("consumers.count = 3"),
    ]
}

fn exchanges() -> Vec<Case> {
    vec![
        Case::refused("exchanges.name", "'renamed'").with(DIRECT),
        Case::measured("exchanges.type", "'fanout'", from_other, 95..=101)
            .with("publishers.exchange = 'x'\nexchanges = [{ name = 'x', queues = ['q', 'other'] }]"),
        Case::measured("exchanges.queues", "['q', 'other']", from_other, 95..=101)
            .with("publishers.exchange = 'x'\nexchanges = [{ name = 'x', type = 'fanout', queues = ['q'] }]"),
        Case::refused("exchanges.alternate", "'none'").with(DIRECT),
        Case::measured("exchanges.alternate", "'both'", from_other, 95..=101).with(
            "publishers.exchange = 'x'
            exchanges = [
                { name = 'one', type = 'fanout', queues = ['q'] },
                { name = 'both', type = 'fanout', queues = ['q', 'other'] },
                { name = 'x', alternate = 'one' },
            ]",
        ),
        Case::refused("exchanges.internal", "true").with(DIRECT),
        Case::refused("exchanges.delayed", "false").with(
            "exchanges = [{ name = 'x', delayed = true, queues = ['q'] }]
                publishers = { exchange = 'x', delay = '1s' }",
        ),
        Case::measured("exchanges.bindings.key", "'a.*'", from_other, 95..=101).with(TOPIC),
        Case::refused("exchanges.bindings.queue", "'none'").with(TOPIC),
        Case::refused("exchanges.bindings.exchange", "'x'").with(TOPIC),
        Case::measured("exchanges.bindings.match", "'any'", from_other, 95..=101).with(HEADERS),
        Case::refused("exchanges.bindings.headers", "{ a = '1' }").with(TOPIC),
        Case::measured("exchanges.bindings.headers", "{ b = '3' }", from_other, 0..=0).with(
            "publishers = { exchange = 'x', headers = { b = '2' } }
                [[exchanges]]
                name = 'x'
                type = 'headers'
                bindings = [{ queue = 'q', headers = { b = '2' } }, { queue = 'other', headers = { b = '2' } }]",
        ),
    ]
}

fn publishers() -> Vec<Case> {
    const BROKEN: &str = "publishers.retry = true\nrun.disk.sync = '50ms'
        timeline.steps = [{ at = '1s', reset = { client = 'pub' } }]";
    const ONE_PRIORITY: &str = "consumers = []\nqueues = { type = 'classic', priorities = 9 }
        publishers = [
            { name = 'pub', queue = 'q', rate = 50, priority = 5 },
            { name = 'high', queue = 'q', rate = 50 },
        ]";
    vec![
        Case::measured("publishers.name", "'renamed'", clients_renamed, 1..=1),
        Case::measured("publishers.count", "3", published, 290..=303),
        Case::measured("publishers.queue", "'other'", from_other, 95..=101),
        Case::measured("publishers.node", "'n2'", clients_on_n2, 1..=1),
        Case::measured("publishers.node", "'leader:q'", away_from_leader, 0..=0)
            .with("publishers = { count = 3, node = 'spread' }"),
        Case::measured("publishers.rate", "20", published, 38..=41),
        Case::measured("publishers.ramp", "'2s'", published, 45..=60),
        Case::measured("publishers.start", "'1s'", first_publish, 1000..=1100),
        Case::measured("publishers.until", "'1s'", last!(Publish { .. }), 950..=1000),
        Case::measured("publishers.messages", "7", published, 7..=7),
        Case::measured("publishers.channels", "3", publishing_channels, 3..=3),
        Case::measured("publishers.body", "'512B'", from_q, 2..=2)
            .with("consumers = []\nqueues.max-length-bytes = '1KiB'"),
        Case::measured("publishers.in-flight", "1", published, 5..=20).with("run.disk.sync = '100ms'"),
        Case::measured("publishers.confirms", "false", confirmed, 0..=0),
        Case::measured("publishers.transactions", "true", published, 3..=20).with("run.disk.sync = '100ms'"),
        Case::measured("publishers.retry", "false", count!(Publish { message, .. } if message.attempt > 1), 0..=0)
            .with(BROKEN),
        Case::measured("publishers.exchange", "'alt'", from_other, 95..=101).with(DIRECT),
        Case::measured("publishers.key", "'b.c'", from_other, 95..=101).with(TOPIC),
        Case::measured("publishers.headers", "{ b = '2' }", from_other, 95..=101).with(HEADERS),
        Case::measured("publishers.mandatory", "false", count!(PublishOutcome { outcome: Returned, .. }), 0..=0)
            .with(UNBOUND),
        Case::measured("publishers.expires", "'500ms'", from_q, 0..=26).with(NO_CONSUMER),
        Case::measured("publishers.delay", "'700ms'", delivery_time, 700..=800).with(DELAYED),
        Case::measured("publishers.priority", "7", first_from_second, 50..=50).with(ONE_PRIORITY),
        Case::other_trace("publishers.properties", "true"),
        Case::other_trace("publishers.bcc", "true"),
        Case::other_trace("publishers.declare", "false"),
    ]
}

fn consumers() -> Vec<Case> {
    const TWO_GROUPS: &str = "consumers = [{ name = 'con', queue = 'q' }, { name = 'high', queue = 'q' }]
        publishers.start = '500ms'";
    vec![
        Case::measured("consumers.name", "'renamed'", clients_renamed, 1..=1),
        Case::measured("consumers.count", "3", receiving_channels, 3..=3),
        Case::measured("consumers.channels", "3", receiving_channels, 3..=3),
        Case::measured("consumers.queue", "'other'", count!(Deliver { .. }), 0..=0),
        Case::measured("consumers.also", "['other']", count!(Deliver { .. }), 90..=101)
            .with("publishers.queue = 'other'"),
        Case::measured("consumers.node", "'n2'", clients_on_n2, 1..=1),
        Case::measured("consumers.ack", "'auto'", count!(EventKind::Settle { .. }), 0..=0),
        Case::measured("consumers.prefetch", "3", count!(Deliver { .. }), 3..=3).with("consumers.work = '2500ms'"),
        Case::measured("consumers.work", "'1s'", count!(EventKind::Settle { .. }), 45..=52),
        Case::measured("consumers.ack-every", "4", count!(EventKind::Settle { .. }), 24..=26),
        Case::measured("consumers.any-order", "true", settles_out_of_order, 5..=MANY)
            .with("consumers.work = '0s..200ms'"),
        Case::measured("consumers.until", "'1s'", count!(Deliver { .. }), 40..=51),
        Case::measured("consumers.requeue", "0.5", from_q, 135..=165),
        Case::measured(
            "consumers.reject",
            "0.5",
            count!(EventKind::Settle { settle: Settlement::Reject { .. }, .. }),
            35..=65,
        ),
        Case::measured(
            "consumers.reject",
            "0.5",
            count!(EventKind::Settle { settle: Settlement::Reject { .. }, .. }),
            35..=65,
        )
        .with("consumers.requeue = 0.5"),
        Case::measured(
            "consumers.reject-by-nack",
            "true",
            count!(EventKind::Settle { settle: Settlement::Nack { requeue: false, .. }, .. }),
            90..=101,
        )
        .with("consumers.reject = 1.0"),
        Case::measured("consumers.poison", "0.5", from_q, 170..=230).with("queues.delivery-limit = 2"),
        Case::measured("consumers.priority", "5", receiving_channels, 1..=1).with(TWO_GROUPS),
        Case::measured("consumers.forward", "'other'", from_other, 95..=101),
        Case::measured("consumers.transactions", "true", count!(SettleCommitted { .. }), 30..=101),
        Case::measured("consumers.cancel-every", "'400ms'", count!(Cancel { .. }), 3..=5),
        Case::measured(
            "consumers.on-cancel",
            "'nack'",
            count!(Deliver { delivery, .. } if delivery.redelivered),
            1..=MANY,
        )
        .with("consumers = { cancel-every = '400ms', work = '100ms' }"),
        Case::measured("consumers.leave-every", "'400ms'", count!(ClosedInOrder { .. }), 2..=5),
        Case::measured("consumers.leave", "'vanish'", count!(ClosedInOrder { .. }), 0..=0)
            .with("consumers.leave-every = '400ms'"),
        Case::other_trace("consumers.declare", "false"),
    ]
}

fn other_clients() -> Vec<Case> {
    const GETTER: &str = "consumers = []\ngetters = [{ name = 'get', queue = 'q', node = 'n1', rate = 10 }]";
    const LOCKER: &str = "lockers = [{ name = 'lock', queue = 'other', node = 'n1', hold = '100ms', retry = '20ms' }]";
    const SUBSCRIBER: &str = "subscribers = [{ name = 'sub', node = 'n1', stay = '3s' }]";
    const ADMIN: &str = "exchanges = [{ name = 'y' }, { name = 'x' }]
        admins = [{ name = 'admin', queue = 'q', exchange = 'x', node = 'n1', rate = 5, requests = ['bind'] }]";
    vec![
        Case::measured("getters.name", "'renamed'", clients_renamed, 1..=1).with(GETTER),
        Case::measured("getters.count", "3", clients, 4..=4).with(GETTER),
        Case::measured("getters.node", "'n2'", clients_on_n2, 1..=1).with(GETTER),
        Case::measured("getters.queue", "'other'", count!(Get { queue: QueueId(0), .. }), 18..=21).with(GETTER),
        Case::measured("getters.rate", "20", count!(Get { .. }), 37..=41).with(GETTER),
        Case::measured("getters.until", "'1s'", count!(Get { .. }), 9..=11).with(GETTER),
        Case::measured("getters.ack", "'auto'", count!(Get { no_ack: true, .. }), 18..=21).with(GETTER),
        Case::other_trace("getters.declare", "false").with(GETTER),
        Case::measured("lockers.name", "'renamed'", clients_renamed, 3..=3).with(LOCKER),
        Case::measured("lockers.count", "5", clients, 8..=8).with(LOCKER),
        Case::measured("lockers.node", "'n2'", clients_on_n2, 3..=4).with(LOCKER),
        Case::refused("lockers.queue", "'q'").with(LOCKER),
        Case::measured("lockers.hold", "'700ms'", count!(GetReply { delivery: Some(_), .. }), 2..=3).with(LOCKER),
        Case::measured("lockers.retry", "'500ms'", count!(Get { .. }), 6..=15).with(LOCKER),
        Case::measured("lockers.take", "'consume'", count!(Get { .. }), 0..=0)
            .with("lockers = [{ name = 'lock', queue = 'other' }]"),
        Case::measured("subscribers.name", "'renamed'", clients_renamed, 1..=1).with(SUBSCRIBER),
        Case::measured("subscribers.count", "3", clients, 5..=5).with(SUBSCRIBER),
        Case::measured("subscribers.node", "'n2'", clients_on_n2, 1..=1).with(SUBSCRIBER),
        Case::measured("subscribers.rate", "5", count!(Temporary { step: temporary::Step::Sent { .. }, .. }), 7..=11)
            .with(SUBSCRIBER),
        Case::measured("subscribers.stay", "'100ms'", count!(Temporary { step: temporary::Step::Ready, .. }), 2..=MANY)
            .with("run.duration = '4s'\nsubscribers = [{ name = 'sub', stay = '5s', kinds = ['exclusive'] }]"),
        Case::measured(
            "subscribers.kinds",
            "['transient']",
            count!(Temporary { step: temporary::Step::Began { kind: temporary::Kind::Transient, .. }, .. }),
            1..=MANY,
        )
        .with("subscribers = [{ name = 'sub', kinds = ['exclusive'] }]"),
        Case::measured("admins.name", "'renamed'", clients_renamed, 1..=1).with(ADMIN),
        Case::measured("admins.count", "3", clients, 5..=5).with(ADMIN),
        Case::measured("admins.node", "'n2'", clients_on_n2, 1..=1).with(ADMIN),
        Case::measured("admins.rate", "15", count!(ChangeAsked { change: Change::Bind { .. }, .. }), 25..=31)
            .with(ADMIN),
        Case::measured("admins.until", "'1s'", count!(ChangeAsked { change: Change::Bind { .. }, .. }), 4..=6)
            .with(ADMIN),
        Case::measured(
            "admins.queue",
            "'other'",
            count!(ChangeAsked { change: Change::Bind { queue: QueueId(0), .. }, .. }),
            8..=11,
        )
        .with(ADMIN),
        Case::measured(
            "admins.exchange",
            "'y'",
            count!(ChangeAsked { change: Change::Bind { exchange, .. }, .. } if exchange.0 == 0),
            8..=11,
        )
        .with(ADMIN),
        Case::measured(
            "admins.requests",
            "['delete-if-unused']",
            count!(ChangeAnswered { outcome: ChangeOutcome::Refused, .. }),
            3..=11,
        )
        .with("admins = [{ name = 'admin', queue = 'q', rate = 5, requests = ['declare'] }]"),
    ]
}

fn steps() -> Vec<Case> {
    const AFTER: &str = "timeline.steps = [{ after = { confirmed = 10 }, pause = { node = 'n2' }, for = '100ms' }]";
    const WHEN: &str = "timeline.steps = [
        { at = '700ms', kill = { node = 'n3' }, for = '500ms' },
        { when = 'down:n3', slow-consumer = { client = 'con', poll = '1ms' }, for = '100ms' },
    ]";
    vec![
        Case::measured("timeline.steps.at", "'1s'", last!(FaultBegan { .. }), 1000..=1001).with(PAUSE),
        Case::measured("timeline.steps.for", "'1s'", last!(FaultEnded { .. }), 1200..=1201).with(PAUSE),
        Case::measured("timeline.steps.every", "'500ms'", count!(FaultBegan { .. }), 4..=4).with(PAUSE),
        Case::measured("timeline.steps.last", "true", last!(LoadStopped), 1300..=1500).with(PAUSE),
        Case::measured("timeline.steps.count", "2", count!(FaultBegan { .. }), 2..=2).with(REPEATED),
        Case::measured("timeline.steps.until", "'1s'", count!(FaultBegan { .. }), 3..=3).with(REPEATED),
        Case::measured("timeline.steps.after", "{ confirmed = 50 }", last!(FaultBegan { .. }), 950..=1150).with(AFTER),
        Case::measured("timeline.steps.when", "'restarted:n3'", last!(FaultBegan { .. }), 1200..=1210).with(WHEN),
        Case::measured("timeline.steps.delay", "'300ms'", last!(FaultBegan { .. }), 1000..=1010).with(WHEN),
    ]
}
