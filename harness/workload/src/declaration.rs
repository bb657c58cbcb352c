//! Divides the settings of a queue between the arguments of its declaration and its policy.

use amq_protocol::types::{AMQPValue, FieldTable};
use ferret_model::{DeadLetterStrategy, Queue, Scenario};
use serde_json::Value as Json;

use crate::dead_letters::{DECLARED_ONLY, rule_arguments};

/// Returns the arguments of `queue.declare`, without the type and the group size. `names` lists all queues.
pub fn declared_arguments(scenario: &Scenario, queue: &Queue, names: &[String]) -> FieldTable {
    let mut table = FieldTable::default();
    if let Some(exported) = scenario.exported(queue) {
        for (name, value) in &exported.arguments {
            table.insert(name.as_str().into(), field_value(value));
        }
        return table;
    }

    for (name, value) in settings(scenario, queue, names) {
        if !queue.rules.by_policy || DECLARED_ONLY.contains(&name) {
            table.insert(name.into(), value);
        }
    }
    table
}

/// Returns all settings of the queue, under the names of arguments.
pub(crate) fn settings(scenario: &Scenario, queue: &Queue, names: &[String]) -> Vec<(&'static str, AMQPValue)> {
    let mut settings: Vec<_> = rule_arguments(&queue.rules, names).collect();
    let strategy = scenario.dead_letter_strategy(queue);
    if strategy == DeadLetterStrategy::AtLeastOnce {
        settings.push(("x-dead-letter-strategy", AMQPValue::LongString(strategy.name().into())));
        // RabbitMQ requires this even of a queue without a length limit.
        if !queue.rules.refuses {
            settings.push(("x-overflow", AMQPValue::LongString("reject-publish".into())));
        }
    }
    settings
}

fn field_value(value: &Json) -> AMQPValue {
    match value {
        Json::Bool(flag) => AMQPValue::Boolean(*flag),
        Json::String(text) => AMQPValue::LongString(text.as_str().into()),
        // No argument that RabbitMQ reads has any further type.
        other => other.as_i64().map_or(AMQPValue::Void, AMQPValue::LongLongInt),
    }
}
