//! `graceful-drain`: a drained node gives up its leaderships and its clients, confirms the messages that it stored, and
//! keeps replicating. `liveness` checks that it accepts clients again afterwards.

use std::collections::BTreeMap;

use ferret_events::{EventKind, History, Victim};
use ferret_record::InvariantResult;
use warren_platform::{NodeId, Observation};

use super::graceful_stop::{FAULT_RECOVERY_NS, unanswered_at_forced_close};
use crate::{
    Invariant,
    analysis::{
        ledger::{Ledger, Position},
        subjects::Subject,
        verdict::{Judgement, Witness},
    },
};

/// The node may spend 5 s on transferring its leaderships before it closes its connections.
const DURATION_MIN_NS: u64 = 7_000_000_000;

struct Drain {
    node: NodeId,
    began: Position,
    ended: Position,
}

/// Checks the drains whose fault numbers are `faults`. The history does not record the kind of a fault.
pub fn check_drains(history: &History, faults: &[u32]) -> InvariantResult {
    let ledger = &Ledger::new(history);
    let (pruned, judged): (Vec<Drain>, Vec<Drain>) = faults
        .iter()
        .filter_map(|fault| Drain::undisturbed(ledger, *fault))
        .partition(|it| ledger.in_pruned_prefix(it.began));
    let checked = judged.len() as u64;
    let judgement = match judged.iter().find_map(|it| it.check_clients(ledger).or_else(|| it.check_replicas(ledger))) {
        Some(witness) => Judgement::violated(checked, witness),
        None if !pruned.is_empty() => {
            Judgement::undecided(checked, "the events of a drain were pruned; rerun with `--hold all`".to_owned())
        }
        None if judged.len() == faults.len() => Judgement::holds(checked),
        None => {
            let excused = faults.len() - judged.len();
            let all = faults.len();
            let why = "under 7 s, of several nodes, or near another fault";
            Judgement::holds_with(checked, Some(format!("{excused} of {all} drains were excused: {why}")))
        }
    };
    judgement.into_result(Invariant::GracefulDrain, ledger)
}

impl Drain {
    fn undisturbed(ledger: &Ledger<'_>, fault: u32) -> Option<Self> {
        let own = ledger.faults.iter().find(|it| it.fault == fault)?;
        let began = own.began;
        let ended = own.ended?;
        let between = |from, to| ledger.time(to).since(ledger.time(from)).0;
        let mut others = ledger.faults.iter().filter(|other| other.fault != fault && other.began < ended);
        let mut victims = ledger.history.events[began + 1..].iter().map_while(|event| match event.kind {
            EventKind::FaultHits { victim: Victim::Node(node), .. } => Some(node),
            _ => None,
        });
        let node = victims.next()?;
        let intervals = ledger.fault_intervals();
        let is_affected = |other| intervals.affects_node(other, ledger.time(began).0, ledger.time(ended).0);
        let is_undisturbed = between(began, ended) >= DURATION_MIN_NS
            && ledger.history.nodes.iter().all(|other| *other == node || !is_affected(*other))
            && others.all(|other| other.ended.is_some_and(|end| between(end, began) >= FAULT_RECOVERY_NS));
        is_undisturbed.then_some(Self { node, began, ended })
    }

    fn check_clients(&self, ledger: &Ledger<'_>) -> Option<Witness> {
        let mut own = ledger.channels.iter().filter(|(_, it)| it.node == self.node && it.opened < self.ended);
        if let Some((id, channel)) = own.find(|(_, it)| it.lost.is_none_or(|lost| lost > self.ended)) {
            return Some(self.witness(ledger, &format!("still served {}", ledger.client(*id)), &[channel.opened]));
        }
        ledger.attempts.iter().find_map(|attempt| {
            let events @ [_, lost, _] = unanswered_at_forced_close(ledger, attempt, self.node)?;
            let how = format!("did not confirm {}, which it had stored", ledger.message(attempt.id));
            (self.began..self.ended).contains(&lost).then(|| self.witness(ledger, &how, &events))
        })
    }

    fn check_replicas(&self, ledger: &Ledger<'_>) -> Option<Witness> {
        let halfway = ledger.time(self.began).0.midpoint(ledger.time(self.ended).0);
        let mut led = BTreeMap::new();
        let mut voter_counts = BTreeMap::new();
        let mut due = BTreeMap::new();
        let mut applied = BTreeMap::new();
        for (at, event) in ledger.history.events[..self.ended].iter().enumerate() {
            match event.kind {
                EventKind::NodeDown { node, .. } if node == self.node => led.clear(),
                EventKind::Observed { node, ref observation } if node == self.node => match *observation {
                    Observation::BecameLeader { group, .. } => _ = led.insert(group, at),
                    Observation::SteppedDown { group, .. } => _ = led.remove(&group),
                    Observation::Members { group, ref voters, .. } => _ = voter_counts.insert(group, voters.len()),
                    Observation::Applied { group, index, .. } | Observation::SnapshotInstalled { group, index, .. } => {
                        applied.insert(group, index);
                    }
                    _ => {}
                },
                EventKind::Observed { observation: Observation::Applied { group, index, .. }, .. }
                    if at > self.began && event.at.0 < halfway =>
                {
                    due.insert(group, (index, at));
                }
                _ => {}
            }
        }
        led.retain(|group, elected| *elected < self.began && voter_counts.get(group) > Some(&1));
        due.retain(|group, (index, _)| applied.get(group) < Some(index));
        let kept = led.into_iter().map(|(group, at)| ("still led", group, at));
        let behind = due.into_iter().map(|(group, (_, at))| ("stopped replicating", group, at));
        let (how, group, at) = kept.chain(behind).find(|(_, group, _)| !ledger.is_deleted(*group))?;
        Some(self.witness(ledger, &format!("{how} {}", ledger.group(group)), &[at]))
    }

    fn witness(&self, ledger: &Ledger<'_>, how: &str, events: &[Position]) -> Witness {
        let from = ledger.clock(self.began);
        let to = ledger.clock(self.ended);
        let explanation = format!("{} was drained from {from} to {to}, and {how}", self.node);
        Witness::new(explanation, [&[self.began, self.ended], events].concat()).about(Subject::Node(self.node))
    }
}
