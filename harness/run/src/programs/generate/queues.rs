//! Draws the declarations of queues, exchanges and bindings, and the requests that change them.

use serde_json::{Value as Json, json};

use super::{Features, OWNER, Subject, Writer, as_arguments, merge};
use crate::programs::{Setup, Step, Verb};
use ferret_scenario::QueueKind;

const EXCHANGES: [&str; 3] = ["e1", "e2", "e3"];

#[derive(Clone)]
pub(super) struct Queue {
    pub name: &'static str,
    pub kind: QueueKind,
    pub options: Json,
}

impl Writer<'_> {
    /// Returns the first queue in most cases.
    pub(super) fn queue(&self) -> Queue {
        if self.draws.one_in(4) { self.draws.pick(&self.queues) } else { self.queues[0].clone() }
    }

    pub(super) fn declare_queues(&mut self) {
        let kind = match self.draws.below(6) {
            0..5 if self.is_about(Subject::Streams) => QueueKind::Stream,
            0 if self.is_about(Subject::Replicas) => QueueKind::Stream,
            _ if self.is_about(Subject::Replicas) => QueueKind::Quorum,
            0 if self.is_about(Subject::Crashes) || self.is_about(Subject::Maintenance) => QueueKind::Stream,
            _ => self.ordinary_type(),
        };
        let options = self.arguments_of_subjects(kind);
        self.declare_queue("q1", kind, options);

        let needs_second = [Subject::Routing, Subject::Shovels, Subject::Federation, Subject::Policies];
        let has_dead_letters = self.queues[0].options.get("x-dead-letter-exchange").is_some();
        if has_dead_letters || needs_second.into_iter().any(|subject| self.is_about(subject)) {
            // The second queue can refuse a dead letter, or send it back.
            let options = match self.draws.below(8) {
                0 => json!({ "x-max-length": 2, "x-overflow": "reject-publish" }),
                1 => json!({ "x-message-ttl": 550, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "q1" }),
                _ => json!({}),
            };
            let is_stream = self.features == Features::OfRabbitMq && options == json!({}) && self.draws.one_in(12);
            self.declare_queue("q2", if is_stream { QueueKind::Stream } else { self.ordinary_type() }, options);
        }
    }

    fn ordinary_type(&self) -> QueueKind {
        // Quorum queues have more features, and change more between releases.
        if self.draws.below(5) < 3 { QueueKind::Quorum } else { QueueKind::Classic }
    }

    fn declare_queue(&mut self, name: &'static str, kind: QueueKind, mut options: Json) {
        if !kind.is_classic() {
            options["x-queue-type"] = kind.name().into();
        }
        self.add(OWNER, Verb::DeclareQueue, &[name], options.clone());
        self.queues.retain(|queue| queue.name != name);
        self.queues.push(Queue { name, kind, options });
    }

    /// Returns arguments that the queue's type accepts.
    fn arguments_of_subjects(&self, kind: QueueKind) -> Json {
        let draws = self.draws;
        if kind == QueueKind::Stream {
            // RabbitMQ 4.4 refuses smaller segments.
            let choices = json!({
                "x-max-age": ["1s"], "x-max-length-bytes": [500], "x-stream-max-segment-size-bytes": [4096],
                "x-initial-cluster-size": [1, 2],
            });
            return draws.some_of(4, &choices);
        }

        let mut keys = json!({});
        if self.is_about(Subject::Limits) {
            keys = self.limits(kind);
        }
        if self.is_about(Subject::Expiry) {
            merge(&mut keys, draws.some_of(2, &json!({ "message-ttl": [0, 250, 550, 1_050] })));
            merge(&mut keys, draws.some_of(4, &json!({ "expires": [550, 1_050] })));
        }
        let may_drop = keys != json!({}) || self.is_about(Subject::Expiry);
        if self.is_about(Subject::DeadLetters) || (may_drop && !draws.one_in(3)) {
            merge(&mut keys, self.dead_letter_keys(kind));
        }

        if self.is_about(Subject::Consumers) && draws.one_in(2) {
            keys["single-active-consumer"] = true.into();
        }
        let returns_messages = self.is_about(Subject::Consumers) || self.is_about(Subject::DeadLetters);
        if kind == QueueKind::Quorum && returns_messages && self.features == Features::OfRabbitMq && draws.one_in(8) {
            let retries = draws.pick(&["all", "failed", "returned"]);
            merge(&mut keys, json!({ "delayed-retry-type": retries, "delayed-retry-min": 250 }));
        }
        let has_priorities = self.is_about(Subject::Priorities) || (self.is_about(Subject::Crashes) && draws.one_in(2));
        if kind == QueueKind::Classic && (has_priorities || draws.one_in(10)) {
            keys["max-priority"] = draws.pick(&[1, 3, 10]).into();
        }
        if self.is_about(Subject::Replicas) {
            let choices = json!({
                "quorum-initial-group-size": [1, 1, 2], "quorum-target-group-size": [1, 2, 3],
                "queue-leader-locator": ["client-local"],
            });
            merge(&mut keys, draws.some_of(2, &choices));
        }
        as_arguments(&keys)
    }

    pub(super) fn limits(&self, kind: QueueKind) -> Json {
        let mut keys = self.draws.limits();
        if keys.get("max-length-bytes").is_none() && !self.draws.one_in(4) {
            keys["max-length"] = self.draws.pick(&[1, 2, 3, 5]).into();
        }
        if self.draws.one_in(3) {
            keys["overflow"] = "reject-publish".into();
        }
        if let Some(keys) = keys.as_object_mut().filter(|_| kind == QueueKind::Classic) {
            keys.remove("delivery-limit");
        }
        keys
    }

    pub(super) fn dead_letter_keys(&self, kind: QueueKind) -> Json {
        // Without a routing key, the default exchange returns a dead letter to its own queue.
        let mut keys = match self.draws.below(10) {
            0 => json!({ "dead-letter-exchange": "" }),
            1 => json!({ "dead-letter-exchange": "e1" }),
            _ => json!({ "dead-letter-exchange": "", "dead-letter-routing-key": "q2" }),
        };
        if kind == QueueKind::Quorum {
            merge(&mut keys, self.draws.some_of(3, &json!({ "delivery-limit": [-1, 0, 1, 2] })));
            if self.draws.one_in(3) {
                merge(&mut keys, json!({ "dead-letter-strategy": "at-least-once", "overflow": "reject-publish" }));
            }
        }
        keys
    }

    /// Returns one option of a declaration. Many are wrong for the queue's type, or for any.
    fn unusual_option(&self) -> Json {
        let choices = json!({
            "transient": [true], "exclusive": [true], "auto-delete": [true], "nowait": [true],
            "x-expires": [0, 550], "x-message-ttl": [-1, 250, "250"], "x-max-length": [-1, 2, 2.5],
            "x-max-length-bytes": [30], "x-max-priority": [0, 3, 256], "x-overflow": ["reject-publish-dlx", "unknown"],
            "x-dead-letter-exchange": ["e1", 1], "x-dead-letter-routing-key": ["q2"],
            "x-dead-letter-strategy": ["at-least-once"], "x-delivery-limit": [-1, 1],
            "x-single-active-consumer": [true, false, "true"], "x-consumer-timeout": [550],
            "x-queue-type": ["classic", "quorum", "unknown"], "x-queue-mode": ["lazy"], "x-queue-version": [1, 2],
            "x-queue-leader-locator": ["balanced", "unknown"], "x-queue-master-locator": ["min-masters"],
            "x-quorum-initial-group-size": [0, 1], "x-max-in-memory-length": [1], "x-max-age": ["1h"], "custom": [1],
        });
        let all = Vec::from_iter(choices.as_object().into_iter().flatten());
        let (key, values) = self.draws.pick(&all);
        json!({ key: self.draws.pick(values.as_array().expect("each key has a list")) })
    }

    pub(super) fn change_declaration(&mut self) {
        let draws = self.draws;
        let Queue { name, mut options, .. } = self.queue();
        let client = draws.pick(&[OWNER, OWNER, 2]);
        match draws.below(12) {
            0 => self.add(client, Verb::DeclareQueue, &[name], json!({ "passive": true })),
            1 => self.add(client, Verb::DeclareQueue, &[name], options),
            2 | 3 => {
                merge(&mut options, self.unusual_option());
                self.add(client, Verb::DeclareQueue, &[name], options);
            }
            4 | 5 => {
                let conditions = draws.some_of(4, &json!({ "if-empty": [true], "if-unused": [true] }));
                self.add(client, Verb::DeleteQueue, &[name], conditions);
                self.add(OWNER, Verb::DeclareQueue, &[name], options);
            }
            6 => {
                // Both clients are connected before they race.
                self.add(2, Verb::Qos, &[], Json::Null);
                self.add(OWNER, Verb::DeleteQueue, &[name], json!({ "concurrent": true }));
                self.add(2, draws.pick(&[Verb::DeleteQueue, Verb::DeleteQueue, Verb::Purge]), &[name], Json::Null);
                self.add(OWNER, Verb::DeclareQueue, &[name], options);
            }
            7 | 8 => {
                let kinds = [
                    json!({ "server-named": true, "exclusive": true, "transient": true }),
                    json!({ "exclusive": true }),
                    json!({ "auto-delete": true }),
                    json!({ "auto-delete": true, "transient": true }),
                ];
                self.declare_queue("q3", QueueKind::Classic, draws.pick(&kinds));
                self.add(OWNER, Verb::Bind, &["q3", "amq.direct"], json!({ "key": "q3" }));
                self.consume_from(client, "q3");
            }
            _ => {
                let has_streams = self.features == Features::OfRabbitMq;
                let kind = if has_streams && draws.one_in(6) { QueueKind::Stream } else { self.ordinary_type() };
                self.add(OWNER, Verb::DeleteQueue, &["q3"], Json::Null);
                self.declare_queue("q3", kind, self.unusual_option());
            }
        }
    }

    pub(super) fn declare_routes(&mut self) {
        for name in &EXCHANGES[..=self.draws.below(EXCHANGES.len())] {
            self.declare_exchange(name);
        }
        for _ in 0..3 {
            self.bind();
        }
    }

    fn declare_exchange(&mut self, name: &'static str) {
        let draws = self.draws;
        let kind = match self.setup {
            Setup::Plugins => draws.pick(&["x-consistent-hash", "x-recent-history"]),
            _ if self.features == Features::OfRabbitMq && draws.one_in(12) => {
                draws.pick(&["x-local-random", "x-modulus-hash"])
            }
            _ => draws.pick(&["direct", "fanout", "topic", "topic", "headers"]),
        };
        let choices = json!({
            "auto-delete": [true], "transient": [true], "alternate-exchange": EXCHANGES,
        });
        let mut options = draws.some_of(5, &choices);
        merge(&mut options, draws.some_of(16, &json!({ "internal": [true] })));
        options["type"] = kind.into();
        self.add(OWNER, Verb::DeclareExchange, &[name], options);
        self.exchanges.push((name, kind));
    }

    fn bind(&mut self) {
        let draws = self.draws;
        let (source, kind) = draws.pick(&self.exchanges);
        let options = match kind {
            "headers" => draws.binding_arguments(),
            "x-consistent-hash" => json!({ "key": draws.pick(&["1", "2", "a"]) }),
            _ => json!({ "key": draws.binding_key() }),
        };
        let binding = if draws.one_in(4) {
            Step::new(OWNER, Verb::BindExchange, &[draws.pick(&self.exchanges).0, source])
        } else {
            Step::new(OWNER, Verb::Bind, &[draws.pick(&self.queues).name, source])
        };
        self.bindings.push(binding.with(options));
        self.steps.extend(self.bindings.last().cloned());
    }

    pub(super) fn change_routes(&mut self) {
        let draws = self.draws;
        let (exchange, _) = draws.pick(&self.exchanges);
        match draws.below(9) {
            0 => self.add(OWNER, Verb::DeleteExchange, &[exchange], draws.some_of(3, &json!({ "if-unused": [true] }))),
            1 => self.declare_exchange(draws.pick(&EXCHANGES)),
            2 => self.add(OWNER, Verb::DeclareExchange, &[exchange], json!({ "passive": true })),
            3 | 4 => {
                let binding = draws.pick(&self.bindings);
                let verb = if binding.verb == Verb::Bind { Verb::Unbind } else { Verb::UnbindExchange };
                self.steps.push(Step { verb, ..binding });
            }
            5 => self.add(OWNER, Verb::DeleteQueue, &[draws.pick(&self.queues).name], Json::Null),
            6 if self.features == Features::OfRabbitMq => self.list_routes(),
            _ => self.bind(),
        }
    }
}
