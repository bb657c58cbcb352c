//! Compares the type and the effective settings of each queue.
//!
//! A change is harmful if the queue can now discard a message that it used to keep or to pass on. No run is needed to
//! show that, and a run is too short for a TTL of an hour.

use ferret_record::counted;

use super::{HostChange, Notices, Side};
use crate::{
    QueueKind,
    definitions::failures::{
        SettingChange,
        advice::{differences, settings},
        queue::KnownQueue,
    },
};

impl HostChange<'_> {
    pub(super) fn compare_queues(&self, notices: &mut Notices) {
        for name in self.old.exported.queues.keys().filter(|name| !self.new.exported.queues.contains_key(*name)) {
            notices.add(format!("the queue {}", self.quoted(name)), "was removed", false);
        }

        for (index, queue) in self.new.host.queues.iter().enumerate() {
            let subject = self.quoted(&queue.name);
            let mut add = |predicate: String, is_harmful: bool| notices.add(subject.clone(), predicate, is_harmful);
            let Some(old_index) = self.old.host.index_of(&queue.name) else {
                add(format!("is a new {}", queue.kind.noun()), false);
                continue;
            };
            let old = &self.old.host.queues[old_index];

            self.compare_lifetimes(&queue.name, &mut add);
            if old.kind != queue.kind {
                add(format!("is now a {}, and was a {}", queue.kind.noun(), old.kind.noun()), false);
            } else if old.replicas != queue.replicas {
                add(format!("now has {}, and had {}", counted(queue.replicas, "replica"), old.replicas), false);
            }

            let has_dead_letter_queue = self.new.host.passes_on_dead_letters(index);
            if old.typed.dead_letters_at_least_once && !queue.typed.dead_letters_at_least_once && has_dead_letter_queue
            {
                add("now passes on its dead letters at most once, so a failure can lose them".to_owned(), true);
            }

            for change in differences(&settings(old), &settings(queue)) {
                let predicate = self.describe(&change, old, queue);
                match harm(&change, old, queue, has_dead_letter_queue) {
                    Some(harm) => add(format!("{predicate}: {harm}"), true),
                    None => add(predicate, false),
                }
            }
        }
    }

    fn compare_lifetimes(&self, name: &str, add: &mut impl FnMut(String, bool)) {
        let old = &self.old.exported.queues[name];
        let new = &self.new.exported.queues[name];
        for (field, fragile, harmful, harmless) in [
            ("durable", false, "is no longer durable, so a restart deletes it", "is now durable"),
            ("auto_delete", true, "is now deleted when its last consumer leaves", "is no longer auto-delete"),
            ("exclusive", true, "is now deleted with its connection", "is no longer exclusive"),
        ] {
            let is_fragile = new[field] == fragile;
            if is_fragile != (old[field] == fragile) {
                add(if is_fragile { harmful } else { harmless }.to_owned(), is_fragile);
            }
        }
    }

    fn describe(&self, change: &SettingChange, old: &KnownQueue, new: &KnownQueue) -> String {
        let SettingChange { key, before, after } = change;
        let Some(after) = after else {
            let before = before.as_deref().unwrap_or_default();
            return match self.old.policy_behind(old, key) {
                Some(policy) => format!("no longer gets `{key}` {before} from {policy}"),
                None => format!("no longer has `{key}` {before}"),
            };
        };

        let earlier = before.as_ref().map(|before| format!(", and had {before}")).unwrap_or_default();
        match self.new.policy_behind(new, key) {
            Some(policy) => format!("now gets `{key}` {after} from {policy}{earlier}"),
            None => format!("now has `{key}` {after}{earlier}"),
        }
    }
}

impl Side<'_> {
    /// Names the policy that gives the queue its value of `key`, unless an argument or a default does.
    fn policy_behind(&self, queue: &KnownQueue, key: &str) -> Option<String> {
        let value = queue.all_settings.get(&format!("x-{key}"))?;
        let choices = [(true, &queue.answer.operator_policy), (false, &queue.answer.policy)];
        choices.into_iter().find_map(|(is_of_operator, choice)| {
            let name = choice.best.first()?;
            let policy = self.exported.policies_of(is_of_operator).iter().find(|policy| policy.name == *name)?;
            let noun = if is_of_operator { "operator policy" } else { "policy" };
            (policy.definition.get(key) == Some(value)).then(|| format!("the {noun} `{name}`"))
        })
    }
}

/// Says which messages the queue can now discard.
fn harm(
    change: &SettingChange,
    old: &KnownQueue,
    new: &KnownQueue,
    has_dead_letter_queue: bool,
) -> Option<&'static str> {
    let is_lower = |before: Option<u64>, after: Option<u64>| after.is_some_and(|it| before.is_none_or(|was| it < was));
    let before = &old.typed;
    let after = &new.typed;
    let is_limited = after.length_max.or(after.bytes_max).is_some();

    let (is_harmful, harm) = match change.key.as_str() {
        "expires" => {
            (is_lower(before.expires_ms, after.expires_ms), "without consumers, it is deleted with its messages")
        }
        "max-age" => (is_lower(age(&change.before), age(&change.after)), "it deletes older messages"),
        _ if has_dead_letter_queue => return None,
        "message-ttl" => (is_lower(before.ttl_ms, after.ttl_ms), "expired messages reach no queue"),
        "max-length" => (is_lower(before.length_max, after.length_max) && !after.refuses, OVERFLOW),
        "max-length-bytes" => (is_lower(before.bytes_max, after.bytes_max) && !after.refuses, OVERFLOW),
        "overflow" => (before.refuses && !after.refuses && is_limited, OVERFLOW),
        "delivery-limit" => {
            // A classic queue that becomes a quorum queue gets the default limit, and is still the safer one.
            let is_of_conversion = after.has_default_limit && old.kind != QueueKind::Quorum;
            let is_harmful = is_lower(before.delivery_limit, after.delivery_limit) && !is_of_conversion;
            (is_harmful, "messages that return more often reach no queue")
        }
        _ => return None,
    };
    is_harmful.then_some(harm)
}

const OVERFLOW: &str = "when it is full, it drops its oldest messages";

/// Returns the seconds of a stream's `max-age`, such as `7D`.
fn age(text: &Option<String>) -> Option<u64> {
    let text = text.as_deref()?;
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = match &text[number.len()..] {
        "Y" => 365 * 86_400,
        "M" => 31 * 86_400,
        "D" => 86_400,
        "h" => 3600,
        "m" => 60,
        _ => 1,
    };
    Some(number.parse::<u64>().ok()?.saturating_mul(unit))
}
