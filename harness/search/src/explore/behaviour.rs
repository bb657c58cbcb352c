//! Distinguishes the AMQP events of one queue or address by the task that they belong to, and by its code path.

use std::collections::{BTreeMap, BTreeSet};

use ferret_analysis::flow::{Flow, Origin};
use ferret_scenario::{MessageCounter, application::ProtocolEvent};

/// One kind of event of a process group has at most this many behaviours. Further ones form one class.
const BEHAVIOURS_MAX: usize = 40;

/// What the code that causes an event does.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Behaviour {
    /// The task, the actor or the type that the message names.
    pub message: Option<String>,
    /// Ends the description of the event: " (with INSERT refunds)", or " in POST /orders".
    pub path: String,
}

/// Returns the behaviour of each of `events`, which are those of `flow`.
pub(super) fn behaviours(flow: &Flow, events: &[ProtocolEvent]) -> Vec<Behaviour> {
    let mut paths: BTreeMap<(usize, &str), &str> = BTreeMap::new();
    let classes = flow.work_classes();
    for class in &classes {
        for work in class.works.iter().map(|work| &flow.works[*work]) {
            if let Origin::Delivery { message: Some(message), .. } = work.origin {
                paths.entry((message, &work.peer.process)).or_insert(&class.difference);
            }
        }
    }
    let behaviour = |(index, event): (usize, &ProtocolEvent)| {
        let Some(number) = flow.event_messages.get(index).copied().flatten() else { return Behaviour::default() };
        let message = &flow.messages[number];
        let path = match event.kind {
            MessageCounter::Delivered | MessageCounter::Acked => {
                paths.get(&(number, &*event.process)).map(|path| (*path).to_owned())
            }
            MessageCounter::Published | MessageCounter::Confirmed => {
                let work = message.work.map(|work| &flow.works[work]);
                let has_name = |work: &&_| flow.message_of(work).is_none_or(|handled| handled.name.is_some());
                work.filter(has_name).map(|work| format!(" in {}", flow.name_of(work)))
            }
        };
        Behaviour { message: message.name.clone(), path: path.unwrap_or_default() }
    };
    let mut all: Vec<Behaviour> = events.iter().enumerate().map(behaviour).collect();
    let mut known: BTreeMap<(&str, MessageCounter), BTreeSet<Behaviour>> = BTreeMap::new();
    for (event, behaviour) in events.iter().zip(&mut all) {
        let of_group = known.entry((&event.group, event.kind)).or_default();
        if of_group.len() < BEHAVIOURS_MAX {
            of_group.insert(behaviour.clone());
        } else if !of_group.contains(behaviour) {
            *behaviour = Behaviour::default();
        }
    }
    all
}
