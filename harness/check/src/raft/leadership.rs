//! The follower side of `log-matching`: a node accepts entries only from the leader of its current term.
//!
//! An appended entry from an earlier term must have been in that leader's log when the term began. Otherwise it came
//! from a deposed leader. The check applies once the node's current term is durable, because any entry appended after
//! that was sent in that term. See Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", 5.1: a
//! server rejects requests with a stale term.

use std::collections::BTreeMap;

use ferret_history::EventKind;
use warren_platform::{GroupId, NodeId, Observation, RecoveredState};

use crate::{
    evidence::{
        ledger::{Ledger, Position},
        verdict::Witness,
    },
    raft::logs::{Entry, Log, Logs},
};

/// A node's current term, and the term stored on its disk.
#[derive(Clone, Copy, Default)]
struct Stand {
    entered: u64,
    durable: u64,
}

/// A leader and its log at the start of its term, just before its first append.
struct Reign {
    node: NodeId,
    log: Log,
    began: Position,
}

/// Checks appended entries from earlier terms against the current leader's log. Returns the number checked and the
/// first mismatch.
pub(crate) fn stale_appends(ledger: &Ledger<'_>) -> (u64, Option<Witness>) {
    let mut logs = Logs::default();
    let mut stands: BTreeMap<(NodeId, GroupId), Stand> = BTreeMap::new();
    let mut reigns: BTreeMap<(GroupId, u64), Reign> = BTreeMap::new();
    let mut checked = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        let (node, observation) = match &event.kind {
            EventKind::Observed { node, observation } => (*node, observation),
            EventKind::NodeUp { node } | EventKind::NodeDown { node, .. } => {
                stands.retain(|(of, _), _| of != node);
                continue;
            }
            _ => continue,
        };
        match *observation {
            Observation::Recovered(ref state) => {
                let RecoveredState { group, term, .. } = **state;
                stands.insert((node, group), Stand { entered: term.0, durable: term.0 });
            }
            Observation::EnteredTerm { group, term } => stands.entry((node, group)).or_default().entered = term.0,
            Observation::HardStatePersisted { group, term, .. } => {
                stands.entry((node, group)).or_default().durable = term.0;
            }
            Observation::Appended { group, index, term, hash } => {
                // The first node to append an entry of a term is that term's leader.
                reigns.entry((group, term.0)).or_insert_with(|| {
                    let mut log = logs.of(node, group).clone();
                    log.cut(index.0.saturating_sub(1));
                    Reign { node, log, began: at }
                });
                let stand = stands.get(&(node, group)).filter(|stand| stand.entered == stand.durable);
                if let Some(current) = stand.map(|stand| stand.entered).filter(|current| term.0 < *current) {
                    checked += 1;
                    let entry = Entry { term: term.0, hash };
                    let reign = reigns.get(&(group, current));
                    if let Some(fault) = fault(reign, index.0, entry).filter(|_| !ledger.among_gaps(at)) {
                        let sentence = format!(
                            "{node}, which was in term {current} of {}, appended entry {} of term {} at {}; {fault}",
                            ledger.group(group),
                            index.0,
                            term.0,
                            ledger.clock(at)
                        );
                        let events = reign.map(|reign| reign.began).into_iter().chain([at]).collect();
                        return (checked, Some(Witness { sentence, events }));
                    }
                }
            }
            _ => {}
        }
        logs.observe(node, observation);
    }
    (checked, None)
}

/// Returns the reason why the leader cannot have sent the entry, if any.
fn fault(reign: Option<&Reign>, index: u64, entry: Entry) -> Option<String> {
    let Some(Reign { node, log, .. }) = reign else {
        return Some("that term had no leader".to_owned());
    };
    if log.ends_before(index) {
        return Some(format!("the log of {node}, its leader, ended at {} when the term began", log.last()));
    }
    let other = log.get(index).filter(|other| *other != entry)?;
    Some(format!("the log of {node}, its leader, had a different entry there, of term {}", other.term))
}
