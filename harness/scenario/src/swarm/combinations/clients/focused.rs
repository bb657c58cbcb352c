//! Generates the clients without which a [`Focus`] would test nothing.

use toml_edit::{InlineTable, Value};

use crate::swarm::{
    combinations::{
        Focus,
        plan::Episode,
        workloads::{Queue, Workloads},
    },
    draw::{table, time},
    sampling::Sampling,
};

impl Workloads<'_> {
    pub(in crate::swarm::combinations) fn focused(&mut self, focus: Focus) {
        let queue = self.plain_queue();
        self.publishers(&queue, &InlineTable::new());
        match focus {
            // Without consumers, nothing wakes this queue after its publishers have stopped.
            Focus::IdleCluster => {}
            Focus::RepeatedFault => self.long_log(&queue),
            Focus::FrameLoss => self.remote_subscribers(),
            Focus::LongOutage => self.clients_with_every_option(&queue),
        }
    }

    /// Adds clients that write a log which is too large for one message, so that a node catches up in several steps.
    fn long_log(&mut self, queue: &Queue) {
        let Episode { at, duration, .. } = self.plan.episodes[0];
        let mut keys = self.client("pub", queue);
        keys.extend([("rate", Value::from(20)), ("body", "32KiB".into()), ("until", time(at + duration / 2).into())]);
        self.add("publishers", keys);
        self.steady_consumers(queue);
    }

    /// Adds subscribers that publish through another node, fast enough that a frame follows a lost one closely.
    fn remote_subscribers(&mut self) {
        let name = self.unique_name("sub");
        let keys = [("name", name.into()), ("count", 3.into()), ("rate", 20.into()), ("stay", "2s..6s".into())];
        self.add("subscribers", table(keys));
    }

    /// Adds one client to the victim node for each option of publishers and consumers.
    fn clients_with_every_option(&mut self, queue: &Queue) {
        let other = self.plain_queue();
        self.steady_consumers(&other);
        let until = self.plan.publish_until.unwrap_or(self.plan.load);
        let publishing: [(&str, Value); 6] = [
            ("retry", false.into()),
            ("mandatory", false.into()),
            ("channels", 2.into()),
            ("transactions", true.into()),
            ("bcc", true.into()),
            ("properties", true.into()),
        ];
        for option in publishing {
            let mut keys = self.client_of_victim("pub", queue);
            keys.extend([("rate", 5.into()), ("until", time(until).into()), option]);
            self.add("publishers", keys);
        }
        // A burst fills each prefetch at once, so that one ack can cover several deliveries.
        let mut keys = self.client("pub", queue);
        keys.extend([("rate", Value::from(1_000)), ("messages", 60.into())]);
        self.add("publishers", keys);
        let outage = self.plan.episodes[0];
        let outage_end = outage.at + outage.duration;
        for options in consumer_options(&other) {
            let mut keys = self.client_of_victim("con", queue);
            // Most consumers still hold their first deliveries when the node returns. The others settle meanwhile.
            let least = if self.rng.one_in(4) { 1_000 } else { outage_end + 1_000 };
            keys.insert("work", format!("{least}ms..{}ms", least + 30).into());
            keys.insert("prefetch", self.rng.pick([2, 2, 4]).into());
            keys.extend(options);
            self.add("consumers", keys);
        }
        // These consumers get the messages that the victim's consumers lose.
        let (mut keys, _) = self.group("con", queue);
        keys.insert("priority", (-1).into());
        self.add("consumers", keys);
    }

    fn client_of_victim(&mut self, stem: &str, queue: &Queue) -> InlineTable {
        let mut keys = self.client(stem, queue);
        keys.insert("node", self.plan.victim.to_string().into());
        keys
    }

    fn client(&mut self, stem: &str, queue: &Queue) -> InlineTable {
        table([("name", self.unique_name(stem).into()), ("queue", queue.name.as_str().into())])
    }
}

/// Returns each option of consumers, with the keys that it needs.
fn consumer_options(other: &Queue) -> [InlineTable; 11] {
    let on_cancel = |how: &str| table([("cancel-every", "4s..14s".into()), ("on-cancel", how.into())]);
    [
        table([("ack-every", 2.into())]),
        table([("any-order", true.into())]),
        table([("transactions", true.into())]),
        table([("channels", 2.into())]),
        table([("requeue", 0.5.into())]),
        table([("also", Value::from_iter([other.name.as_str()]))]),
        table([("forward", other.name.as_str().into())]),
        table([("leave-every", "4s..14s".into()), ("leave", "either".into())]),
        on_cancel("finish"),
        on_cancel("nack"),
        on_cancel("recover"),
    ]
}
