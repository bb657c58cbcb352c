//! Part of `liveness`: a leader whose disk is stalled must step down, even while the fault lasts.
//!
//! Such a leader looks alive to its followers, so they elect no replacement. The check uses the leader's events. It
//! fails if an appended entry is not durable within the bound, while the node keeps reporting events and remains
//! leader. The bound restarts after the process was paused or its clock was slow. The only voter of a group is exempt.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::EventKind;
use warren_platform::{GroupId, NodeId, Observation};

use crate::analysis::{
    ledger::{Ledger, Position},
    verdict::{Tally, Witness, seconds},
};

/// A node that reports no event for the liveness bound divided by this value is assumed to be paused.
const PAUSE_BOUND_DIVISOR: u64 = 10;

/// The fsync progress of a group on the node that leads it.
struct LeaderState {
    since: Position,
    sole_voter: bool,
    /// The oldest entry that is not yet durable: its index and the position at which it was appended.
    oldest_unsynced: Option<(u64, Position)>,
    last: u64,
}

/// Returns the number of fsyncs checked, and a witness for the first node that stayed leader while its disk was stalled
/// for `bound` nanoseconds.
pub(crate) fn check_stalled_leader(ledger: &Ledger<'_>, bound: u64) -> Tally {
    let mut led: BTreeMap<(NodeId, GroupId), LeaderState> = BTreeMap::new();
    let mut voters: BTreeMap<(NodeId, GroupId), usize> = BTreeMap::new();
    let mut last_event_at: BTreeMap<NodeId, u64> = BTreeMap::new();
    let mut slowed: BTreeSet<NodeId> = BTreeSet::new();
    let mut checked = 0;
    // A lower bound on the append time of all entries that are waiting for fsync.
    let mut oldest = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        let (node, observation) = match &event.kind {
            EventKind::Observed { node, observation } => (*node, observation),
            EventKind::NodeUp { node } | EventKind::NodeDown { node, .. } => {
                led.retain(|(of, _), _| of != node);
                continue;
            }
            EventKind::Slowed { node } => {
                slowed.insert(*node);
                continue;
            }
            EventKind::UpToSpeed { node } => {
                slowed.remove(node);
                reset_fsync_timers(&mut led, *node);
                continue;
            }
            _ => continue,
        };
        let now = event.at.0;
        if now.saturating_sub(last_event_at.insert(node, now).unwrap_or(now)) > bound / PAUSE_BOUND_DIVISOR {
            // The node may have been paused, so restart its fsync timers.
            reset_fsync_timers(&mut led, node);
        }
        match *observation {
            Observation::Members { group, voters: ref members, .. } => {
                voters.insert((node, group), members.len());
                if let Some(leading) = led.get_mut(&(node, group)) {
                    leading.sole_voter = members.len() < 2;
                }
            }
            Observation::BecameLeader { group, .. } => {
                let sole_voter = voters.get(&(node, group)).is_none_or(|voters| *voters < 2);
                led.insert((node, group), LeaderState { since: at, sole_voter, oldest_unsynced: None, last: 0 });
            }
            Observation::SteppedDown { group, .. } | Observation::GroupClosed { group } => {
                led.remove(&(node, group));
            }
            Observation::Appended { group, index, .. } if !ledger.in_pruned_prefix(at) => {
                if let Some(leading) = led.get_mut(&(node, group)) {
                    leading.last = index.0;
                    leading.oldest_unsynced.get_or_insert((index.0, at));
                }
            }
            Observation::Persisted { group, last } => {
                if let Some(leading) = led.get_mut(&(node, group))
                    && leading.oldest_unsynced.is_some_and(|(index, _)| index <= last.0)
                {
                    checked += 1;
                    // Start the timer for the remaining entries at this fsync.
                    leading.oldest_unsynced = (leading.last > last.0).then_some((last.0 + 1, at));
                }
            }
            _ => {}
        }
        if now.saturating_sub(oldest) <= bound || slowed.contains(&node) {
            continue;
        }
        for (&(of, group), leading) in led.range((node, GroupId(0))..=(node, GroupId(u64::MAX))) {
            let Some((index, appended)) = leading.oldest_unsynced.filter(|_| !leading.sole_voter) else { continue };
            let waited = now.saturating_sub(ledger.time(appended).0);
            if waited > bound {
                let explanation = format!(
                    "{of} remained leader of {} although its disk was stalled: entry {index}, appended at {}, was \
                     not durable {} later",
                    ledger.group(group),
                    ledger.clock(appended),
                    seconds(waited)
                );
                return Tally::violated(checked, Witness::new(explanation, vec![leading.since, appended, at]));
            }
        }
        let waiting = led.values().filter_map(|leading| leading.oldest_unsynced);
        oldest = waiting.map(|(_, appended)| ledger.time(appended).0).min().unwrap_or(now);
    }
    Tally::holds(checked)
}

/// Restarts the fsync timers of all groups that `node` leads.
fn reset_fsync_timers(led: &mut BTreeMap<(NodeId, GroupId), LeaderState>, node: NodeId) {
    led.iter_mut().filter(|((of, _), _)| *of == node).for_each(|(_, leading)| leading.oldest_unsynced = None);
}
