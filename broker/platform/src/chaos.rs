//! Chaos points: places where a simulation can force rare but legal behaviour in the broker.
//!
//! Networks, disks and schedulers seldom produce the worst interleaving, so a short run would never hit it. At each
//! chaos point the broker asks its platform whether to take the rare path, and the simulation decides from the seed. No
//! chaos point violates a guarantee: Raft tolerates lost, delayed and duplicated messages, slow fsyncs and false
//! failure detection. The real platform returns a constant `false` from an inlined method, so the compiler removes the
//! chaos points from a production build.

use std::time::Duration;

use super::Platform;

/// Generates the `Chaos` enum and its accessors from one table.
macro_rules! points {
    ($($variant:ident, $name:literal, $likelihood:literal, $sentence:literal;)+) => {
        /// A place where a simulation can force rare but legal behaviour in the broker.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Chaos {
            $(#[doc = $sentence] $variant,)+
        }

        impl Chaos {
            pub const ALL: [Self; [$($name),+].len()] = [$(Self::$variant),+];

            /// The name used in records and reports.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// Returns a one-sentence description of the chaos point.
            pub fn describe(self) -> &'static str {
                match self {
                    $(Self::$variant => $sentence,)+
                }
            }

            /// Returns the probability that the point fires each time it is reached, at the default chaos rate of 1.
            /// Points reached per message have a lower probability than points reached per election.
            pub fn likelihood(self) -> f64 {
                match self {
                    $(Self::$variant => $likelihood,)+
                }
            }
        }
    };
}

points! {
    // Log.
    FlushLate, "log.flush-late", 0.01, "an fsync of the log is delayed by up to 100 ms";
    BatchSplit, "log.batch-split", 0.05, "a batch is split into two log writes, each followed by an fsync";
    CompactEarly, "log.compact-early", 0.002, "a log is compacted long before it is due";
    TailForgotten, "log.tail-forgotten", 0.3, "a compacted log keeps no tail: lagging followers need a snapshot, not entries";
    PagedEarly, "queue.paged-early", 0.4, "a queue pages its messages to disk, even if there are few";
    PagedOneByOne, "queue.paged-one-by-one", 0.01, "a queue immediately pages all ready messages to disk, one per page";
    // Messages between nodes.
    MessageLost, "raft.message-lost", 0.002, "a peer message is dropped, as when a connection breaks";
    MessageLate, "raft.message-late", 0.004, "a peer message is delayed by one round and sent out of order";
    MessageAgain, "raft.message-again", 0.01, "a peer message is sent again, up to two seconds later";
    LinkCut, "link.cut", 0.005, "a node disconnects from a healthy peer and reconnects";
    // Elections.
    ElectionHasty, "election.hasty", 0.3, "an election timeout has the minimum value";
    LeaderTired, "election.leader-tired", 0.0005, "a leader steps down for no reason";
    NodeSuspected, "node.suspected", 0.03, "a leader declares a healthy node lost and requeues its unacked messages";
    // Sessions and channels.
    CommandLost, "session.command-lost", 0.005, "a command is lost on its way to the leader";
    CommandShort, "session.command-short", 0.05, "a batch of operations is split into several commands";
    ResendEarly, "session.resend-early", 0.005, "operations are proposed again although none was lost";
    ReadShort, "amqp.read-short", 0.02, "a read from a client's socket is cut short, within a frame or between frames";
    ChannelLate, "channel.late", 0.003, "a channel processes cluster events late, so other channels overtake it";
    // Hibernation.
    HibernateEarly, "raft.hibernate-early", 0.1, "a group hibernates as soon as its replicas agree, without an idle period";
    OpenedHibernating, "raft.opened-hibernating", 0.3, "a recovered group starts in hibernation, as on a node with thousands of queues";
}

impl Chaos {
    /// Returns a random duration between 1 ms and `max`.
    pub fn random_delay<P: Platform>(platform: &P, max: Duration) -> Duration {
        let millis = u64::try_from(max.as_millis()).unwrap_or(u64::MAX).max(1);
        Duration::from_millis(1 + platform.random() % millis)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn chaos_points_are_rare_and_have_unique_names_and_descriptions() {
        let names: BTreeSet<&str> = Chaos::ALL.iter().map(|point| point.name()).collect();
        let sentences: BTreeSet<&str> = Chaos::ALL.iter().map(|point| point.describe()).collect();
        assert_eq!((names.len(), sentences.len()), (Chaos::ALL.len(), Chaos::ALL.len()));
        assert!(Chaos::ALL.iter().all(|point| (0.0..0.5).contains(&point.likelihood())));
    }
}
