//! Explains a difference between two replicas' states by the effects that each reported for the same entry.

use ferret_events::EventKind;
use warren_platform::{GroupId, Observation};

use crate::analysis::{
    applied_log::group_of_effect,
    ledger::{Ledger, Position},
};

/// Returns a clause about the part of the state that differs, and the events that show it. `reports` are the positions
/// of the two `Applied` or `SnapshotInstalled` events.
pub(super) fn describe(ledger: &Ledger<'_>, group: GroupId, reports: [Position; 2]) -> (String, Vec<Position>) {
    let observation = |at: Position| match &ledger.history.events[at].kind {
        EventKind::Observed { node, observation } => Some((*node, observation)),
        _ => None,
    };
    let entry = |at| match observation(at)?.1 {
        Observation::Applied { term, hash, .. } => Some((term, hash)),
        _ => None,
    };
    match reports.map(entry) {
        [None, _] | [_, None] => return ("one of the two states comes from a snapshot".to_owned(), Vec::new()),
        [one, other] if one != other => return ("they applied different entries".to_owned(), Vec::new()),
        _ => {}
    }
    // A replica reports the effects of an entry immediately before `Applied`.
    let [one, other] = reports.map(|report| {
        let own = observation(report).map(|(node, _)| node);
        let is_effect = |at: &Position| {
            observation(*at).is_some_and(|(node, it)| Some(node) == own && group_of_effect(it) == Some(group))
        };
        report - (0..report).rev().take_while(is_effect).count()..report
    });
    let effect = |at| observation(at).map(|(_, effect)| effect);
    let common = one.clone().zip(other.clone()).take_while(|(one, other)| effect(*one) == effect(*other)).count();
    let differing: Vec<Position> = [one, other].into_iter().filter_map(|mut effects| effects.nth(common)).collect();
    let clauses: Vec<String> =
        differing.iter().map(|at| ledger.format_event(*at)).map(|it| format!("{} {}", it.who, it.what)).collect();
    let text = match &clauses[..] {
        [] => "both reported the same effects for this entry".to_owned(),
        [only] => format!("only {only}"),
        both => both.join(", while "),
    };
    (text, differing)
}
