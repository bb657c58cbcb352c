//! The settings with which a queue runs, according to its node. They have the last word.

use serde::Deserialize;

use super::{ExportedQueue, QueueSettings, effective::LIMIT_MAX};
use crate::QueueKind;

/// One reading of a queue's own process. `settings.erl` in `ferret-virtual-time` makes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct RunningQueue {
    pub vhost: String,
    pub name: String,
    /// Its arguments, and the keys of the policies that the node has chosen.
    pub definition: ExportedQueue,
    pub is_quorum: bool,
    pub ttl_ms: Option<u64>,
    pub expires_ms: Option<u64>,
    pub length_max: Option<u64>,
    pub bytes_max: Option<u64>,
    pub delivery_limit: Option<u64>,
    pub has_dead_letters: bool,
    pub retry_delay_ms: u64,
    /// A quorum queue of RabbitMQ 3.13 reports neither this nor the next field.
    pub overflow: Option<Overflow>,
    pub dead_letters_at_least_once: Option<bool>,
    /// Whether the cluster is being upgraded. A queue gets a new default at an unknown moment then.
    #[serde(skip)]
    pub may_lack_defaults: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Overflow {
    #[serde(alias = "drop_head")]
    DropHead,
    #[serde(alias = "reject_publish")]
    RejectPublish,
    RejectPublishDlx,
}

impl RunningQueue {
    pub fn kind(&self) -> QueueKind {
        if self.is_quorum { QueueKind::Quorum } else { QueueKind::Classic }
    }

    /// Returns `assumed` with each value that the node has reported.
    pub fn correct(&self, assumed: &QueueSettings) -> QueueSettings {
        let mut settings = QueueSettings {
            ttl_ms: self.ttl_ms,
            expires_ms: self.expires_ms,
            length_max: self.length_max,
            bytes_max: self.bytes_max,
            retry_delay_ms: self.retry_delay_ms,
            ..assumed.clone()
        };
        if self.is_quorum != (assumed.kind == QueueKind::Quorum) {
            settings.kind = self.kind();
        }

        // An application's queue of an unknown type is assumed to have the default, in case it is a quorum queue.
        let is_default_open = assumed.has_default_limit && (self.may_lack_defaults || !self.is_quorum);
        if !is_default_open {
            settings.delivery_limit = self.delivery_limit;
        }
        if let Some(overflow) = self.overflow {
            settings.refuses = overflow != Overflow::DropHead;
            settings.forwards_refused = overflow == Overflow::RejectPublishDlx;
        }
        if let Some(is_at_least_once) = self.dead_letters_at_least_once {
            settings.dead_letters_at_least_once = is_at_least_once;
        }
        if self.has_dead_letters != assumed.letter_exchange.is_some() {
            settings.letter_exchange = self.has_dead_letters.then(String::new);
        }
        settings
    }

    /// Returns a sentence about the first setting that differs from `assumed`.
    pub fn difference(&self, assumed: &QueueSettings) -> Option<String> {
        let actual = described(&self.correct(assumed));
        let ((key, actual), (_, assumed)) = actual.into_iter().zip(described(assumed)).find(|(a, b)| a != b)?;
        Some(format!("RabbitMQ runs `{}` with the {key} {actual}, where Ferret expected {assumed}", self.name))
    }
}

/// Returns the settings that can remove or hold back a message, each with its name in a policy.
fn described(settings: &QueueSettings) -> [(&'static str, String); 10] {
    let number =
        |value: Option<u64>| value.filter(|it| *it <= LIMIT_MAX).map_or("none".to_owned(), |it| it.to_string());

    let is_limited = [settings.length_max, settings.bytes_max].into_iter().flatten().any(|limit| limit <= LIMIT_MAX);
    let overflow = match (settings.refuses, settings.forwards_refused) {
        _ if !is_limited => "none",
        (false, _) => "drop-head",
        (true, false) => "reject-publish",
        (true, true) => "reject-publish-dlx",
    };
    [
        ("type", settings.kind.declared_name().to_owned()),
        ("`message-ttl`", number(settings.ttl_ms)),
        ("`expires`", number(settings.expires_ms)),
        ("`max-length`", number(settings.length_max)),
        ("`max-length-bytes`", number(settings.bytes_max)),
        ("`overflow`", overflow.to_owned()),
        ("`delivery-limit`", number(settings.delivery_limit)),
        ("`dead-letter-exchange`", if settings.letter_exchange.is_some() { "set" } else { "unset" }.to_owned()),
        ("`dead-letter-strategy`", settings.strategy().name().to_owned()),
        ("`delayed-retry-max`", settings.retry_delay_ms.to_string()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_names_the_setting_and_both_values() {
        let running = RunningQueue { name: "q".to_owned(), ..RunningQueue::default() };
        let assumed = QueueSettings { ttl_ms: Some(3000), ..QueueSettings::default() };
        let expected = "RabbitMQ runs `q` with the `message-ttl` none, where Ferret expected 3000";
        assert_eq!(running.difference(&assumed).as_deref(), Some(expected));
        assert_eq!(RunningQueue { ttl_ms: Some(3000), ..running }.difference(&assumed), None);
    }

    #[test]
    fn the_overflow_matters_only_with_a_limit() {
        let running = RunningQueue { overflow: Some(Overflow::RejectPublish), ..RunningQueue::default() };
        assert_eq!(running.difference(&QueueSettings::default()), None);

        let limited = QueueSettings { length_max: Some(5), ..QueueSettings::default() };
        assert!(RunningQueue { length_max: Some(5), ..running }.difference(&limited).is_some());
    }
}
