//! Chooses the Raft group, the period and the log entry that a story of the replicas is about.

use ferret_events::{Event, EventKind, History, MessageId, Nanos, PublishOutcome};
use ferret_record::{InvariantResult, MessageReference, RunResult};
use warren_platform::{GroupId, NodeId, Observation};

use crate::explain::{Lifecycle, Narrator};

/// The story begins this long before its entry, so that it has the fault and the election before that.
const LEAD_NS: u64 = 2_000_000_000;
/// A story without an entry begins this long before the witness.
const LONG_LEAD_NS: u64 = 15_000_000_000;
/// Only the first messages of a finding are evidence. The others are further cases.
const MESSAGES_MAX: usize = 3;
/// The name of the group of the definitions, in a finding.
const METADATA: &str = "meta";

pub(super) struct Focus {
    pub group: GroupId,
    /// The group's queue.
    pub name: String,
    pub entry: Option<Entry>,
    pub confirm: Option<Confirm>,
    pub from: Nanos,
    pub to: Nanos,
}

#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub index: u64,
    pub term: u64,
}

/// The confirm of the message that the entry carried.
pub(super) struct Confirm {
    pub message: MessageId,
    pub name: String,
    /// The node of the publisher's connection.
    pub node: NodeId,
    pub at: Nanos,
}

impl Focus {
    /// `events` has the observations of the replicas, in time order.
    pub(super) fn of(record: &RunResult, history: &History, events: &[&Event]) -> Option<Self> {
        let violated = || record.violated();
        // Only Warren reports the log entry of a message.
        let narrator = record.broker_label().is_none().then(|| Narrator::new(history));

        let of_message = narrator.and_then(|it| violated().find_map(|result| Self::of_message(&it, result, events)));
        of_message
            .or_else(|| violated().find_map(|result| Self::of_entry(result, events)))
            .or_else(|| violated().find_map(|result| Self::of_queue(result, events)))
    }

    /// Follows a confirmed message whose entry has not survived.
    fn of_message(narrator: &Narrator<'_>, result: &InvariantResult, events: &[&Event]) -> Option<Self> {
        narrator.messages_of(&result.finding.subjects).take(MESSAGES_MAX).find_map(|name| {
            let life = narrator.life(&name);
            let (published, confirm) = first_confirm(&life, narrator.ledger.history)?;
            let last = life.carrier.entry()?;
            let replaced = narrator.replaced_entry(last, published, confirm.at);

            let is_lost = life.replicas.iter().any(|replica| replica.appended.is_some() && replica.removal.is_some());
            let was_late = life.replicas.iter().filter_map(|replica| replica.appended).all(|at| at > confirm.at);
            let entry = replaced.filter(|_| was_late).or(is_lost.then_some(last))?;

            let focus = Self::around(entry.group, entry.index.0, Some(entry.term.0), result, events)?;
            Some(Self { to: focus.to.max(confirm.at), confirm: Some(confirm), ..focus })
        })
    }

    fn of_entry(result: &InvariantResult, events: &[&Event]) -> Option<Self> {
        result.finding.subjects.references.iter().find_map(|reference| match *reference {
            MessageReference::Entry { group, index, term } => Self::around(GroupId(group), index, term, result, events),
            MessageReference::Published { .. } | MessageReference::Numbered { .. } => None,
        })
    }

    /// Without a `term`, it takes the entry that was first committed at the index, or else the first one there.
    fn around(
        group: GroupId,
        index: u64,
        term: Option<u64>,
        result: &InvariantResult,
        events: &[&Event],
    ) -> Option<Self> {
        let mut appends = Vec::new();
        let mut committed_term = None;
        for (at, node, observation) in observations(events) {
            match *observation {
                Observation::Appended { group: of, index: its, term, .. } if (of, its.0) == (group, index) => {
                    appends.push((at, node, term.0));
                }
                Observation::Committed { group: of, index: last, .. } if of == group && last.0 >= index => {
                    let own = appends.iter().rfind(|(_, holder, _)| *holder == node);
                    committed_term = committed_term.or(own.map(|(_, _, term)| *term));
                }
                _ => {}
            }
        }

        let term = term.or(committed_term);
        let (at, _, term) = appends.into_iter().find(|(_, _, its)| term.is_none_or(|term| term == *its))?;
        Some(Self {
            group,
            name: name_of(group, events),
            entry: Some(Entry { index, term }),
            confirm: None,
            from: at.since(Nanos(LEAD_NS)),
            to: Nanos(result.broken_ns()).max(at),
        })
    }

    /// Follows the elections and the restarts of the violation's queue.
    fn of_queue(result: &InvariantResult, events: &[&Event]) -> Option<Self> {
        let name = result.finding.subjects.queues.first()?;
        let to = Nanos(result.broken_ns());

        let mut group = (name == METADATA).then_some(GroupId::META);
        for (_, _, observation) in observations(events).take_while(|(at, _, _)| *at <= to) {
            if let Observation::GroupOpened { group: opened, queue } = observation
                && queue == name
            {
                group = Some(*opened);
            }
        }

        let first = result.deeds().map(|event| event.at_ns).min().unwrap_or_default();
        let from = Nanos(first.saturating_sub(LONG_LEAD_NS));
        Some(Self { group: group?, name: name.clone(), entry: None, confirm: None, from, to })
    }
}

fn observations<'a>(events: &[&'a Event]) -> impl Iterator<Item = (Nanos, NodeId, &'a Observation)> {
    events.iter().filter_map(|event| match &event.kind {
        EventKind::Observed { node, observation } => Some((event.at, *node, observation)),
        _ => None,
    })
}

fn name_of(group: GroupId, events: &[&Event]) -> String {
    let name = observations(events).find_map(|(_, _, observation)| match observation {
        Observation::GroupOpened { group: opened, queue } if *opened == group => Some(queue.clone()),
        _ => None,
    });
    name.unwrap_or_else(|| METADATA.to_owned())
}

/// Returns the time of the first publish that was confirmed, and its confirm.
fn first_confirm(life: &Lifecycle, history: &History) -> Option<(Nanos, Confirm)> {
    let (attempt, at) = life.attempts.iter().find_map(|attempt| match attempt.outcome {
        Some((PublishOutcome::Confirmed, at)) => Some((attempt, at)),
        _ => None,
    })?;

    let message = history.events.iter().filter(|event| event.at == at).find_map(|event| match event.kind {
        EventKind::PublishOutcome { message, .. }
            if (message.publisher, message.sequence) == (life.name.publisher, life.name.sequence) =>
        {
            Some(message)
        }
        _ => None,
    })?;
    Some((attempt.at, Confirm { message, name: life.name.to_string(), node: attempt.through?, at }))
}
