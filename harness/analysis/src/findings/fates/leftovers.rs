//! Finds out why a message was still in its queue at the end.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, QueueId};

use super::table::{Consumer, Holding, NoConsumer, Situation};
use crate::{
    findings::{Conclusion, Wait, recovery::AbandonedQueues},
    ledger::{
        Account, Entry, Evidence, Ledger, Outcome,
        intervals::TRANSIT_TIME_MAX,
        message::Table,
        recording::{Delivery, EndCause, ExitCause, Process, Time},
        topology::Window,
    },
};

/// A queue that the application reads.
pub struct Readers {
    /// The channel of the reader that decides `state`.
    pub channel: ChannelId,
    state: Consumer,
    /// A delivery that a consumer held at the end.
    pub held: Option<ChannelId>,
}

/// A lasting queue that had a consumer and never a message.
#[derive(Clone, Copy)]
pub struct IdleQueue {
    pub queue: QueueId,
    pub channel: ChannelId,
}

pub struct Leftovers<'a> {
    evidence: &'a Evidence<'a>,
    conclusion: &'a Conclusion,
    pub readers: BTreeMap<QueueId, Readers>,
    pub idle_queues: Vec<IdleQueue>,
    /// The processes that read a lasting queue which had messages.
    supplied: BTreeSet<&'a Option<Process>>,
    /// The highest acked delivery tag of each channel.
    last_acks: BTreeMap<ChannelId, u64>,
}

impl<'a> Leftovers<'a> {
    pub fn of(ledger: &'a Ledger<'a>, abandoned: &AbandonedQueues, conclusion: &'a Conclusion) -> Self {
        let evidence = ledger.evidence;
        let recording = evidence.recording;
        let mut used: BTreeSet<QueueId> = ledger.entries().filter_map(|(_, entry)| entry.queue).collect();
        used.extend(recording.deliveries.iter().map(|delivery| delivery.queue));
        let dead_letter_queues = dead_letter_queues(evidence, conclusion.ending.at);
        let mut leftovers = Self {
            evidence,
            conclusion,
            readers: BTreeMap::new(),
            idle_queues: Vec::new(),
            supplied: BTreeSet::new(),
            last_acks: BTreeMap::new(),
        };
        let subscriptions = recording.consumers.iter().map(|it| (it.queue, it.channel, it.asked));
        let polls = recording.gets.iter().map(|it| (it.queue, it.channel, it.asked));
        let mut idle = BTreeMap::new();
        for (queue, channel, at) in subscriptions.chain(polls) {
            let connection = recording.connection(channel);
            // A process can still subscribe while it shuts down.
            if !connection.is_of_application() || at > conclusion.ending.at {
                continue;
            }
            let state = abandoned.get(&queue).copied().unwrap_or_else(|| leftovers.state_of(channel));
            if leftovers.readers.get(&queue).is_none_or(|known| state >= known.state) {
                leftovers.readers.insert(queue, Readers { channel, state, held: None });
            }
            if evidence.topology.rules(queue, at).is_temporary() {
                continue;
            }
            if used.contains(&queue) {
                leftovers.supplied.insert(&connection.process);
            } else if !dead_letter_queues.contains(&queue) {
                idle.insert((queue, &connection.process), IdleQueue { queue, channel });
            }
        }
        leftovers.idle_queues = idle.into_values().collect();
        for delivery in recording.consumed() {
            if delivery.acked().is_some() && !delivery.no_ack {
                leftovers.last_acks.insert(delivery.channel, delivery.tag);
            }
            if leftovers.is_held(delivery) && delivery.at < conclusion.recent_from {
                leftovers.readers.entry(delivery.queue).and_modify(|readers| readers.held = Some(delivery.channel));
            }
        }
        leftovers
    }

    fn state_of(&self, channel: ChannelId) -> Consumer {
        let Some(name) = self.evidence.recording.connection(channel).service() else { return Consumer::Released };
        match self.conclusion.ended.get(name) {
            None => Consumer::Running,
            Some(ExitCause::Retired) => Consumer::Released,
            Some(ExitCause::Killed | ExitCause::Stopped) => Consumer::KeptDown,
            Some(ExitCause::Finished | ExitCause::Failed) => Consumer::Exited,
        }
    }

    fn is_held(&self, delivery: &Delivery) -> bool {
        (delivery.at..=delivery.until()).contains(&self.conclusion.ending.at)
    }

    /// Returns whether the consumer acked a later delivery of the same channel.
    pub fn was_overtaken(&self, delivery: &Delivery) -> bool {
        self.last_acks.get(&delivery.channel).is_some_and(|tag| *tag > delivery.tag)
    }

    /// Returns the situation of a message that a consumer held at the end.
    pub fn held(&self, account: &Account<'_>, queue: QueueId) -> Option<Situation> {
        let delivery = account.consumed_from(queue, self.evidence.recording).rfind(|it| self.is_held(it))?;
        let holding = if self.was_overtaken(delivery) { Holding::Overtaken } else { Holding::Alone };
        Some(match self.state_of(delivery.channel) {
            _ if account.publish.at >= self.conclusion.recent_from => Situation::InFlight,
            Consumer::Running => Situation::Held(holding, self.conclusion.wait),
            _ => Situation::Held(holding, Wait::Skipped),
        })
    }

    /// Returns the situation of a message that the drain found, or that a consumer still holds.
    pub fn situation(&self, account: &Account<'_>, entry: &Entry, queue: QueueId) -> Situation {
        let recording = self.evidence.recording;
        let Conclusion { ending, wait, recent_from, .. } = *self.conclusion;
        // The setup may publish the application's input, but a check comes too late for that.
        let is_of_tool = !recording.connection(account.publish.channel).is_of_application();
        let is_recent = account.publish.at >= recent_from;
        let is_from_check = is_of_tool && is_recent;
        if account.publish.at >= ending.at || is_from_check {
            return Situation::InFlight;
        }
        if was_ack_lost(account, queue, self.evidence) {
            return Situation::AckLost;
        }
        if let Some(held) = self.held(account, queue) {
            return held;
        }
        match self.readers.get(&queue) {
            Some(Readers { state: Consumer::Running | Consumer::Released, .. }) if is_recent => Situation::InFlight,
            Some(Readers { state: Consumer::Running, held: Some(_), .. }) => Situation::Held(Holding::Behind, wait),
            Some(Readers { state: Consumer::Released, channel, .. }) if self.came_after_exit(account, *channel) => {
                Situation::InFlight
            }
            Some(readers) => Situation::Left(readers.state, wait),
            None => match self.without_consumer(account, entry) {
                NoConsumer::NotDue if is_recent => Situation::InFlight,
                reason => Situation::Unread(reason, wait),
            },
        }
    }

    /// Returns whether the message was published just before Ferret stopped the load that consumed its queue.
    fn came_after_exit(&self, account: &Account<'_>, channel: ChannelId) -> bool {
        let exit = self.evidence.recording.next_exit(channel, account.publish.at);
        exit.is_some_and(|exit| exit.cause == ExitCause::Retired && exit.at <= account.publish.at + TRANSIT_TIME_MAX)
    }

    fn without_consumer(&self, account: &Account<'_>, entry: &Entry) -> NoConsumer {
        if self.evidence.delay(account, entry).is_some() {
            return NoConsumer::NotDue;
        }
        // A message that only passed through queues without consumers is not parked, but delayed or misdirected.
        let had_consumer = |entry: &Entry| entry.queue.is_some_and(|queue| self.readers.contains_key(&queue));
        if entry.is_dead_letter && account.entries.iter().any(had_consumer) {
            return NoConsumer::Parked;
        }
        match self.idle_queue(account) {
            Some((_, reason)) => reason,
            None if self.conclusion.idle_processes.is_empty() => NoConsumer::Output,
            None => NoConsumer::IdleProcess,
        }
    }

    /// Returns the idle queue whose consumer was most likely meant to receive the message.
    pub fn idle_queue(&self, account: &Account<'_>) -> Option<(IdleQueue, NoConsumer)> {
        let recording = self.evidence.recording;
        let publisher = &recording.connection(account.publish.channel).process;
        let was_acked_elsewhere = account.find(|outcome| *outcome == Outcome::Acked).is_some();
        let suspect = |idle: &IdleQueue| {
            let consumer = &recording.connection(idle.channel).process;
            let has_other_work = self.supplied.contains(consumer);
            let may_be_unrelated = has_other_work && (consumer == publisher || was_acked_elsewhere);
            let is_likely = !may_be_unrelated && self.state_of(idle.channel) != Consumer::Released;
            (*idle, if is_likely { NoConsumer::WrongQueue } else { NoConsumer::IdleConsumer })
        };
        self.idle_queues.iter().map(suspect).min_by_key(|(_, reason)| *reason)
    }
}

/// Returns whether the consumer acked the last delivery, and the broker did not refuse that ack.
pub fn was_ack_lost(account: &Account<'_>, queue: QueueId, evidence: &Evidence<'_>) -> bool {
    let recording = evidence.recording;
    account.consumed_from(queue, recording).next_back().is_some_and(|last| {
        let was_refused = matches!(recording.channel(last.channel).end, Some((_, EndCause::ChannelError { .. })));
        last.acked().is_some() && !was_refused
    })
}

/// Returns the queues that receive dead letters. Their consumers are idle in a run without failures.
fn dead_letter_queues(evidence: &Evidence<'_>, at: Time) -> BTreeSet<QueueId> {
    let mut targets = BTreeSet::new();
    for (queue, name) in (0..).map(QueueId).zip(&evidence.recording.queues) {
        let rules = evidence.topology.rules(queue, at);
        if let Some(exchange) = &rules.dead_letter_exchange {
            let key = rules.dead_letter_key.as_deref().unwrap_or(&name.name);
            targets.extend(evidence.topology.route(exchange, &[key], &Table::new(), Window::at(at)).queues.into_keys());
        }
    }
    targets
}
