//! Draws the steps of an operator: policies, permissions, settings, listings, maintenance and crashes.

use serde_json::{Value as Json, json};

use super::{Features, OWNER, Subject, Writer, merge};
use crate::programs::{Setup, Verb, client::VHOST};
use ferret_scenario::QueueKind;

/// The user of a program has the name of its virtual host.
const USER: &str = VHOST;
/// A quorum queue publishes its counts, and repairs its members and policy, every 5 s.
const TICK_MS: u64 = 5_200;

impl Writer<'_> {
    pub(super) fn ctl(&mut self, words: &[&str], options: Json) {
        self.add(0, Verb::Ctl, words, options);
    }

    /// Adds a command whose output has times, addresses or sizes, so that only its success is compared.
    fn check(&mut self, tool: Verb, words: &[&str]) {
        self.add(0, tool, words, json!({ "without-output": true }));
    }

    pub(super) fn set_policy(&mut self) {
        let draws = self.draws;
        let kind = self.queues[0].kind;
        let is_operator = draws.one_in(6);

        let mut keys = if draws.one_in(5) { json!({}) } else { self.limits(kind) };
        if keys == json!({}) || draws.one_in(6) {
            merge(&mut keys, json!({ "message-ttl": draws.pick(&[250, 550, 60_000]) }));
        }
        if !is_operator && draws.one_in(2) {
            merge(&mut keys, self.dead_letter_keys(kind));
        }

        let mut unusual = json!({ "expires": [550], "delivery-limit": [-1, 1], "alternate-exchange": ["e2"] });
        if self.features == Features::OfRabbitMq {
            let of_rabbitmq = json!({
                "queue-mode": ["lazy"], "queue-version": [2], "max-age": ["1s"], "consumer-timeout": [550],
                "target-group-size": [1, 3], "queue-leader-locator": ["balanced"],
            });
            merge(&mut unusual, of_rabbitmq);
        }
        merge(&mut keys, draws.some_of(25, &unusual));

        let flags = json!({ "--apply-to": ["queues", "classic_queues", "quorum_queues"], "--priority": [1] });
        merge(&mut keys, draws.some_of(5, &flags));
        // Of two policies with the same priority, either may apply.
        let name = if keys.get("--priority").is_some() { "high" } else { "p" };
        let command = if is_operator { "set_operator_policy" } else { "set_policy" };
        self.ctl(&[command, name, if draws.one_in(8) { ".*" } else { "q1" }], keys);
    }

    pub(super) fn clear_policy(&mut self) {
        let is_policy = |step: &&crate::programs::Step| matches!(step.request(), "set_policy" | "set_operator_policy");
        let Some(set) = self.steps.iter().rfind(is_policy) else { return };
        let command = set.request().replace("set", "clear");
        let name = set.words[1].clone();
        self.ctl(&[&command, &name], Json::Null);
    }

    pub(super) fn add_user(&mut self) {
        self.ctl(&["add_user", USER, "guest"], Json::Null);
        self.ctl(&["set_permissions", USER, ".*", ".*", ".*"], Json::Null);
        self.add(OWNER, Verb::Connect, &[], json!({ "user": USER }));
        self.add(2, Verb::Connect, &[], json!({ "user": USER }));
    }

    pub(super) fn change_access(&mut self) {
        let draws = self.draws;
        let pattern = || draws.pick(&[".*", ".*", "^$", "q1", "^amq"]);
        match draws.below(14) {
            5..11 if self.features == Features::OfWarren => self.any_request(),
            0..3 => self.ctl(&["set_permissions", USER, pattern(), pattern(), pattern()], Json::Null),
            3 => self.ctl(&[draws.pick(&["clear_permissions", "delete_user"]), USER], Json::Null),
            4 => {
                self.ctl(&["set_topic_permissions", USER, "amq.topic", pattern(), pattern()], Json::Null);
                self.add(OWNER, Verb::Bind, &["q1", "amq.topic"], json!({ "key": "q1" }));
                let mut options = self.message();
                options["exchange"] = "amq.topic".into();
                self.add(OWNER, Verb::Publish, &["q1"], options);
            }
            5 => self.ctl(
                &["set_user_limits", USER],
                draws.pick(&[json!({ "max-connections": 2 }), json!({ "max-channels": 1 })]),
            ),
            6 => {
                let limit = draws.pick(&["max-connections", "max-queues"]);
                self.ctl(&["set_vhost_limits"], json!({ limit: draws.pick(&[-1, 0, 1, 2]) }));
                self.change_declaration();
            }
            7 if draws.one_in(2) => self.ctl(&["clear_password", USER], Json::Null),
            7 => self.ctl(&["set_user_tags", USER, draws.pick(&["impersonator", "monitoring"])], Json::Null),
            8 => self.change_vhost(),
            9 => self.ctl(&["close_all_user_connections", USER, "closed"], Json::Null),
            10 => {
                let listing = draws.pick(&["list_permissions", "list_topic_permissions", "list_vhost_limits"]);
                self.ctl(&[listing], Json::Null);
            }
            _ => {
                let unusual =
                    json!({ "password": ["wrong"], "without-capabilities": [true], "frame-max": [4_096, 8_192] });
                let mut options = draws.some_of(4, &unusual);
                options["user"] = USER.into();
                self.add(3, Verb::Connect, &[], options);
            }
        }
    }

    /// The keys are those of the application `rabbit`, into which RabbitMQ translates rabbitmq.conf.
    pub(super) fn change_setting(&mut self) {
        let settings = [
            json!({ "consumer_timeout": 550, "channel_tick_interval": 300 }),
            json!({ "consumer_timeout": 550, "channel_tick_interval": 300 }),
            json!({ "channel_tick_interval": 300 }),
            json!({ "consumer_max_per_channel": 1 }),
            json!({ "max_message_size": 4_096 }),
            json!({ "default_queue_type": "quorum" }),
            json!({ "quorum_commands_soft_limit": 2 }),
            json!({ "dead_letter_worker_consumer_prefetch": 1, "dead_letter_worker_publisher_confirm_timeout": 550 }),
            json!({ "queue_index_embed_msgs_below": 0 }),
            json!({ "classic_queue_flow_control": false }),
            json!({ "quorum_relaxed_checks_on_redeclaration": true }),
            json!({ "cluster_queue_limit": 1 }),
            json!({ "channel_max_per_node": 2 }),
        ];
        self.add(0, Verb::Set, &[], self.draws.pick(&settings));
    }

    pub(super) fn list_queues(&mut self) {
        if self.queues.iter().any(|queue| queue.kind != QueueKind::Classic) {
            self.wait(TICK_MS);
        }
        let columns: &[&str] = match self.draws.below(3) {
            _ if self.is_about(Subject::Replicas) => &["state", "members", "online"],
            0 => &["type", "state", "durable", "arguments", "policy", "effective_policy_definition"],
            _ => &["messages_ready", "messages_unacknowledged", "message_bytes", "consumers"],
        };
        self.ctl(&[&["list_queues", "name"], columns].concat(), Json::Null);
    }

    pub(super) fn list_routes(&mut self) {
        if self.draws.one_in(3) {
            return self.ctl(&["list_exchanges", "name", "type", "durable", "arguments", "policy"], Json::Null);
        }
        self.ctl(&["list_bindings", "source_name", "destination_name", "routing_key", "arguments"], Json::Null);
    }

    pub(super) fn inspect_or_remove(&mut self) {
        let draws = self.draws;
        let queue = self.queue();
        match draws.below(17) {
            0 | 1 => self.list_queues(),
            2 => self.list_routes(),
            3 => self.ctl(&["list_consumers", "queue_name", "prefetch_count", "active", "arguments"], Json::Null),
            4 => self.ctl(&["list_channels", "vhost", "messages_unacknowledged", "consumer_count"], Json::Null),
            5 => self.ctl(&["purge_queue", queue.name], Json::Null),
            6..9 => {
                let conditions = draws.some_of(6, &json!({ "--if-empty": [true], "--if-unused": [true] }));
                self.ctl(&["delete_queue", queue.name], conditions);
                self.add(OWNER, Verb::DeclareQueue, &[queue.name], queue.options);
            }
            9 => self.add(0, Verb::Queues, &["peek", queue.name, draws.pick(&["1", "2", "9"])], Json::Null),
            10 if queue.kind == QueueKind::Stream => self.check(Verb::Streams, &["stream_status", queue.name]),
            10 => self.check(Verb::Queues, &["quorum_status", queue.name]),
            11 | 14 => self.restore_definitions(),
            15 => self.change_vhost(),
            16 => self.ctl(&[draws.pick(&["list_policies", "list_operator_policies"])], Json::Null),
            12 => self
                .check(Verb::Ctl, &[draws.pick(&["list_connections", "cluster_status", "list_unresponsive_queues"])]),
            _ => {
                self.check(Verb::Diagnostics, &[draws.pick(&["check_virtual_hosts", "check_local_alarms"])]);
            }
        }
    }

    /// Imports an export, after a queue has been deleted or while it still exists.
    fn restore_definitions(&mut self) {
        // A file of an earlier program would bring back its virtual host.
        const FILE: &str = "{vhost}.json";

        let queue = self.queue().name;
        self.check(Verb::Ctl, &["export_definitions", FILE]);
        if !self.draws.one_in(3) {
            self.add(OWNER, Verb::DeleteQueue, &[queue], Json::Null);
        }
        self.check(Verb::Ctl, &["import_definitions", FILE]);
        self.ctl(&["list_queues", "name", "type", "arguments", "policy"], Json::Null);
    }

    /// The virtual host exists, so `add_vhost` changes it too.
    fn change_vhost(&mut self) {
        let draws = self.draws;
        let choices = json!({
            "--default-queue-type": ["quorum", "classic", "stream", "unknown"], "--description": ["text"], "--tags": ["a,b"],
        });
        self.ctl(&[draws.pick(&["add_vhost", "update_vhost_metadata"]), VHOST], draws.some_of(2, &choices));
        self.ctl(&["list_vhosts", "name", "description", "tags", "default_queue_type"], Json::Null);
        self.change_declaration();
    }

    pub(super) fn crash(&mut self) {
        let draws = self.draws;
        let queue = self.queue().name;
        match draws.below(12) {
            0..3 => self.add(0, Verb::Kill, &["queue", queue], Json::Null),
            3..6 => self.add(0, Verb::Kill, &["queue", queue], json!({ "until-given-up": true })),
            6 => self.add(0, Verb::Kill, &[draws.pick(&["channels", "connections"])], Json::Null),
            7 => self.add(0, Verb::Kill, &["dead-letter-worker", queue], Json::Null),
            8 => self.add(draws.pick(&[OWNER, 2]), Verb::Abort, &[], Json::Null),
            _ => {
                self.add(0, Verb::Kill, &["vhost"], Json::Null);
                self.wait(300);
                self.ctl(&["restart_vhost"], Json::Null);
                self.consumers.clear();
            }
        }
        self.wait(300);
    }

    pub(super) fn maintain(&mut self) {
        let draws = self.draws;
        let on_node = if self.setup == Setup::ThreeNodes { json!({ "node": 1 + draws.below(3) }) } else { json!({}) };
        match draws.below(16) {
            0..4 => {
                self.raise_alarm();
                self.use_queue();
                self.use_queue();
                self.clear_alarm();
            }
            4..7 => {
                self.add(0, Verb::Upgrade, &["drain"], on_node.clone());
                self.use_queue();
                self.add(0, Verb::Upgrade, &["revive"], on_node);
                self.wait(600);
            }
            7 => {
                self.ctl(&["suspend_listeners"], Json::Null);
                self.add(3, Verb::Connect, &[], Json::Null);
                self.ctl(&["resume_listeners"], Json::Null);
            }
            // A start costs as much as twenty programs.
            8 if draws.one_in(2) => {
                self.ctl(&["stop_app"], on_node.clone());
                self.ctl(&["start_app"], on_node);
                self.wait(1_000);
            }
            8..10 => self.ctl(&["close_all_connections", "closed"], Json::Null),
            10 => {
                self.ctl(&["trace_on"], Json::Null);
                self.add(OWNER, Verb::DeclareQueue, &["trace"], Json::Null);
                self.add(OWNER, Verb::Bind, &["trace", "amq.rabbitmq.trace"], json!({ "key": "#" }));
                self.use_queue();
                self.add(OWNER, Verb::Purge, &["trace"], Json::Null);
                self.ctl(&["trace_off"], Json::Null);
            }
            11 => self.check(Verb::Queues, &["force_checkpoint"]),
            12 => self.check(Verb::Queues, &["reclaim_quorum_memory", self.queue().name]),
            13 => self.check(Verb::Streams, &["restart_stream", self.queue().name]),
            _ => self.check(Verb::Queues, &["rebalance", "all"]),
        }
    }

    pub(super) fn raise_alarm(&mut self) {
        self.ctl(&["set_vm_memory_high_watermark", "absolute", "1"], Json::Null);
    }

    pub(super) fn clear_alarm(&mut self) {
        self.ctl(&["set_vm_memory_high_watermark", "0.6"], Json::Null);
    }

    pub(super) fn change_replicas(&mut self) {
        let draws = self.draws;
        let number = 1 + draws.below(3);
        let node = format!("n{number}@localhost");
        if self.queues[0].kind == QueueKind::Stream {
            let command = draws.pick(&["add_replica", "delete_replica"]);
            return self.add(0, Verb::Streams, &[command, "q1", &node], Json::Null);
        }

        match draws.below(12) {
            0..3 => self.add(0, Verb::Queues, &["add_member", "q1", &node], Json::Null),
            3 | 4 => self.add(0, Verb::Queues, &["delete_member", "q1", &node], Json::Null),
            5 => self.add(0, Verb::Queues, &["grow", &node, draws.pick(&["all", "even"])], Json::Null),
            6 => self.add(0, Verb::Queues, &["shrink", &node], Json::Null),
            7 => {
                let call = r#"rabbit_quorum_queue:force_shrink_member_to_current_member(<<"{vhost}">>, <<"q1">>)."#;
                self.ctl(&["eval", call], Json::Null);
                self.add(0, Verb::Queues, &["add_member", "q1", &node], Json::Null);
            }
            8 | 9 => {
                let mut options = draws.some_of(2, &json!({ "until-given-up": [true] }));
                options["node"] = number.into();
                self.add(0, Verb::Kill, &["queue", "q1"], options);
                self.wait(1_000);
                self.check(Verb::Queues, &["check_if_node_is_quorum_critical"]);
            }
            _ => self.list_queues(),
        }
    }
}
