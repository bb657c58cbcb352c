//! Part of `liveness`: after the heal, every running node accepts clients and answers their requests.
//!
//! The final drain connects to each node repeatedly. Without this check, a node that accepts no channel or never
//! answers a `basic.get` would only make the drain fail, which leaves the verdict undecided.

use std::collections::BTreeMap;

use ferret_events::EventKind;
use warren_platform::NodeId;

use crate::analysis::{
    ledger::{Drain, Ledger, Position},
    subjects::Subject,
    verdict::{Tally, Witness, seconds},
};

/// Returns the number of nodes checked, and a witness for the first node that refused or did not answer the final
/// drain.
///
/// `running` holds the position of each node's last start. `deadline` is the recovery deadline in virtual nanoseconds.
pub(crate) fn check_admission(
    ledger: &Ledger<'_>,
    running: &BTreeMap<NodeId, Option<Position>>,
    deadline: u64,
) -> Tally {
    let events = &ledger.history.events;
    let began = events.iter().position(|event| matches!(event.kind, EventKind::DrainBegan) && event.at.0 >= deadline);
    let ended = events.iter().rposition(|event| matches!(event.kind, EventKind::DrainEnded { .. }));
    let Drain::Failed(_) = ledger.drain else { return Tally::NOTHING_CHECKED };
    let Some(began) = began else { return Tally::NOTHING_CHECKED };
    let Some(ended) = ended else { return Tally::NOTHING_CHECKED };
    let mut checked = 0;
    for (&node, _) in running.iter().filter(|(_, since)| since.is_some_and(|since| ledger.time(since).0 <= deadline)) {
        checked += 1;
        let opened = |event: &EventKind| matches!(event, EventKind::ChannelOpened { node: of, .. } if *of == node);
        if !events[began..ended].iter().any(|event| opened(&event.kind)) {
            let explanation = format!(
                "{node} was running but accepted no channel from {} to {}, long after the faults were healed",
                ledger.clock(began),
                ledger.clock(ended)
            );
            return Tally::violated(checked, Witness::new(explanation, vec![began, ended]).about(Subject::Node(node)));
        }
        let unanswered = ledger.gets.iter().find_map(|get| {
            let channel = ledger.channels.get(&get.channel).filter(|channel| channel.node == node)?;
            let gave_up = channel.lost.filter(|_| get.reply.is_none() && get.sent >= began)?;
            Some((get, gave_up))
        });
        if let Some((get, gave_up)) = unanswered {
            let explanation = format!(
                "{} asked {} through {node} for a message at {}, long after the faults were healed, and had no answer \
                 for {}",
                ledger.client(get.channel),
                ledger.queue(get.queue),
                ledger.clock(get.sent),
                seconds(ledger.time(gave_up).0 - ledger.time(get.sent).0)
            );
            return Tally::violated(checked, Witness::new(explanation, vec![get.sent, gave_up]));
        }
    }
    Tally::holds(checked)
}
