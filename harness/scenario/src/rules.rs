//! Parses and writes the `[[queues]]` keys that map to AMQP queue arguments, such as TTL, limits and dead-lettering.

use std::{fmt::Write, ops::Range, time::Duration};

use ferret_events::QueueRules;

use super::{
    DeadLetterStrategy, Scenario,
    check::Checker,
    file::{ConsumersTable, QueueTable},
    values::Field,
};

/// The longest TTL that RabbitMQ accepts.
const TTL_MAX: Duration = Duration::from_secs(10 * 365 * 86_400);

impl Checker<'_> {
    /// Parses a queue's arguments. `dead_letters` is filled in later, once all queues are known.
    pub(super) fn rules(&mut self, table: &QueueTable) -> QueueRules {
        let ttl = self.optional_duration(&table.ttl, Duration::ZERO..=TTL_MAX);
        let bytes_max = table.max_length_bytes.size(self.problems, None);
        let is_limited = table.max_length.0.is_some() || table.max_length_bytes.0.is_some();

        // RabbitMQ needs `reject-publish` for at-least-once dead letters, also without a limit.
        let keeps_letters = table.dead_letter_strategy.name() == Some(DeadLetterStrategy::AtLeastOnce.name());
        if let Field(Some(at)) = &table.overflow
            && !is_limited
            && !(keeps_letters && at.value.text == "reject-publish")
        {
            let help = "add `max-length = 100`, or leave `overflow` out".to_owned();
            self.problems.add(&at.span, "this queue never overflows", "it has no `max-length`", Some(help));
        }
        let rules = QueueRules {
            ttl_ms: ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)),
            length_max: table.max_length.0.as_ref().map(|at| at.value),
            bytes_max,
            refuses: is_limited && table.overflow.0.as_ref().is_some_and(|at| at.value.text != "drop-head"),
            forwards_refused: table.overflow.0.as_ref().is_some_and(|at| at.value.text == "reject-publish-dlx"),
            delivery_limit: table.delivery_limit.0.as_ref().map(|at| at.value),
            dead_letters: None,
            letter_exchange: table.dead_letter_exchange.0.as_ref().map(|at| at.value.clone()),
            letter_key: table.dead_letter_key.0.as_ref().map(|at| at.value.clone()),
            letters_also: Vec::new(),
            priorities: u8::try_from(table.priorities.or(0)).unwrap_or(u8::MAX),
            single_active: table.single_active.or(false),
            by_policy: table.by_policy.or(false),
        };
        if let Field(Some(at)) = &table.by_policy
            && rules.by_policy
            && table.dead_letters.0.is_none()
            && table.dead_letter_exchange.0.is_none()
            && (rules.ttl_ms, rules.length_max, rules.bytes_max, rules.delivery_limit) == (None, None, None, None)
        {
            let help =
                "add `ttl`, `max-length`, `delivery-limit` or `dead-letters`, or leave `by-policy` out".to_owned();
            self.problems.add(
                &at.span,
                "the policy would be empty",
                "the queue has no setting that a policy can hold",
                Some(help),
            );
        }
        rules
    }

    /// Returns the fraction of poison messages. Reports a queue without a delivery limit, which would redeliver them
    /// forever.
    pub(super) fn poison(&mut self, table: &ConsumersTable, limited: bool) -> f64 {
        if let Field(Some(at)) = &table.poison
            && at.value > 0.0
            && !limited
        {
            let help = "add `delivery-limit = 5` to the queue, or leave `poison` out".to_owned();
            let message = "poison messages would be redelivered forever";
            self.problems.add(&at.span, message, "the queue has no `delivery-limit`", Some(help));
        }
        table.poison.or(0.0)
    }

    pub(super) fn report_needs_manual_ack(&mut self, span: &Range<usize>, key: &str) {
        let help = format!("write `ack = \"manual\"`, or leave `{key}` out");
        self.problems.add(span, "rejecting messages requires manual acks", "the ack mode is auto", Some(help));
    }
}

impl Scenario {
    pub(super) fn write_rules(&self, out: &mut String, rules: &QueueRules) {
        let QueueRules {
            ttl_ms,
            length_max,
            bytes_max,
            refuses: _,
            forwards_refused: _,
            delivery_limit,
            dead_letters,
            letter_exchange,
            letter_key,
            letters_also: _,
            priorities,
            single_active,
            by_policy,
        } = rules;
        let mut line = |key: &str, value: Option<String>| {
            if let Some(value) = value {
                let _ = writeln!(out, "{key} = {value}");
            }
        };
        line("ttl", ttl_ms.map(|ttl| format!("\"{}\"", super::write::format_duration(Duration::from_millis(ttl)))));
        line("max-length", length_max.map(|most| most.to_string()));
        line("max-length-bytes", bytes_max.map(|most| format!("\"{most}B\"")));
        line("overflow", rules.overflow().map(super::write::quoted));
        line("delivery-limit", delivery_limit.map(|limit| limit.to_string()));
        let to = dead_letters.filter(|_| letter_exchange.is_none());
        line("dead-letters", to.map(|to| super::write::quoted(&self.queues[to.0 as usize].name)));
        line("dead-letter-exchange", letter_exchange.as_deref().map(super::write::quoted));
        line("dead-letter-key", letter_key.as_deref().map(super::write::quoted));
        line("priorities", (*priorities > 0).then(|| priorities.to_string()));
        line("single-active", single_active.then(|| "true".to_owned()));
        line("by-policy", by_policy.then(|| "true".to_owned()));
    }
}
