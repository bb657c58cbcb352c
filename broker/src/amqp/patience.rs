//! The consumer timeout: closes a channel that leaves a delivery unsettled for too long, which requeues its messages.
//! Otherwise a hung worker would hold them forever.
//!
//! A channel checks its deliveries periodically. It sums the intervals between checks instead of reading the clock for
//! each message. A queue argument or policy can override the node's timeout.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    channel::Channel,
    error::{AmqpError, ReplyCode},
};
use crate::{
    platform::{GroupId, Platform, Sabotage},
    routing::{Arguments, Policies, QueueRecord, split},
};

/// The maximum interval between consumer timeout checks.
const BETWEEN_MAX: Duration = Duration::from_secs(60);
/// The number of checks per timeout period, unless `CHECK_INTERVAL_MAX` requires more.
const LOOKS: u32 = 10;

/// The consumer timeout settings of the queues that a channel reads from, and the schedule for checking them.
#[derive(Default)]
pub(super) struct Timeouts {
    queues: BTreeMap<GroupId, Source>,
    /// The hash of the policies when the next check was scheduled. `None` forces the schedule to be recomputed.
    planned_by: Option<u64>,
    /// The interval from the last check to the next.
    between: Duration,
}

struct Source {
    name: String,
    declared: Arguments,
}

impl Source {
    /// Returns the lowest consumer timeout set by the queue's arguments and policies.
    fn timeout(&self, vhost: &str, policies: &Policies) -> Option<Duration> {
        policies.consumer_timeout(vhost, &self.name, &self.declared)
    }
}

impl<P: Platform> Channel<P> {
    /// Starts tracking the consumer timeout of a queue that the channel is about to read from.
    pub(super) fn note_timeout(&mut self, name: &str, queue: &QueueRecord) {
        if self.timeouts.queues.contains_key(&queue.group) {
            return;
        }
        let source = Source { name: split(name).1.to_owned(), declared: queue.spec.arguments.clone() };
        if between_looks(self.timeout_of(Some(&source))) < self.timeouts.between {
            self.timeouts.planned_by = None;
        }
        self.timeouts.queues.insert(queue.group, source);
    }

    /// Returns whether a new queue or policy requires an earlier timeout check than the scheduled one.
    pub(super) fn must_look_sooner(&mut self) -> bool {
        let policies = self.cluster().meta().policies().hash();
        self.timeouts.planned_by.replace(policies) != Some(policies) && self.until_look() < self.timeouts.between
    }

    /// Schedules the next timeout check. The returned future completes when the check is due and does not borrow the
    /// channel.
    pub(super) fn next_look(&mut self) -> impl Future<Output = ()> + use<P> {
        let between = self.until_look();
        self.timeouts.between = between;
        self.unacked.look_after(between);
        let platform = self.cluster().platform().clone();
        async move { platform.sleep(between).await }
    }

    /// Checks unacked deliveries against their consumer timeouts.
    ///
    /// # Errors
    /// 406 if a delivery has timed out.
    pub(super) fn look(&mut self) -> Result<(), AmqpError> {
        let ages = self.unacked.look();
        let consumed: BTreeSet<GroupId> = self.consumers.values().map(|consumer| consumer.group).collect();
        self.timeouts.queues.retain(|group, _| ages.contains_key(group) || consumed.contains(group));
        let passed = ages
            .iter()
            .find_map(|(group, age)| self.timeout_of(self.timeouts.queues.get(group)).filter(|timeout| age >= timeout));
        let stays = self.cluster().platform().sabotaged(Sabotage::HungWorkerStays);
        let Some(timeout) = passed.filter(|_| !stays) else { return Ok(()) };
        let text = format!(
            "delivery acknowledgement on channel {} timed out. Timeout value used: {} ms. The queue's \
             x-consumer-timeout, a policy or the node's --consumer-timeout sets it",
            self.parts.number,
            timeout.as_millis()
        );
        Err(AmqpError::new(ReplyCode::PreconditionFailed, text))
    }

    fn until_look(&self) -> Duration {
        let sources = self.timeouts.queues.values().map(Some).chain([None]);
        between_looks(sources.filter_map(|source| self.timeout_of(source)).min())
    }

    /// Returns the queue's consumer timeout, or else the node's. Returns `None` if the timeout is disabled.
    fn timeout_of(&self, source: Option<&Source>) -> Option<Duration> {
        let own = source.and_then(|source| source.timeout(&self.parts.vhost, self.cluster().meta().policies()));
        own.or(Some(self.parts.server.config.consumer_timeout)).filter(|timeout| !timeout.is_zero())
    }
}

fn between_looks(timeout: Option<Duration>) -> Duration {
    timeout.map_or(BETWEEN_MAX, |timeout| (timeout / LOOKS).clamp(Duration::from_millis(1), BETWEEN_MAX))
}
