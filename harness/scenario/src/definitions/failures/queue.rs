//! One queue of the user's cluster, as RabbitMQ has described it, and its settings in the runs.

use std::{collections::BTreeSet, mem};

use ferret_events::{conditions::Broker, releases::Behavior};
use serde_json::Value as Json;

use super::{
    Refusals,
    advice::Earlier,
    survey::{LOCATORS, PolicyChoice, QueueAnswer},
};
use crate::{
    QueueKind,
    rabbitmq::{Arguments, DeadLetterStrategy, ExportedQueue, QueueSettings},
};

/// The values that a scenario allows. A value outside such a range acts like the nearest bound.
const RANGES: [(&str, u64, u64); 3] =
    [("max-length", 1, 1_000_000_000), ("max-length-bytes", 1, 1 << 40), ("delivery-limit", 0, 1_000_000)];

/// The facts about the cluster in which a queue is tested.
#[derive(Clone, Copy)]
pub(super) struct TestCluster {
    pub(super) nodes: u64,
    pub(super) broker: Broker,
    /// No run lasts longer than this, with its drain.
    pub(super) run_ms_max: u64,
}

pub(super) struct KnownQueue {
    pub(super) name: String,
    pub(super) kind: QueueKind,
    pub(super) replicas: u64,
    /// The arguments and the effective policy that it has in the runs.
    pub(super) config: ExportedQueue,
    /// The values that are in effect in the user's cluster, under the names of arguments.
    pub(super) effective: Arguments,
    /// All its settings, including those that have no effect in the runs.
    pub(super) all_settings: Arguments,
    /// Its settings at the start of the runs, if those test the commands that change them.
    pub(super) earlier: Option<Earlier>,
    /// The values of `effective`, as the checks read them.
    pub(super) typed: QueueSettings,
    /// The keys of its policy that it has only on the older version of an upgrade, such as `ha-mode`.
    pub(super) before_upgrade: Arguments,
    /// Why it gets no row. It can still receive the dead letters of a row.
    pub(super) obstacle: Option<&'static str>,
    /// The notes for its row.
    pub(super) notes: Vec<String>,
    pub(super) answer: QueueAnswer,
}

impl KnownQueue {
    /// `entry` is the queue in the definitions. Returns `None` for the type of a plugin.
    pub(super) fn new(
        name: &str,
        entry: &Json,
        answer: QueueAnswer,
        cluster: TestCluster,
        refusals: &Refusals,
    ) -> Option<Self> {
        let is_mirrored =
            cluster.broker.has(Behavior::MirroredQueues) && answer.effective_policy.contains_key("ha-mode");
        let kind = match answer.kind()? {
            QueueKind::Classic if is_mirrored => QueueKind::Mirrored,
            other => other,
        };
        let config = ExportedQueue {
            arguments: entry["arguments"].as_object().cloned().unwrap_or_default(),
            policy: answer.effective_policy.clone(),
            ..ExportedQueue::default()
        };
        let mut queue = Self {
            name: name.to_owned(),
            kind,
            replicas: answer.replicas.max(1),
            all_settings: config.effective(kind, cluster.broker),
            earlier: None,
            config,
            effective: Arguments::new(),
            typed: QueueSettings::default(),
            before_upgrade: Arguments::new(),
            obstacle: None,
            notes: Vec::new(),
            answer,
        };

        queue.explain_policies();
        if let Some(stated) = entry["type"].as_str().filter(|stated| *stated != kind.name() && !is_mirrored) {
            queue.notes.push(format!("RabbitMQ does not read `\"type\": \"{stated}\"`, only `x-queue-type`"));
        }
        queue.remove_keys_without_effect(cluster, refusals);
        queue.effective = queue.config.effective(kind, cluster.broker);
        queue.typed = queue.config.settings(kind, cluster.broker);
        queue.count_replicas(cluster);
        queue.obstacle = queue.find_obstacle(entry, cluster);
        queue.adapt_to_runs();
        Some(queue)
    }

    pub(super) fn text(&self, argument: &str) -> Option<&str> {
        self.effective.get(argument)?.as_str()
    }

    pub(super) fn number(&self, argument: &str) -> Option<u64> {
        self.effective.get(argument)?.as_u64()
    }

    /// Returns whether it forwards its messages after a delay.
    pub(super) fn is_delay_queue(&self) -> bool {
        self.number("x-message-ttl").is_some() && self.text("x-dead-letter-exchange").is_some()
    }

    /// Returns the effective settings without names, such as `max-length 1000`. `ttl` replaces the value of its TTL.
    pub(super) fn settings(&self, ttl: Option<&str>) -> Vec<String> {
        let describe = |(argument, value): (&String, &Json)| {
            let key = argument.strip_prefix("x-").unwrap_or(argument);
            match (key, value, ttl) {
                ("dead-letter-routing-key", ..) => None,
                ("dead-letter-exchange", ..) => Some(key.to_owned()),
                ("message-ttl", _, Some(ttl)) => Some(format!("{key} {ttl}")),
                (_, Json::String(text), _) => Some(format!("{key} {text}")),
                (_, other, _) => Some(format!("{key} {other}")),
            }
        };
        let sorted: BTreeSet<String> = self.effective.iter().filter_map(describe).collect();
        sorted.into_iter().collect()
    }

    fn explain_policies(&mut self) {
        let kind = if self.kind.is_classic() { QueueKind::Classic } else { self.kind }.noun();
        for (noun, PolicyChoice { best, ignored, .. }) in
            [("policy", &self.answer.policy), ("operator policy", &self.answer.operator_policy)]
        {
            for (name, key) in ignored {
                self.notes.push(format!("RabbitMQ ignores the whole {noun} `{name}`, because a {kind} has no `{key}`"));
            }
            if let [tested, others @ ..] = &best[..]
                && !others.is_empty()
            {
                self.notes.push(format!(
                    "the {noun} `{tested}` has the same priority as `{}`. RabbitMQ applies only one of them, and may \
                     choose any. The runs have `{tested}`",
                    others.join("` and `")
                ));
            }
        }
    }

    fn remove_keys_without_effect(&mut self, cluster: TestCluster, refusals: &Refusals) {
        // The type and the replicas are known. The locators only choose the first node.
        for key in ["queue-type", "quorum-initial-group-size"].into_iter().chain(LOCATORS) {
            self.config.remove(key);
        }

        let is_leftover = |key: &str| key.starts_with("ha-") && !cluster.broker.has(Behavior::MirroredQueues);
        if self.config.policy.keys().any(|key| is_leftover(key)) {
            self.notes.push("the `ha-*` keys of its policy are left out: RabbitMQ 4 has no mirrored queues".to_owned());
        }

        let Self { kind, config, before_upgrade, .. } = self;
        (*before_upgrade, config.policy) = mem::take(&mut config.policy)
            .into_iter()
            .partition(|(key, _)| is_leftover(key) || refusals.has_policy_key(key));

        // The clients declare the queue at each connection, also after an upgrade.
        config.arguments.retain(|key, value| !refusals.has_argument(Some(*kind), key, value));

        let effective = Json::from(self.config.effective(self.kind, cluster.broker));
        let stated = self.config.policy.get("overflow").or(self.config.arguments.get("x-overflow"));
        if self.kind == QueueKind::Quorum && stated.is_some_and(|overflow| overflow == "reject-publish-dlx") {
            self.config.replace("overflow", &"drop-head".into());
            self.notes.push("RabbitMQ uses `drop-head`, because a quorum queue has no `reject-publish-dlx`".to_owned());
        }
        if effective["x-dead-letter-strategy"] == DeadLetterStrategy::AtLeastOnce.name()
            && effective["x-dead-letter-exchange"].is_string()
            && !self.config.settings(self.kind, cluster.broker).dead_letters_at_least_once
        {
            self.notes.push("RabbitMQ ignores `at-least-once`, because `overflow` is not `reject-publish`".to_owned());
        }
    }

    /// A sample has another name, so its replicas do not reflect this queue's policy.
    fn count_replicas(&mut self, cluster: TestCluster) {
        let parameter = self.effective.get("x-ha-params");
        let by_policy = match self.kind {
            QueueKind::Mirrored => {
                let named = parameter.and_then(Json::as_array).map(|nodes| nodes.len() as u64);
                named.or(parameter.and_then(Json::as_u64)).or(Some(cluster.nodes))
            }
            QueueKind::Stream => self.number("x-initial-cluster-size").or(Some(cluster.nodes)),
            QueueKind::Classic | QueueKind::Quorum => None,
        };
        self.replicas = by_policy.unwrap_or(self.replicas).clamp(1, cluster.nodes);
    }

    fn find_obstacle(&self, entry: &Json, cluster: TestCluster) -> Option<&'static str> {
        if entry["durable"] == false {
            Some("a transient queue loses all messages when its node stops")
        } else if entry["auto_delete"] == true || entry["exclusive"] == true {
            Some("an auto-delete or exclusive queue loses all messages when its consumers disconnect")
        } else if self.number("x-expires").is_some_and(|time| time <= cluster.run_ms_max) {
            Some("its `expires` is so short that a failure can delete the queue with all messages")
        } else if self.kind == QueueKind::Stream && self.replicas < cluster.nodes {
            Some("the built-in clients need a replica of a stream on each node")
        } else {
            None
        }
    }

    /// Changes what a test cluster or a scenario cannot have.
    fn adapt_to_runs(&mut self) {
        // Any shorter time is an obstacle.
        self.config.remove("expires");

        let had_upstream = self.config.remove("federation-upstream");
        if self.config.remove("federation-upstream-set") || had_upstream {
            self.notes.push("its federation is left out: a test cluster connects to no other broker".to_owned());
        }

        if self.text("x-ha-mode") == Some("nodes") {
            // The nodes of the test cluster have other names.
            self.config.replace("ha-mode", &"exactly".into());
            self.config.replace("ha-params", &self.replicas.into());
        }

        if self.kind == QueueKind::Stream {
            if self.effective.keys().any(|key| key != "x-initial-cluster-size") {
                self.notes
                    .push("the runs leave out the settings of a stream, so they do not test retention".to_owned());
            }
            self.config = ExportedQueue::default();
            return;
        }

        for (key, least, most) in RANGES {
            let Some(value) = self.number(&format!("x-{key}")) else { continue };
            let allowed = value.clamp(least, most);
            if allowed != value {
                self.config.replace(key, &allowed.into());
            }
            if allowed > value {
                self.notes.push(format!("the runs have `{key}` {allowed} in place of {value}"));
            }
        }
    }
}

impl QueueKind {
    pub(super) fn noun(self) -> &'static str {
        match self {
            Self::Classic => "classic queue",
            Self::Mirrored => "mirrored queue",
            Self::Quorum => "quorum queue",
            Self::Stream => "stream",
        }
    }
}
