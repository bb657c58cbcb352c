//! When something certainly held, from the requests that bring it about and those that undo it.
//!
//! A request takes effect at one moment from its sending to its answer. So what it asks for holds from its answer on,
//! until the sending of the first request against it that may come later: any that was answered after it was sent.

use super::ledger::Position;

/// From a position on, up to but without another one.
pub(super) type Window = (Position, Position);

/// When a request was sent and answered, and whether it is known to have been done.
type Turn = ((Position, Position), bool);

/// When something was made, and when it was ended, as far as it was or may have been.
#[derive(Default)]
pub(super) struct Turns {
    pub(super) makes: Vec<Turn>,
    pub(super) ends: Vec<Turn>,
}

/// When what `makes` ask for certainly held: apart from each other, in order.
pub(super) fn windows(makes: &[Turn], ends: &[Turn]) -> Vec<Window> {
    let mut makes: Vec<_> = makes.iter().filter(|(_, done)| *done).map(|(turn, _)| *turn).collect();
    let mut ends: Vec<_> = ends.iter().map(|(turn, _)| *turn).collect();
    // The earliest sending among all ends that were answered no earlier than this one.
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
        // Ends only move on with later declarations, so windows that touch are one.
        match windows.last_mut() {
            _ if end <= answered => {}
            Some(last) if answered < last.1 => last.1 = last.1.max(end),
            _ => windows.push((answered, end)),
        }
    }
    windows
}

/// The begin of the window that holds all the time from `from` to `to`, if one does.
pub(super) fn around(windows: &[Window], from: Position, to: Position) -> Option<Position> {
    let last = windows.partition_point(|(begin, _)| *begin <= from).checked_sub(1)?;
    let (begin, end) = windows[last];
    (to < end).then_some(begin)
}

pub(super) fn is_within(windows: &[Window], from: Position, to: Position) -> bool {
    around(windows, from, to).is_some()
}
