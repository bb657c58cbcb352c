//! Computes the windows in which a state, such as "the queue exists", definitely held. The inputs are the requests that
//! set and clear the state.
//!
//! A request takes effect at one instant between its sending and its reply. The state therefore holds from the reply
//! until the sending of the first clearing request that may be ordered later. That is any clearing request answered
//! after the setting request was sent.

use super::ledger::Position;

/// A half-open range of history positions.
pub(super) type Window = (Position, Position);

/// The positions of a request and its reply, and whether the request is known to have succeeded.
type Turn = ((Position, Position), bool);

/// The requests that may have created or removed one queue, exchange or binding.
#[derive(Default)]
pub(super) struct Turns {
    pub(super) makes: Vec<Turn>,
    pub(super) ends: Vec<Turn>,
}

/// Returns the disjoint, sorted windows in which the state set by `creates` and cleared by `removes` definitely held.
pub(super) fn windows(makes: &[Turn], ends: &[Turn]) -> Vec<Window> {
    let mut makes: Vec<_> = makes.iter().filter(|(_, done)| *done).map(|(turn, _)| *turn).collect();
    let mut ends: Vec<_> = ends.iter().map(|(turn, _)| *turn).collect();
    // Replace each removal's request position with the earliest one among all removals answered at or after it.
    ends.sort_unstable_by_key(|(_, answered)| *answered);
    let mut earliest = Position::MAX;
    for (sent, _) in ends.iter_mut().rev() {
        earliest = earliest.min(*sent);
        *sent = earliest;
    }
    let mut windows: Vec<Window> = Vec::new();
    makes.sort_unstable_by_key(|(_, answered)| *answered);
    for (sent, answered) in makes {
        let after = ends.partition_point(|(_, ended)| *ended < sent);
        let end = ends.get(after).map_or(Position::MAX, |(sent, _)| *sent);
        // Window ends never decrease with later declarations, so merge an overlapping window into the previous one.
        match windows.last_mut() {
            _ if end <= answered => {}
            Some(last) if answered < last.1 => last.1 = last.1.max(end),
            _ => windows.push((answered, end)),
        }
    }
    windows
}

/// Returns the start of the window that contains `from..=to`, if any.
pub(super) fn around(windows: &[Window], from: Position, to: Position) -> Option<Position> {
    let last = windows.partition_point(|(begin, _)| *begin <= from).checked_sub(1)?;
    let (begin, end) = windows[last];
    (to < end).then_some(begin)
}

pub(super) fn is_within(windows: &[Window], from: Position, to: Position) -> bool {
    around(windows, from, to).is_some()
}
