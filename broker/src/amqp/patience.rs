//! A client that neither acks a message nor gives it back loses its channel after a while, and others get what it held:
//! a worker that hangs would keep it for ever.
//!
//! A channel looks at what it has delivered every so often, and adds up the times between its looks instead of reading
//! a clock for each message. A queue's declaration or policy may name another timeout than the node's.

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

/// The longest from one look to the next.
const BETWEEN_MAX: Duration = Duration::from_secs(60);
/// What is kept for a shorter time is looked at so often in that time.
const LOOKS: u32 = 10;

/// The queues that a channel takes messages from.
#[derive(Default)]
pub(super) struct Timeouts {
    queues: BTreeMap<GroupId, Source>,
    /// The hash of the policies that the next look was planned by; `None`: it is to be planned anew.
    planned_by: Option<u64>,
    /// From the last look to the next.
    between: Duration,
}

struct Source {
    name: String,
    declared: Arguments,
}

impl Source {
    /// The lowest that the declaration and policies say.
    fn timeout(&self, vhost: &str, policies: &Policies) -> Option<Duration> {
        policies.consumer_timeout(vhost, &self.name, &self.declared)
    }
}

impl<P: Platform> Channel<P> {
    /// The channel is about to take messages from this queue.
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

    /// Whether a new queue or a new policy asks for an earlier look than the one that is planned.
    pub(super) fn must_look_sooner(&mut self) -> bool {
        let policies = self.cluster().meta().policies().hash();
        self.timeouts.planned_by.replace(policies) != Some(policies) && self.until_look() < self.timeouts.between
    }

    /// Waits until it is time to look again. It keeps nothing of the channel.
    pub(super) fn next_look(&mut self) -> impl Future<Output = ()> + use<P> {
        let between = self.until_look();
        self.timeouts.between = between;
        self.unacked.look_after(between);
        let platform = self.cluster().platform().clone();
        async move { platform.sleep(between).await }
    }

    /// # Errors
    /// 406 if the client has kept a message for too long.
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

    /// The queue's own, or else the node's.
    fn timeout_of(&self, source: Option<&Source>) -> Option<Duration> {
        let own = source.and_then(|source| source.timeout(&self.parts.vhost, self.cluster().meta().policies()));
        own.or(Some(self.parts.server.config.consumer_timeout)).filter(|timeout| !timeout.is_zero())
    }
}

fn between_looks(timeout: Option<Duration>) -> Duration {
    timeout.map_or(BETWEEN_MAX, |timeout| (timeout / LOOKS).clamp(Duration::from_millis(1), BETWEEN_MAX))
}
