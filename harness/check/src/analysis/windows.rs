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
type Request = ((Position, Position), bool);

/// The requests that may have created or removed one queue, exchange or binding.
#[derive(Default)]
pub(super) struct Requests {
    pub(super) creates: Vec<Request>,
    pub(super) removes: Vec<Request>,
}

/// Returns the disjoint, sorted windows in which the state set by `creates` and cleared by `removes` definitely held.
pub(super) fn windows(creates: &[Request], removes: &[Request]) -> Vec<Window> {
    let mut creates: Vec<_> = creates.iter().filter(|(_, done)| *done).map(|(span, _)| *span).collect();
    let mut removes: Vec<_> = removes.iter().map(|(span, _)| *span).collect();
    // Replace each removal's request position with the earliest one among all removals answered at or after it.
    removes.sort_unstable_by_key(|(_, answered)| *answered);
    let mut earliest = Position::MAX;
    for (sent, _) in removes.iter_mut().rev() {
        earliest = earliest.min(*sent);
        *sent = earliest;
    }
    let mut windows: Vec<Window> = Vec::new();
    creates.sort_unstable_by_key(|(_, answered)| *answered);
    for (sent, answered) in creates {
        let after = removes.partition_point(|(_, ended)| *ended < sent);
        let end = removes.get(after).map_or(Position::MAX, |(sent, _)| *sent);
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
pub(super) fn enclosing_start(windows: &[Window], from: Position, to: Position) -> Option<Position> {
    let last = windows.partition_point(|(begin, _)| *begin <= from).checked_sub(1)?;
    let (begin, end) = windows[last];
    (to < end).then_some(begin)
}

pub(super) fn is_within(windows: &[Window], from: Position, to: Position) -> bool {
    enclosing_start(windows, from, to).is_some()
}
