//! The names of the checks that make up `liveness`.
//!
//! All checks share one result, named `liveness`, because programs look it up by that name. The explanation of a
//! violation ends with a tag such as `[liveness/unsent-delivery]`. Only this file writes and reads that tag.

use crate::{analysis::verdict::Witness, invariant::FromOutside};

/// One of the checks of `liveness`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LivenessCheck {
    StarvedConsumer,
    UnfairDispatch,
    StalledLeader,
    OrphanedMessage,
    StalledQueue,
    Leaderless,
    SlowShutdown,
    ExitedNode,
    UnansweredPublish,
    NoLeaderAfterHeal,
    LaggingReplica,
    StaleAssignment,
    DetachedConsumer,
    UnreleasedChannel,
    BlockedPublisher,
    BlockedWhileEmpty,
    UnsentDelivery,
    IgnoredSettle,
    UnexplainedDisconnect,
    ConsumerTimeout,
    RefusedClient,
    StuckDeadLetter,
    UnreclaimedSpace,
    UnfinishedRemoval,
}

#[cfg_attr(not(test), expect(dead_code, reason = "only the manual uses the last three fields"))]
pub(crate) struct CheckDescriptor {
    check: LivenessCheck,
    pub(crate) name: &'static str,
    pub(crate) guarantee: &'static str,
    /// Whether the check also applies while faults are active, regardless of how the run ends.
    pub(crate) during_faults: bool,
    /// Whether the check works without the broker's internal events.
    pub(crate) from_outside: FromOutside,
}

/// One descriptor for each variant of [`LivenessCheck`], in the same order.
pub(crate) const CHECKS: &[CheckDescriptor] = &[
    CheckDescriptor {
        check: LivenessCheck::StarvedConsumer,
        name: "liveness/starved-consumer",
        guarantee: "After each log entry, no message is ready while a consumer has credit.",
        during_faults: true,
        from_outside: FromOutside::Partly("if that lasts for the whole bound without a fault"),
    },
    CheckDescriptor {
        check: LivenessCheck::UnfairDispatch,
        name: "liveness/unfair-dispatch",
        guarantee: "No consumer is served twice while another of the same priority waits with credit.",
        during_faults: true,
        from_outside: FromOutside::Partly("if the other gets nothing for the whole bound without a fault"),
    },
    CheckDescriptor {
        check: LivenessCheck::StalledLeader,
        name: "liveness/stalled-leader",
        guarantee: "A leader whose disk is stalled steps down within the bound, unless it is the only voter.",
        during_faults: true,
        from_outside: FromOutside::No("RabbitMQ does not promise it"),
    },
    CheckDescriptor {
        check: LivenessCheck::OrphanedMessage,
        name: "liveness/orphaned-message",
        guarantee: "A queue with a stable leader releases the messages and consumers of a node that is down.",
        during_faults: true,
        from_outside: FromOutside::No(
            "the time depends on `net_ticktime`; `unreleased-channel` applies after the fault",
        ),
    },
    CheckDescriptor {
        check: LivenessCheck::StalledQueue,
        name: "liveness/stalled-queue",
        guarantee: "A queue with a healthy majority of voters commits within the bound after a publish.",
        during_faults: true,
        from_outside: FromOutside::No(
            "the time depends on `net_ticktime`; `unanswered-publish` applies after the fault",
        ),
    },
    CheckDescriptor {
        check: LivenessCheck::Leaderless,
        name: "liveness/leaderless",
        guarantee: "A group with a healthy majority of voters has a leader within the bound.",
        during_faults: true,
        from_outside: FromOutside::No("clients cannot see leaders; `unanswered-publish` shows the effect"),
    },
    CheckDescriptor {
        check: LivenessCheck::SlowShutdown,
        name: "liveness/slow-shutdown",
        guarantee: "A node that is asked to stop exits within 13 s, unless another fault is active.",
        during_faults: true,
        from_outside: FromOutside::No("the time limit is Warren's"),
    },
    CheckDescriptor {
        check: LivenessCheck::ExitedNode,
        name: "liveness/exited-node",
        guarantee: "No node exits and stays down, unless a fault destroyed its fsynced data.",
        during_faults: false,
        from_outside: FromOutside::Yes,
    },
    CheckDescriptor {
        check: LivenessCheck::UnansweredPublish,
        name: "liveness/unanswered-publish",
        guarantee: "A publish on an open channel gets an outcome within the bound.",
        during_faults: false,
        from_outside: FromOutside::Yes,
    },
    CheckDescriptor {
        check: LivenessCheck::NoLeaderAfterHeal,
        name: "liveness/no-leader-after-heal",
        guarantee: "Every group has a leader after the bound.",
        during_faults: false,
        from_outside: FromOutside::No("clients cannot see leaders; `unanswered-publish` shows the effect"),
    },
    CheckDescriptor {
        check: LivenessCheck::LaggingReplica,
        name: "liveness/lagging-replica",
        guarantee: "Every running replica has applied the entries that any had applied one bound before the end.",
        during_faults: false,
        from_outside: FromOutside::No("clients cannot see replicas"),
    },
    CheckDescriptor {
        check: LivenessCheck::StaleAssignment,
        name: "liveness/stale-assignment",
        guarantee: "No message stays assigned to a process that has exited.",
        during_faults: false,
        from_outside: FromOutside::Partly("reported as `unreleased-channel` or `settle-applied`"),
    },
    CheckDescriptor {
        check: LivenessCheck::DetachedConsumer,
        name: "liveness/detached-consumer",
        guarantee: "Every connected consumer with credit is attached to its queue.",
        during_faults: false,
        from_outside: FromOutside::Partly("reported as `starved-consumer` or `unfair-dispatch`"),
    },
    CheckDescriptor {
        check: LivenessCheck::UnreleasedChannel,
        name: "liveness/unreleased-channel",
        guarantee: "A node whose clients have all disconnected has no assigned messages and no consumers.",
        during_faults: false,
        from_outside: FromOutside::Partly("if the message then waits for the whole bound while a client asks for one"),
    },
    CheckDescriptor {
        check: LivenessCheck::BlockedPublisher,
        name: "liveness/blocked-publisher",
        guarantee: "A blocked connection is unblocked within the bound.",
        during_faults: false,
        from_outside: FromOutside::Yes,
    },
    CheckDescriptor {
        check: LivenessCheck::BlockedWhileEmpty,
        name: "liveness/blocked-while-empty",
        guarantee: "No connection stays blocked for more than 5 s while all queues are empty.",
        during_faults: false,
        from_outside: FromOutside::No("RabbitMQ's alarms do not depend on its queues alone"),
    },
    CheckDescriptor {
        check: LivenessCheck::UnsentDelivery,
        name: "liveness/unsent-delivery",
        guarantee: "A message that is assigned to a consumer reaches the client.",
        during_faults: false,
        from_outside: FromOutside::Partly("if the message then waits for the whole bound while a client asks for one"),
    },
    CheckDescriptor {
        check: LivenessCheck::IgnoredSettle,
        name: "liveness/ignored-settle",
        guarantee: "An ack, nack or reject on an open channel takes effect within the bound.",
        during_faults: false,
        from_outside: FromOutside::Partly("if the message then waits for the whole bound while a client asks for one"),
    },
    CheckDescriptor {
        check: LivenessCheck::UnexplainedDisconnect,
        name: "liveness/unexplained-disconnect",
        guarantee: "No channel is lost and no request times out without a cause, such as a fault in the last 15 s.",
        during_faults: false,
        from_outside: FromOutside::Yes,
    },
    CheckDescriptor {
        check: LivenessCheck::ConsumerTimeout,
        name: "liveness/consumer-timeout",
        guarantee: "A channel that holds a delivery beyond the consumer timeout is closed.",
        during_faults: false,
        from_outside: FromOutside::No(
            "the interval of RabbitMQ's checks and their effect depend on its settings and version",
        ),
    },
    CheckDescriptor {
        check: LivenessCheck::RefusedClient,
        name: "liveness/refused-client",
        guarantee: "Every running node accepts and answers the clients of the final drain.",
        during_faults: false,
        from_outside: FromOutside::Yes,
    },
    CheckDescriptor {
        check: LivenessCheck::StuckDeadLetter,
        name: "liveness/stuck-dead-letter",
        guarantee: "A queue forwards pending dead letters within the bound, if their target accepts them.",
        during_faults: false,
        from_outside: FromOutside::Partly("reported as `dead-letter` if the final drain does not find them"),
    },
    CheckDescriptor {
        check: LivenessCheck::UnreclaimedSpace,
        name: "liveness/unreclaimed-space",
        guarantee: "The disk space of acked messages is reclaimed.",
        during_faults: false,
        from_outside: FromOutside::No("the limits are those of Warren's storage"),
    },
    CheckDescriptor {
        check: LivenessCheck::UnfinishedRemoval,
        name: "liveness/unfinished-removal",
        guarantee: "A queue whose other members are healthy drops a removed node within the bound.",
        during_faults: true,
        from_outside: FromOutside::No("clients cannot see the members of a queue"),
    },
];

impl LivenessCheck {
    pub fn all() -> impl Iterator<Item = Self> {
        CHECKS.iter().map(|descriptor| descriptor.check)
    }

    /// Returns the name used in scenarios and reports, such as `liveness/unsent-delivery`.
    pub fn name(self) -> &'static str {
        CHECKS[self as usize].name
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::all().find(|check| check.name() == name)
    }

    /// Appends this check's tag to the explanation of a violation.
    pub fn tag(self, explanation: &str) -> String {
        format!("{explanation} [{}]", self.name())
    }

    /// Attributes a violation, if there is one, to this check.
    pub(crate) fn found(self, witness: Option<Witness>) -> Option<Witness> {
        witness.map(|witness| Witness { explanation: self.tag(&witness.explanation), check: Some(self), ..witness })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_check_is_found_by_the_name_in_its_descriptor() {
        for descriptor in CHECKS {
            assert_eq!(LivenessCheck::from_name(descriptor.name), Some(descriptor.check));
        }
    }
}
