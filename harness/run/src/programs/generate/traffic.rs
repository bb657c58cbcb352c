//! Draws the requests of publishers and consumers.

use serde_json::{Value as Json, json};

use super::{OWNER, Subject, Writer, merge};
use crate::programs::Verb;
use ferret_scenario::QueueKind;

const DIRECT_REPLY: &str = "amq.rabbitmq.reply-to";

impl Writer<'_> {
    pub(super) fn use_queue(&mut self) {
        match self.draws.below(8) {
            0..3 => self.publish(),
            3..5 => self.receive(),
            5..7 => self.settle(),
            _ => self.add(OWNER, Verb::DeclareQueue, &[self.queue().name], json!({ "passive": true })),
        }
    }

    pub(super) fn publish(&mut self) {
        let options = self.message();
        self.add(OWNER, Verb::Publish, &[self.queue().name], options);
    }

    pub(super) fn publish_to_exchange(&mut self) {
        let draws = self.draws;
        let mut options = self.message();
        let (exchange, kind) = draws.pick(&self.exchanges);
        merge(&mut options, json!({ "exchange": exchange, "mandatory": true }));

        if kind == "headers" {
            for (name, value) in draws.routed_headers().as_object().into_iter().flatten() {
                options[format!("header.{name}")] = value.clone();
            }
        }
        if draws.one_in(5) {
            options[draws.pick(&["header.CC", "header.BCC"])] = json!([draws.routing_key()]);
        }
        let key = if draws.one_in(10) { String::new() } else { draws.routing_key() };
        self.add(OWNER, Verb::Publish, &[&key], options);
    }

    /// Returns the options of the next publish.
    pub(super) fn message(&mut self) -> Json {
        let draws = self.draws;
        // A channel applies flow control to a quorum queue at 32 pending commands.
        let count = if draws.one_in(40) { 40 } else { draws.pick(&[1, 1, 1, 2, 3, 4]) };
        let mut options = json!({ "id": self.published + 1 });
        self.published += count;
        if count > 1 {
            options["count"] = count.into();
        }

        // A classic queue keeps a body of more than 4 KiB in another store, and a frame holds at most 128 KiB.
        let choices = json!({ "transient": [true], "bytes": [5_000, 5_000, 140_000], "mandatory": [true] });
        merge(&mut options, draws.some_of(12, &choices));
        if self.is_about(Subject::Priorities) && !draws.one_in(5) {
            options["priority"] = draws.pick(&[0, 1, 3, 4, 5, 9, 200]).into();
        }
        if self.is_about(Subject::Expiry) || (self.is_about(Subject::DeadLetters) && draws.one_in(2)) {
            merge(&mut options, draws.some_of(2, &json!({ "expiration": [0, 250, 550, 60_000] })));
        }
        if self.is_about(Subject::Streams) {
            merge(&mut options, draws.some_of(3, &json!({ "header.x-stream-filter-value": ["a", "b"] })));
        }
        if self.is_about(Subject::Properties) || draws.one_in(12) {
            merge(&mut options, self.properties());
        }
        options
    }

    fn properties(&self) -> Json {
        let usual = json!({
            "content-type": ["text/plain"], "content-encoding": ["gzip"], "correlation-id": ["c", "é"],
            "message-id": ["m", "urn:uuid:550e8400-e29b-41d4-a716-446655440000"], "type": ["t"], "app-id": ["a"],
            "timestamp": [0, 1_000_000], "reply-to": ["q2"], "user-id": ["guest"], "priority": [2],
            "header.h": [1, 3, 50, -7, 2.5, "text", "", false, null, [1, "a"], { "nested": { "n": 1 } }],
            "header.x-custom": [1, "text", [1], { "n": 1 }], "header.CC": [["q2"]], "header.BCC": [["q2"]],
        });
        let unusual = json!({
            "expiration": ["soon", -1], "user-id": ["other"], "immediate": [true], "bytes": [0], "header.CC": ["q2"],
            "header.x-death": ["text", [], [{ "queue": "q1", "reason": "rejected", "count": 1_000 }]],
            "header.x-delivery-count": [7, "7"], "header.x-first-death-queue": ["q9"], "exchange": ["missing"],
            "reply-to": [DIRECT_REPLY], "unconfirmed": [true],
        });
        let mut options = self.draws.some_of(5, &usual);
        merge(&mut options, self.draws.some_of(40, &unusual));
        options
    }

    pub(super) fn request_and_reply(&mut self) {
        self.add(OWNER, Verb::Consume, &[DIRECT_REPLY], json!({ "auto-ack": true }));
        let mut request = self.message();
        request["reply-to"] = DIRECT_REPLY.into();
        self.add(OWNER, Verb::Publish, &["q1"], request);
        self.consume_from(2, "q1");

        if self.draws.one_in(3) {
            self.add(OWNER, Verb::Cancel, &[DIRECT_REPLY], Json::Null);
        }
        if self.draws.one_in(3) {
            self.add(2, Verb::DeclareQueue, &["{reply-to}"], json!({ "passive": true }));
        }
        let reply = self.message();
        self.add(2, Verb::Publish, &["{reply-to}"], reply);
    }

    pub(super) fn receive(&mut self) {
        let queue = self.queue();
        if self.draws.one_in(2) || queue.kind == QueueKind::Stream {
            return self.consume();
        }
        self.add(2, Verb::Get, &[queue.name], self.draws.some_of(5, &json!({ "auto-ack": [true] })));
    }

    /// A client has one consumer on each queue, so it cancels an earlier one.
    pub(super) fn consume(&mut self) {
        let queue = self.queue().name;
        let is_free = |client: &u8| !self.consumers.contains(&(*client, queue));
        let client = [2, 3].into_iter().find(is_free).unwrap_or(self.draws.pick(&[2, 3]));
        self.consume_from(client, queue);
    }

    pub(super) fn consume_from(&mut self, client: u8, queue: &'static str) {
        let draws = self.draws;
        let mut options = json!({ "prefetch": draws.pick(&[1, 1, 2, 5, 0]) });
        if self.consumers.contains(&(client, queue)) {
            self.add(client, Verb::Cancel, &[queue], Json::Null);
            merge(&mut options, draws.some_of(4, &json!({ "same-tag": [true] })));
        } else {
            self.consumers.push((client, queue));
        }

        if self.queues.iter().any(|it| it.name == queue && it.kind == QueueKind::Stream) {
            let offsets = json!(["first", "first", "last", "next", 0, 2, 100, "1h"]);
            merge(&mut options, draws.some_of(1, &json!({ "x-stream-offset": offsets })));
            let filters = json!({ "x-stream-filter": ["a", ["a", "b"]], "x-stream-match-unfiltered": [true] });
            merge(&mut options, draws.some_of(5, &filters));
        } else if self.is_about(Subject::Consumers) {
            // The later consumer often has the higher priority, so that it must take over.
            let priorities: &[i8] = if client == 3 { &[5, 5, 5, -1, 0, 0] } else { &[1, 0, 0] };
            let priority = draws.pick(priorities);
            if priority != 0 {
                options["x-priority"] = priority.into();
            }
        }
        let unusual = json!({ "auto-ack": [true], "exclusive": [true], "global": [true], "x-consumer-timeout": [550] });
        merge(&mut options, draws.some_of(16, &unusual));
        self.add(client, Verb::Consume, &[queue], options);
    }

    fn consuming_client(&self) -> u8 {
        if self.consumers.is_empty() || self.draws.one_in(3) { 2 } else { self.draws.pick(&self.consumers).0 }
    }

    pub(super) fn settle(&mut self) {
        let draws = self.draws;
        let verb = draws.pick(&[Verb::Ack, Verb::Ack, Verb::Nack, Verb::Nack, Verb::Reject]);
        let mut options = match draws.below(40) {
            0 => json!({ "tag": draws.pick(&[0, 1, 99]) }),
            1..12 if verb != Verb::Reject => json!({ "multiple": true }),
            12..18 => json!({ "newest": true }),
            _ => json!({}),
        };
        if verb != Verb::Ack && !draws.one_in(4) {
            options["requeue"] = true.into();
        }
        self.add(self.consuming_client(), verb, &[], options);
    }

    /// Returns or rejects a delivery, which may make it a dead letter.
    pub(super) fn refuse(&mut self) {
        let verb = self.draws.pick(&[Verb::Nack, Verb::Reject]);
        self.add(self.consuming_client(), verb, &[], self.draws.some_of(2, &json!({ "requeue": [true] })));
    }

    pub(super) fn change_consumer(&mut self) {
        let draws = self.draws;
        let client = self.consuming_client();
        let verb = draws.pick(&[
            Verb::Cancel,
            Verb::Cancel,
            Verb::CloseChannel,
            Verb::Disconnect,
            Verb::Abort,
            Verb::Recover,
            Verb::Qos,
        ]);
        match verb {
            Verb::Cancel => {
                let queue = self.queue().name;
                self.consumers.retain(|consumer| *consumer != (client, queue));
                self.add(client, verb, &[queue], Json::Null);
            }
            Verb::Qos if draws.one_in(6) => {
                self.add(client, Verb::Flow, &[], draws.some_of(2, &json!({ "active": [true] })))
            }
            Verb::Qos => {
                let mut options = draws.some_of(4, &json!({ "global": [true] }));
                options["prefetch"] = draws.pick(&[0, 1, 3]).into();
                self.add(client, verb, &[], options);
            }
            Verb::Recover => self.add(client, verb, &[], draws.some_of(8, &json!({ "without-requeue": [true] }))),
            _ => {
                self.consumers.retain(|(other, _)| *other != client);
                self.add(client, verb, &[], Json::Null);
            }
        }
    }

    pub(super) fn end_transaction(&mut self) {
        let selected = self.steps.iter().find(|step| step.verb == Verb::SelectTransactions);
        let client = selected.map_or(OWNER, |step| step.client);
        self.add(client, self.draws.pick(&[Verb::Commit, Verb::Commit, Verb::Rollback]), &[], Json::Null);
    }
}
