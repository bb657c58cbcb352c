//! Divides the settings of a queue between the arguments of its declaration and its policy.

use amq_protocol::types::{AMQPValue, FieldTable};
use ferret_scenario::{DeadLetterStrategy, Queue, QueueKind, Scenario};
use serde_json::Value as Json;

use crate::{
    dead_letters::{DECLARED_ONLY, rule_arguments},
    stream::{STREAM_TYPE, TYPE_ARGUMENT},
};

/// Returns the arguments of `queue.declare`, without the type and the group size of a queue that is no
/// stream. `names` lists all queues.
pub fn declared_arguments(scenario: &Scenario, queue: &Queue, names: &[String]) -> FieldTable {
    let mut table = FieldTable::default();
    if let Some(exported) = scenario.exported(queue).filter(|it| !queue.is_stream() || it.is_whole_declaration()) {
        for (name, value) in &exported.arguments {
            table.insert(name.as_str().into(), field_value(value));
        }
        return table;
    }
    if queue.is_stream() {
        // A consumer needs a replica on its own node.
        table.insert(TYPE_ARGUMENT.into(), AMQPValue::LongString(STREAM_TYPE.into()));
        table.insert("x-initial-cluster-size".into(), AMQPValue::LongLongInt(scenario.cluster.nodes.cast_signed()));
        return table;
    }

    for (name, value) in settings(queue, names) {
        if !is_in_policy(queue, name) {
            table.insert(name.into(), value);
        }
    }
    table
}

/// Returns all settings of the queue, under the names of arguments.
pub(crate) fn settings(queue: &Queue, names: &[String]) -> Vec<(&'static str, AMQPValue)> {
    let mut settings: Vec<_> = rule_arguments(&queue.rules, names).collect();
    if queue.has_default_limit {
        settings.retain(|(name, _)| *name != "x-delivery-limit");
    }

    let strategy = queue.dead_letter_strategy();
    if strategy == DeadLetterStrategy::AtLeastOnce {
        settings.push(("x-dead-letter-strategy", AMQPValue::LongString(strategy.name().into())));
        // RabbitMQ requires this even of a queue without a length limit.
        if !queue.rules.refuses {
            settings.push(("x-overflow", AMQPValue::LongString("reject-publish".into())));
        }
    }
    settings
}

pub(crate) fn is_in_policy(queue: &Queue, argument: &str) -> bool {
    // The delivery limit of a policy applies only to quorum queues.
    let would_be_ignored = argument == "x-delivery-limit" && queue.kind != QueueKind::Quorum;
    queue.rules.by_policy && !DECLARED_ONLY.contains(&argument) && !would_be_ignored
}

fn field_value(value: &Json) -> AMQPValue {
    match value {
        Json::Bool(flag) => AMQPValue::Boolean(*flag),
        Json::String(text) => AMQPValue::LongString(text.as_str().into()),
        Json::Number(number) => match number.as_i64() {
            Some(integer) => AMQPValue::LongLongInt(integer),
            None => number.as_f64().map_or(AMQPValue::Void, AMQPValue::Double),
        },
        Json::Array(items) => AMQPValue::FieldArray(Vec::from_iter(items.iter().map(field_value)).into()),
        Json::Object(fields) => {
            let mut table = FieldTable::default();
            for (name, value) in fields {
                table.insert(name.as_str().into(), field_value(value));
            }
            AMQPValue::FieldTable(table)
        }
        Json::Null => AMQPValue::Void,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn declared(keys: &str) -> Vec<String> {
        let text = format!(
            "version = 1\nname = 's'\nrun.duration = '1s'\ncluster = {{ nodes = 3, broker = 'rabbitmq' }}\n\
             queues = [{{ name = 'q', {keys} }}, {{ name = 'dead' }}]"
        );
        let scenario = Scenario::parse_for_application("s.toml", &text).expect("it is valid");
        let arguments = declared_arguments(&scenario, &scenario.queues[0], &["q".into(), "dead".into()]);
        arguments.inner().keys().map(ToString::to_string).collect()
    }

    #[test]
    fn at_least_once_comes_with_the_overflow_that_it_needs() {
        let names = declared("dead-letters = 'dead', dead-letter-strategy = 'at-least-once'");
        assert_eq!(names[2..], ["x-dead-letter-strategy", "x-overflow"]);
    }

    #[test]
    fn exported_arguments_replace_the_rules() {
        let exported = r#"{"arguments": {"x-queue-leader-locator": "balanced"}, "policy": {"max-length": 5}}"#;
        assert_eq!(declared(&format!("max-length = 5, exported = '{exported}'")), ["x-queue-leader-locator"]);
    }

    #[test]
    fn only_a_quorum_queue_gets_its_delivery_limit_from_a_policy() {
        assert!(declared("delivery-limit = 1, by-policy = true").is_empty());
        assert_eq!(declared("delivery-limit = 1, by-policy = true, type = 'classic'"), ["x-delivery-limit"]);
    }
}
