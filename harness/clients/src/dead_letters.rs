//! Dead-lettering in the workload: queue arguments, the choice of poison messages, and parsing of `x-death`.

use amq_protocol::{protocol::BasicProperties, types::AMQPValue};
use ferret_events::{ChannelId, EventKind, MessageId, QueueId, QueueRules};
use warren_platform::Reason;
use xxhash_rust::xxh3::xxh3_64;

use super::{WorkloadState, link::Incoming};

/// Queue arguments that RabbitMQ does not accept in a policy.
pub(super) const DECLARED_ONLY: [&str; 2] = ["x-max-priority", "x-single-active-consumer"];

/// Returns each configured rule as a queue argument name and value.
pub(super) fn rule_arguments(rules: &QueueRules, queues: &[String]) -> impl Iterator<Item = (&'static str, AMQPValue)> {
    let QueueRules { ttl_ms, length_max, bytes_max, delivery_limit, priorities, single_active, .. } = rules;
    let number = |number: u64| AMQPValue::LongLongInt(number.cast_signed());
    let text = |text: &str| AMQPValue::LongString(text.into());
    let to = rules.dead_letters.and_then(|to| queues.get(to.0 as usize));
    let (exchange, key) = match &rules.letter_exchange {
        Some(exchange) => (Some(exchange.as_str()), rules.letter_key.as_deref()),
        None => (to.map(|_| ""), to.map(String::as_str)),
    };
    let entries = [
        ("x-message-ttl", ttl_ms.map(number)),
        ("x-max-length", length_max.map(number)),
        ("x-max-length-bytes", bytes_max.map(number)),
        ("x-overflow", rules.overflow().map(text)),
        ("x-delivery-limit", delivery_limit.map(|limit| number(limit.into()))),
        ("x-dead-letter-exchange", exchange.map(text)),
        ("x-dead-letter-routing-key", key.map(text)),
        ("x-max-priority", (*priorities > 0).then_some(AMQPValue::ShortShortUInt(*priorities))),
        ("x-single-active-consumer", single_active.then_some(AMQPValue::Boolean(true))),
    ];
    entries.into_iter().filter_map(|(name, value)| Some((name, value?)))
}

/// Returns whether the message is in the fraction `share` that no consumer can process. The result is the same for
/// every consumer.
pub(crate) fn is_poison(message: MessageId, share: f64) -> bool {
    const PARTS: u64 = 1_000_000;
    let MessageId { publisher, sequence, .. } = message;
    let bucket = xxh3_64(&[u64::from(publisher.0).to_le_bytes(), sequence.to_le_bytes()].concat()) % PARTS;
    share > 0.0 && (bucket as f64) < share * PARTS as f64
}

/// Records the source queue and reason of a message that was just received, if it was dead-lettered.
pub(super) fn record_origin(workload: &WorkloadState, channel: ChannelId, incoming: &Incoming) {
    let Some((queue, reason, count)) = latest_death(&incoming.properties) else { return };
    let known = workload.recorder.read(|history| history.queues.iter().position(|name| *name == queue));
    if let Some(from) = known {
        workload.recorder.record(EventKind::CameDead { channel, from: QueueId(from as u32), reason, count });
    }
    if incoming.properties.expiration().is_some() {
        workload.recorder.record(EventKind::KeptExpiration { channel });
    }
}

/// Parses the first `x-death` entry: the queue that last dead-lettered the message, the reason and the count.
fn latest_death(properties: &BasicProperties) -> Option<(String, Reason, u32)> {
    let AMQPValue::FieldArray(deaths) = properties.headers().as_ref()?.inner().get("x-death")? else { return None };
    let AMQPValue::FieldTable(death) = deaths.as_slice().first()? else { return None };
    let text = |name: &str| match death.inner().get(name)? {
        AMQPValue::LongString(text) => std::str::from_utf8(text.as_bytes()).ok().map(str::to_owned),
        _ => None,
    };
    let reason = match text("reason")?.as_str() {
        "rejected" => Reason::Rejected,
        "expired" => Reason::Expired,
        "maxlen" => Reason::Length,
        "delivery_limit" => Reason::DeliveryLimit,
        _ => return None,
    };
    let count = match death.inner().get("count")? {
        AMQPValue::LongLongInt(count) => u32::try_from(*count).ok()?,
        _ => return None,
    };
    Some((text("queue")?, reason, count))
}

#[cfg(test)]
mod tests {
    use ferret_events::ClientId;

    use super::*;

    #[test]
    fn the_configured_fraction_of_messages_is_poison() {
        let message = |sequence| MessageId { publisher: ClientId(1), sequence, attempt: 1 };
        let poison = (0..10_000).filter(|sequence| is_poison(message(*sequence), 0.05)).count();
        assert!((400..600).contains(&poison), "{poison} of 10,000");
        assert!(!is_poison(message(7), 0.0) && is_poison(message(7), 1.0));
    }

    #[test]
    fn only_configured_rules_become_queue_arguments() {
        assert!(rule_arguments(&QueueRules::default(), &[]).next().is_none());
        let rules = QueueRules { ttl_ms: Some(500), dead_letters: Some(QueueId(1)), ..QueueRules::default() };
        let table = std::collections::BTreeMap::from_iter(rule_arguments(&rules, &["jobs".into(), "failed".into()]));
        let names = Vec::from_iter(table.keys().copied());
        assert_eq!(names, ["x-dead-letter-exchange", "x-dead-letter-routing-key", "x-message-ttl"]);
        assert_eq!(table.get("x-dead-letter-routing-key"), Some(&AMQPValue::LongString("failed".into())));
    }
}
