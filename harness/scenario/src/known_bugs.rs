//! The bugs of RabbitMQ that Ferret recognizes, and that `[expect] accept` can name.

use ferret_events::releases::{Behavior, Version};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KnownBug {
    StaleWrittenIndex,
    TruncationToSnapshot,
    ReadAfterSnapshot,
    LostRegistration,
    UnsyncedAck,
    /// Its cause is not known, so it may not be a bug of RabbitMQ.
    StalledBoot,
    IgnoredSnapshot,
    ReelectedLeader,
    UnsentAcks,
    StreamListener,
    StreamResend,
    FlagsDeadlock,
    RecoveredMembers,
    UninstalledSnapshot,
    TerminatingLeader,
}

struct Descriptor {
    name: &'static str,
    effect: &'static str,
    link: Option<&'static str>,
}

impl KnownBug {
    pub const ALL: [Self; 15] = [
        Self::StaleWrittenIndex,
        Self::TruncationToSnapshot,
        Self::ReadAfterSnapshot,
        Self::LostRegistration,
        Self::UnsyncedAck,
        Self::StalledBoot,
        Self::IgnoredSnapshot,
        Self::ReelectedLeader,
        Self::UnsentAcks,
        Self::StreamListener,
        Self::StreamResend,
        Self::FlagsDeadlock,
        Self::RecoveredMembers,
        Self::UninstalledSnapshot,
        Self::TerminatingLeader,
    ];

    fn descriptor(self) -> Descriptor {
        match self {
            Self::StaleWrittenIndex => Descriptor {
                name: "ra-637",
                effect: "a follower acknowledged overwritten entries, which can lose confirmed messages",
                link: Some("https://github.com/rabbitmq/ra/pull/637"),
            },
            // The published fixes of these two only move the crash, so no release counts as fixed.
            Self::TruncationToSnapshot => Descriptor {
                name: "ra-558",
                effect: "a replica crashed as it truncated its log to its snapshot",
                link: Some("https://github.com/rabbitmq/ra/pull/558"),
            },
            Self::ReadAfterSnapshot => Descriptor {
                name: "rabbitmq-12635",
                effect: "a process crashed as it read a message that a snapshot had replaced",
                link: Some("https://github.com/rabbitmq/rabbitmq-server/issues/12635"),
            },
            Self::UnsyncedAck => Descriptor {
                name: "ra-unsynced-ack",
                effect: "a follower acknowledged entries that it had not synced, when the leader sent them again",
                link: None,
            },
            Self::StalledBoot => Descriptor {
                name: "rabbitmq-stalled-boot",
                effect: "a restarted node hung before its first boot step, and stayed down",
                link: None,
            },
            Self::FlagsDeadlock => Descriptor {
                name: "rabbitmq-flags-deadlock",
                effect: "a boot never ended, because the controller of the feature flags waited for itself",
                link: None,
            },
            Self::IgnoredSnapshot => Descriptor {
                name: "ra-ignored-snapshot",
                effect: "a follower ignored its leader's snapshot, which stops its node's deliveries for 30 s or more",
                link: Some("https://github.com/rabbitmq/ra/issues/696"),
            },
            Self::ReelectedLeader => Descriptor {
                name: "rabbitmq-reelected-leader",
                effect: "a leader that was elected again did not ask a channel for the commands that it had missed",
                link: None,
            },
            Self::UnsentAcks => Descriptor {
                name: "rabbitmq-unsent-acks",
                effect: "a channel held back all further acks, because 32 of its commands were lost",
                link: None,
            },
            Self::StreamListener => Descriptor {
                name: "rabbitmq-stream-listener",
                effect: "a consumer of a stream got nothing more after its node had been disconnected from another",
                link: None,
            },
            Self::StreamResend => Descriptor {
                name: "rabbitmq-stream-resend",
                effect: "a channel did not resend its publishes to a stream after a disconnect of nodes, which can \
                         lose confirmed messages",
                link: None,
            },
            Self::RecoveredMembers => Descriptor {
                name: "ra-recovered-members",
                effect: "a replica crashed at each start, because a change of members that it had recovered was \
                         overwritten",
                link: Some("https://github.com/rabbitmq/ra/commit/5fd31fb3"),
            },
            Self::UninstalledSnapshot => Descriptor {
                name: "ra-692",
                effect: "a replica crashed at each start, because it had stored a snapshot and not installed it",
                link: Some("https://github.com/rabbitmq/ra/issues/692"),
            },
            Self::TerminatingLeader => Descriptor {
                name: "ra-terminating-leader",
                effect: "the leader of a queue that was being deleted stayed leader in a later term",
                link: Some("https://github.com/rabbitmq/ra/commit/e79e2f4f"),
            },
            Self::LostRegistration => Descriptor {
                name: "rabbitmq-17710",
                effect: "a node lost its replica of a new quorum queue",
                link: Some("https://github.com/rabbitmq/rabbitmq-server/discussions/17710"),
            },
        }
    }

    pub fn name(self) -> &'static str {
        self.descriptor().name
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|bug| bug.name() == name)
    }

    pub fn effect(self) -> &'static str {
        self.descriptor().effect
    }

    /// Returns the address of the bug's report, if it has one.
    pub fn link(self) -> Option<&'static str> {
        self.descriptor().link
    }

    /// Returns the first version of RabbitMQ with a fix, if one is known.
    pub fn fixed_in(self) -> Option<Version> {
        match self {
            Self::StaleWrittenIndex => Behavior::StaleWrittenIndex.ends_with(),
            Self::UnsentAcks => Behavior::UnsentAcks.ends_with(),
            _ => None,
        }
    }

    pub fn is_in(self, version: Version) -> bool {
        self.fixed_in().is_none_or(|fixed| version < fixed)
    }

    /// Returns whether the bug is known to lose confirmed messages.
    pub fn loses_messages(self) -> bool {
        match self {
            Self::StaleWrittenIndex | Self::LostRegistration | Self::StreamResend => true,
            Self::TruncationToSnapshot
            | Self::ReadAfterSnapshot
            | Self::UnsyncedAck
            | Self::StalledBoot
            | Self::FlagsDeadlock
            | Self::RecoveredMembers
            | Self::UninstalledSnapshot
            | Self::TerminatingLeader
            | Self::IgnoredSnapshot
            | Self::ReelectedLeader
            | Self::UnsentAcks
            | Self::StreamListener => false,
        }
    }
}
