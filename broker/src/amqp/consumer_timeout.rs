//! The consumer timeout: closes a channel that leaves a delivery unsettled for too long, which requeues its messages.
//! Otherwise a hung worker would hold them forever.
//!
//! A channel checks its deliveries periodically. It sums the intervals between checks instead of reading the clock for
//! each message. A queue argument or policy can override the node's timeout.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use warren_platform::reply::ReplyCause;

use super::{
    channel::Channel,
    error::{AmqpError, ReplyCode},
};
use crate::{
    platform::{GroupId, Platform},
    routing::{Arguments, Policies, QueueRecord, split},
};

/// The maximum interval between consumer timeout checks.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// The number of checks per timeout period, unless `CHECK_INTERVAL_MAX` requires more.
const CHECKS_PER_TIMEOUT: u32 = 10;

/// The consumer timeout settings of the queues that a channel reads from, and the schedule for checking them.
#[derive(Default)]
pub(super) struct Timeouts {
    queues: BTreeMap<GroupId, SourceQueue>,
    /// The hash of the policies when the next check was scheduled. `None` forces the schedule to be recomputed.
    policies_hash: Option<u64>,
    /// The interval from the last check to the next.
    interval: Duration,
}

struct SourceQueue {
    name: String,
    declared: Arguments,
}

impl SourceQueue {
    /// Returns the lowest consumer timeout set by the queue's arguments and policies.
    fn timeout(&self, vhost: &str, policies: &Policies) -> Option<Duration> {
        policies.consumer_timeout(vhost, &self.name, &self.declared)
    }
}

impl<P: Platform> Channel<P> {
    /// Starts tracking the consumer timeout of a queue that the channel is about to read from.
    pub(super) fn track_timeout(&mut self, name: &str, queue: &QueueRecord) {
        if self.timeouts.queues.contains_key(&queue.group) {
            return;
        }
        let source = SourceQueue { name: split(name).1.to_owned(), declared: queue.spec.arguments.clone() };
        if check_interval(self.timeout_of(Some(&source))) < self.timeouts.interval {
            self.timeouts.policies_hash = None;
        }
        self.timeouts.queues.insert(queue.group, source);
    }

    /// Returns whether a new queue or policy requires an earlier timeout check than the scheduled one.
    pub(super) fn needs_earlier_timeout_check(&mut self) -> bool {
        let policies = self.cluster().meta().policies().hash();
        self.timeouts.policies_hash.replace(policies) != Some(policies)
            && self.timeout_check_interval() < self.timeouts.interval
    }

    /// Schedules the next timeout check. The returned future completes when the check is due and does not borrow the
    /// channel.
    pub(super) fn schedule_timeout_check(&mut self) -> impl Future<Output = ()> + use<P> {
        let interval = self.timeout_check_interval();
        self.timeouts.interval = interval;
        self.unacked.schedule_check(interval);
        let platform = self.cluster().platform().clone();
        async move { platform.sleep(interval).await }
    }

    /// Checks unacked deliveries against their consumer timeouts.
    ///
    /// # Errors
    /// 406 if a delivery has timed out.
    pub(super) fn check_consumer_timeout(&mut self) -> Result<(), AmqpError> {
        let ages = self.unacked.check_ages();
        let consumed: BTreeSet<GroupId> = self.consumers.values().map(|consumer| consumer.group).collect();
        self.timeouts.queues.retain(|group, _| ages.contains_key(group) || consumed.contains(group));
        let exceeded = ages
            .iter()
            .find_map(|(group, age)| self.timeout_of(self.timeouts.queues.get(group)).filter(|timeout| age >= timeout));
        let Some(timeout) = planted!(self, exceeded, HungWorkerStays => None) else { return Ok(()) };
        let text = format!(
            "{} {} timed out. Timeout value used: {} ms. The queue's \
             x-consumer-timeout, a policy or the node's --consumer-timeout sets it",
            ReplyCause::ConsumerTimeout,
            self.context.number,
            timeout.as_millis()
        );
        Err(AmqpError::new(ReplyCode::PreconditionFailed, text))
    }

    fn timeout_check_interval(&self) -> Duration {
        let sources = self.timeouts.queues.values().map(Some).chain([None]);
        check_interval(sources.filter_map(|source| self.timeout_of(source)).min())
    }

    /// Returns the queue's consumer timeout, or else the node's. Returns `None` if the timeout is disabled.
    fn timeout_of(&self, source: Option<&SourceQueue>) -> Option<Duration> {
        let own = source.and_then(|source| source.timeout(&self.context.vhost, self.cluster().meta().policies()));
        own.or(Some(self.context.server.config.consumer_timeout)).filter(|timeout| !timeout.is_zero())
    }
}

fn check_interval(timeout: Option<Duration>) -> Duration {
    timeout.map_or(CHECK_INTERVAL_MAX, |timeout| {
        (timeout / CHECKS_PER_TIMEOUT).clamp(Duration::from_millis(1), CHECK_INTERVAL_MAX)
    })
}
