//! Recognizes a cluster that has no work left, so that the settle and drain phases can end early.
//!
//! An early end must not hide a stall. So it requires that `liveness` would hold even if no further event occurred.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::atomic::AtomicBool,
    task::{Context, Poll, Waker},
    time::Duration,
};

use ferret_check::{CheckConfig, Invariant};
use ferret_engine::{Backend, Faults, Halt, PhaseResult};
use ferret_events::{Event, EventKind, History, Nanos, nanos};
use ferret_record::InvariantVerdict;
use ferret_sim::{LocalBoxFuture, SimError};
use warren_platform::{GroupId, LogIndex, NodeId, Observation};

use super::{SimBackend, external::RESEND_TIMEOUT};
use crate::faults::external::{RemainingWork, ReplicaRecovery};

/// The time between two questions to the nodes of another broker, and the time that they have to answer.
const QUESTION_INTERVAL: Duration = Duration::from_secs(1);
/// On Warren, checking a longer history costs more than simulating the idle time.
pub(super) const EVENTS_MAX: usize = 12_000;
/// A node that stores more may still have to reclaim space.
const STORED_BYTES_MAX: u64 = 12 << 20;

/// The progress of the replicas, from their observations.
#[derive(Default)]
pub(super) struct Replicas {
    applied: BTreeMap<(GroupId, NodeId), LogIndex>,
    /// For each queue, its last message number and the messages that no replica has settled.
    messages: BTreeMap<GroupId, (u64, BTreeSet<u64>)>,
}

impl Replicas {
    pub(super) fn observe(&mut self, node: NodeId, observation: &Observation) {
        match *observation {
            Observation::Applied { group, index, .. } | Observation::SnapshotInstalled { group, index, .. } => {
                self.applied.insert((group, node), index);
            }
            Observation::GroupClosed { group } => _ = self.applied.remove(&(group, node)),
            Observation::Enqueued { group, last } => {
                let (known, unsettled) = self.messages.entry(group).or_default();
                unsettled.extend(*known + 1..=last);
                *known = last.max(*known);
            }
            Observation::Settled { group, message } => _ = self.messages.entry(group).or_default().1.remove(&message),
            _ => {}
        }
    }

    /// Returns whether, in every Raft group, all `members` have the same applied index.
    fn agree(&self, members: &[NodeId]) -> bool {
        let mut known = self.applied.iter().filter(|((_, node), _)| members.contains(node));
        known.all(|((group, _), index)| members.iter().all(|node| self.applied.get(&(*group, *node)) == Some(index)))
    }

    pub(super) fn are_empty(&self) -> bool {
        self.applied.keys().all(|(group, _)| self.messages.get(group).is_none_or(|(_, left)| left.is_empty()))
    }
}

impl SimBackend<'_> {
    pub(super) fn converged(&self) -> bool {
        self.replicas.borrow().agree(&self.view.borrow().cluster().unwrap_or_default())
    }

    /// Returns the verdict of `liveness` if nothing more happened. Returns `None` if the cluster may have work left.
    pub(super) fn liveness_at_rest(&self) -> Option<InvariantVerdict> {
        let held = self.recorder.read(|history| history.stored_events().take(EVENTS_MAX + 1).count());
        let is_at_rest = self.released.as_ref().is_some_and(|released| released.len() + held <= EVENTS_MAX)
            && self.replicas.borrow().are_empty()
            && self.converged()
            && self.nemesis.is_idle()
            && self.scenario.subscribers.is_empty()
            && self.sampler.stored(&self.world).iter().all(|it| it.log + it.pages <= STORED_BYTES_MAX);
        if !is_at_rest {
            return None;
        }
        self.liveness_after(self.scenario.run.liveness.saturating_mul(2))
    }

    /// Lets up to `limit` pass, until the nodes of another broker report that no client has anything to wait for.
    pub(super) async fn wait_for_external_rest(&mut self, stop: &AtomicBool, limit: Duration) -> PhaseResult<SimError> {
        let end = Nanos(self.world.now().0.saturating_add(nanos(limit)));
        let time_left = |backend: &Self| Duration::from_nanos(end.since(backend.world.now()).0);

        // Two checks need the time itself, whatever the nodes answer. A subscriber's queue must disappear within the
        // bound. And a refused dead letter counts as lost only after the time in which it would have been sent again.
        let needs_whole_bound = !self.scenario.subscribers.is_empty() || self.scenario.run.liveness > RESEND_TIMEOUT;
        while !needs_whole_bound && time_left(self) > QUESTION_INTERVAL * 2 {
            let is_at_rest = match self.ask_for_remaining_work(stop).await? {
                RemainingWork::OnlyReadyMessages { queues } => !queues.iter().any(|it| self.has_late_receiver(it)),
                RemainingWork::Any => false,
            };
            if !is_at_rest || !self.nemesis.is_idle() {
                self.wait(stop, QUESTION_INTERVAL, Faults::Off, |_| false).await?;
                continue;
            }

            // An early end would make a violation undecided. Before the drain, undecided is the best verdict.
            if self.liveness_after(self.scenario.run.liveness.saturating_mul(2)) != Some(InvariantVerdict::Undecided) {
                break;
            }
            self.nemesis.outside().skipped_until = Some(end);
            return Ok(());
        }
        self.wait(stop, time_left(self), Faults::Off, |_| false).await
    }

    /// After the drain, waits for the skipped part of the liveness bound if the verdict needs it.
    pub(super) async fn confirm_external_rest(&mut self, stop: &AtomicBool) -> PhaseResult<SimError> {
        let Some(end) = self.nemesis.outside().skipped_until else { return Ok(()) };
        if self.liveness_after(Duration::ZERO) == Some(InvariantVerdict::Holds) {
            return Ok(());
        }
        let time_left = Duration::from_nanos(end.since(self.world.now()).0);
        self.wait(stop, time_left, Faults::Off, |_| false).await
    }

    /// Waits until each replica of another broker runs and has caught up. The broker keeps its last answer.
    pub(super) async fn wait_for_external_replicas(&mut self, stop: &AtomicBool) -> PhaseResult<SimError> {
        /// A supervisor restarts a replica at once, and the heal was long ago.
        const DOWN_MAX: Duration = Duration::from_secs(10);
        /// RabbitMQ 4.3 sends a snapshot again 120 s after a failed transfer.
        const BEHIND_MAX: Duration = Duration::from_secs(150);

        // A cell of the table says only what happens to a queue's messages.
        if self.scenario.is_of_table() {
            return Ok(());
        }

        let began = self.world.now();
        loop {
            let members = self.members();
            let reply = Rc::clone(&self.nemesis.outside().broker).read_replicas(&members);
            let patience = match self.wait_for_reply(stop, reply).await? {
                Some(ReplicaRecovery::Complete) => return Ok(()),
                Some(ReplicaRecovery::Down) | None => DOWN_MAX,
                Some(ReplicaRecovery::Behind) => BEHIND_MAX,
            };

            let waited = Duration::from_nanos(self.world.now().since(began).0);
            if waited >= patience {
                return Ok(());
            }
            // Most replicas are only one message behind.
            self.wait(stop, waited.clamp(QUESTION_INTERVAL / 10, QUESTION_INTERVAL * 5), Faults::Off, |_| false)
                .await?;
        }
    }

    /// Returns whether a client still asks for the messages of the queue after the load, and could thus be starved.
    fn has_late_receiver(&self, queue: &str) -> bool {
        let scenario = &self.scenario;
        let is_queue = |index: &usize| scenario.queues[*index].name == queue;
        let stays = |until: Option<Duration>| until.is_none_or(|until| until > scenario.run.duration);

        let mut consumers = scenario.consumers.iter().filter(|group| stays(group.until));
        let mut getters = scenario.getters.iter().filter(|group| stays(group.until));
        consumers.any(|group| is_queue(&group.queue) || group.also.iter().any(is_queue))
            || getters.any(|group| is_queue(&group.queue))
    }

    async fn ask_for_remaining_work(&mut self, stop: &AtomicBool) -> Result<RemainingWork, Halt<SimError>> {
        let members = self.members();
        let reply = self.nemesis.outside().broker.remaining_work(&members);
        Ok(self.wait_for_reply(stop, reply).await?.unwrap_or(RemainingWork::Any))
    }

    /// Returns `None` if the nodes take longer than [`QUESTION_INTERVAL`].
    async fn wait_for_reply<T>(
        &mut self,
        stop: &AtomicBool,
        mut reply: LocalBoxFuture<'static, T>,
    ) -> Result<Option<T>, Halt<SimError>> {
        let mut answer = None;
        let has_answer = |_: &Self| {
            if let Poll::Ready(ready) = reply.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                answer = Some(ready);
            }
            answer.is_some()
        };
        self.wait(stop, QUESTION_INTERVAL, Faults::Off, has_answer).await?;
        Ok(answer)
    }

    /// Returns the verdict of `liveness` if the run ended after `silence` without an event. Returns `None` if the first
    /// events are no longer in memory.
    fn liveness_after(&self, silence: Duration) -> Option<InvariantVerdict> {
        let released = self.released.as_ref()?;
        let end = Event { at: Nanos(self.world.now().0.saturating_add(nanos(silence))), kind: EventKind::Ended };
        let history = self.recorder.read(|held| {
            let events = released.iter().chain(held.stored_events()).chain([&end]).cloned().collect();
            History { events, ..held.without_events() }
        });

        let config = CheckConfig { liveness_bound: self.scenario.run.liveness };
        Some(ferret_check::check(&history, &config, &[Invariant::Liveness])[0].verdict())
    }
}
