//! The follower side of `log-matching`: a node accepts entries only from the leader of its current term.
//!
//! An appended entry from an earlier term must have been in that leader's log when the term began. Otherwise it came
//! from a deposed leader. The check applies once the node's current term is durable, because any entry appended after
//! that was sent in that term. See Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", 5.1: a
//! server rejects requests with a stale term.

use std::collections::BTreeMap;

use ferret_events::EventKind;
use warren_platform::{GroupId, NodeId, Observation, RecoveredState};

use crate::{
    analysis::{
        ledger::{Ledger, Position},
        verdict::{Tally, Witness},
    },
    raft::logs::{Entry, Log, Logs},
};

/// A node's current term, and the term stored on its disk.
#[derive(Clone, Copy, Default)]
struct TermState {
    entered: u64,
    durable: u64,
}

/// A leader and its log at the start of its term, just before its first append.
struct TermStart {
    node: NodeId,
    log: Log,
    began: Position,
}

/// Checks appended entries from earlier terms against the current leader's log. Returns the number checked and the
/// first mismatch.
pub(crate) fn check_stale_appends(ledger: &Ledger<'_>) -> Tally {
    let mut logs = Logs::default();
    let mut term_states: BTreeMap<(NodeId, GroupId), TermState> = BTreeMap::new();
    let mut term_starts: BTreeMap<(GroupId, u64), TermStart> = BTreeMap::new();
    let mut checked = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        let (node, observation) = match &event.kind {
            EventKind::Observed { node, observation } => (*node, observation),
            EventKind::NodeUp { node } | EventKind::NodeDown { node, .. } => {
                term_states.retain(|(of, _), _| of != node);
                continue;
            }
            _ => continue,
        };
        match *observation {
            Observation::Recovered(ref state) => {
                let RecoveredState { group, term, .. } = **state;
                term_states.insert((node, group), TermState { entered: term.0, durable: term.0 });
            }
            Observation::EnteredTerm { group, term } => term_states.entry((node, group)).or_default().entered = term.0,
            Observation::HardStatePersisted { group, term, .. } => {
                term_states.entry((node, group)).or_default().durable = term.0;
            }
            Observation::Appended { group, index, term, hash } => {
                // The first node to append an entry of a term is that term's leader.
                term_starts.entry((group, term.0)).or_insert_with(|| {
                    let mut log = logs.of(node, group).clone();
                    log.truncate(index.0.saturating_sub(1));
                    TermStart { node, log, began: at }
                });
                let term_state =
                    term_states.get(&(node, group)).filter(|term_state| term_state.entered == term_state.durable);
                if let Some(current) =
                    term_state.map(|term_state| term_state.entered).filter(|current| term.0 < *current)
                {
                    checked += 1;
                    let entry = Entry { term: term.0, hash };
                    let term_start = term_starts.get(&(group, current));
                    if let Some(mismatch) =
                        mismatch_reason(term_start, index.0, entry).filter(|_| !ledger.in_pruned_prefix(at))
                    {
                        let explanation = format!(
                            "{node}, which was in term {current} of {}, appended entry {} of term {} at {}; {mismatch}",
                            ledger.group(group),
                            index.0,
                            term.0,
                            ledger.clock(at)
                        );
                        let events = term_start.map(|term_start| term_start.began).into_iter().chain([at]).collect();
                        return Tally::violated(checked, Witness::new(explanation, events));
                    }
                }
            }
            _ => {}
        }
        logs.observe(node, observation);
    }
    Tally::holds(checked)
}

/// Returns the reason why the leader cannot have sent the entry, if any.
fn mismatch_reason(term_start: Option<&TermStart>, index: u64, entry: Entry) -> Option<String> {
    let Some(TermStart { node, log, .. }) = term_start else {
        return Some("that term had no leader".to_owned());
    };
    if log.ends_before(index) {
        return Some(format!("the log of {node}, its leader, ended at {} when the term began", log.last()));
    }
    let other = log.get(index).filter(|other| *other != entry)?;
    Some(format!("the log of {node}, its leader, had a different entry there, of term {}", other.term))
}
