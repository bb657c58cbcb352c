//! The one table of the behaviors that differ between releases of RabbitMQ, and between RabbitMQ and Warren.
//!
//! The rows come from RabbitMQ's release notes, and from its modules `rabbit_quorum_queue`, `rabbit_classic_queue`,
//! `rabbit_fifo` and `rabbit_policy`. For a new series, read those, add the rows, and raise [`NEWEST_SERIES`].

use std::ops::Range;

use crate::conditions::Broker;

/// The major and the minor version.
pub type Series = (u32, u32);

/// The last series that the table covers. Ferret assumes that a later one behaves like it, and says so in the result.
pub const NEWEST_SERIES: Series = (4, 4);

/// An older cluster must pass through this series, and enable all feature flags there.
pub const UPGRADE_STOP: Series = (4, 2);

/// With [`Behavior::DefaultDeliveryLimit`], a quorum queue discards a message that has returned more often than this.
pub const DEFAULT_DELIVERY_LIMIT: u32 = 20;

/// With [`Behavior::FewChannels`], a connection can have this many channels by default.
pub const DEFAULT_CHANNEL_MAX: u16 = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u32, pub u32, pub u32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behavior {
    /// Ferret can run the nodes in virtual time.
    RunsSupervised,
    /// A policy with `ha-mode` mirrors a classic queue.
    MirroredQueues,
    /// A queue ignores a whole policy that has a key which its type does not support.
    IgnoresUnsupportedPolicies,
    /// A classic queue supports the key `queue-leader-locator`.
    ClassicLeaderLocator,
    /// The `overflow` of a policy replaces the argument of a quorum queue.
    PolicyOverflowWins,
    /// A quorum queue treats `reject-publish-dlx` as `drop-head`.
    QuorumDropsInsteadOfForwarding,
    /// The `expires` of a policy replaces the argument of a quorum queue, also a lower one.
    PolicyExpiresWins,
    DefaultDeliveryLimit,
    /// A quorum queue has a normal and a high priority.
    TwoPriorities,
    /// A quorum queue serves each priority before the lower ones.
    StrictPriorities,
    /// `basic.nack` counts towards the delivery limit of a quorum queue, as `basic.reject` does.
    CountsEveryReturn,
    /// The properties of a message do not count towards the `max-length-bytes` of a quorum queue.
    CountsOnlyBodies,
    /// A new node stores its metadata in Khepri.
    KhepriByDefault,
    /// A node can use Mnesia, and reads `cluster_partition_handling`.
    Mnesia,
    /// Transient non-exclusive queues, a global prefetch and `x-queue-master-locator` are permitted by default.
    PermitsDeprecatedRequests,
    /// A leader sends its snapshot again only after a long timeout, if a follower has ignored it.
    SlowSnapshotRetry,
    /// A quorum queue can hold back a returned message (`delayed-retry-*`).
    DelayedRetry,
    /// A quorum queue holds back a message until the time in its header `x-opt-delivery-time`.
    DeliveryTime,
    /// A new quorum queue spreads its replicas over the values of a node tag (`member-placement-tag`).
    PlacementByTag,
    /// `channel_max` is [`DEFAULT_CHANNEL_MAX`] by default, and no longer 2047.
    FewChannels,
    /// A cluster can reach this release only from [`UPGRADE_STOP`] or a later series.
    NeedsUpgradeStop,
    /// The bug `ra-637`.
    StaleWrittenIndex,
    /// The bug `rabbitmq-unsent-acks`.
    UnsentAcks,
}

impl Behavior {
    /// Returns the releases of RabbitMQ that have this behavior, and whether Warren has it.
    fn row(self) -> (Range<Version>, bool) {
        let since = |major, minor| Version(major, minor, 0)..Version::NEVER;
        let before = |major, minor| Version(0, 0, 0)..Version(major, minor, 0);
        match self {
            Self::RunsSupervised => (since(3, 13), false),
            Self::MirroredQueues | Self::PolicyExpiresWins => (before(4, 0), false),
            Self::IgnoresUnsupportedPolicies | Self::PolicyOverflowWins | Self::QuorumDropsInsteadOfForwarding => {
                (since(0, 0), false)
            }
            Self::ClassicLeaderLocator | Self::DefaultDeliveryLimit => (since(4, 0), true),
            Self::TwoPriorities => (Version(4, 0, 0)..Version(4, 3, 0), true),
            Self::KhepriByDefault => (since(4, 2), false),
            Self::CountsEveryReturn | Self::CountsOnlyBodies | Self::PermitsDeprecatedRequests => (before(4, 3), true),
            Self::Mnesia | Self::UnsentAcks => (before(4, 3), false),
            Self::StrictPriorities | Self::SlowSnapshotRetry | Self::DelayedRetry | Self::NeedsUpgradeStop => {
                (since(4, 3), false)
            }
            Self::StaleWrittenIndex => (Version(0, 0, 0)..Version(4, 3, 3), false),
            Self::DeliveryTime | Self::PlacementByTag | Self::FewChannels => (since(4, 4), false),
        }
    }

    /// Returns the first release that no longer has this behavior.
    pub fn ends_with(self) -> Option<Version> {
        Some(self.row().0.end).filter(|end| *end != Version::NEVER)
    }
}

impl Version {
    pub const NEWEST: Self = Self(NEWEST_SERIES.0, NEWEST_SERIES.1, 0);
    const NEVER: Self = Self(u32::MAX, 0, 0);

    /// Reads a text such as `4.3.0-rc.1`. One without a number stands for the newest release.
    pub fn parse(text: &str) -> Self {
        let mut numbers = text.split(['.', '-', '+']).map_while(|number| number.parse().ok());
        match numbers.next() {
            Some(major) => Self(major, numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)),
            None => Self::NEWEST,
        }
    }

    pub fn series(self) -> Series {
        (self.0, self.1)
    }

    pub fn has(self, behavior: Behavior) -> bool {
        behavior.row().0.contains(&self)
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

impl From<Version> for Broker {
    fn from(version: Version) -> Self {
        Self::RabbitMq(Some(version.series()))
    }
}

impl Broker {
    /// A broker of an unknown product or version counts as the newest RabbitMQ.
    pub fn has(self, behavior: Behavior) -> bool {
        match self {
            Self::Warren => behavior.row().1,
            Self::RabbitMq(Some((major, minor))) => Version(major, minor, 0).has(behavior),
            Self::RabbitMq(None) | Self::Unknown => Version::NEWEST.has(behavior),
        }
    }

    /// Returns the series, if the table does not cover it.
    pub fn unknown_series(self) -> Option<Series> {
        let Self::RabbitMq(Some(series)) = self else { return None };
        (series > NEWEST_SERIES).then_some(series)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_behavior_ends_with_its_patch_release() {
        assert!(Version::parse("4.3.2").has(Behavior::StaleWrittenIndex));
        assert!(!Version::parse("4.3.3").has(Behavior::StaleWrittenIndex));
        assert!(!Version::parse("4.3.10").has(Behavior::StaleWrittenIndex));
    }

    #[test]
    fn a_release_candidate_has_the_behaviors_of_its_release() {
        assert_eq!(Version::parse("4.3.0-rc.1"), Version(4, 3, 0));
        assert_eq!(Version::parse("4.2.5+3.gabcdef"), Version(4, 2, 5));
    }

    #[test]
    fn a_later_series_is_unknown_and_behaves_like_the_newest() {
        let later = Broker::from(Version(5, 0, 1));
        assert_eq!(later.unknown_series(), Some((5, 0)));
        assert!(later.has(Behavior::DeliveryTime));
        assert_eq!(Broker::from(Version::NEWEST).unknown_series(), None);
    }
}
