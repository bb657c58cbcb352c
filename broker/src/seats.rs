//! Limits on the number of connections of each kind.
//!
//! Each connection uses a file descriptor. The node also needs descriptors for new log segments, and exits if it gets
//! none. Some descriptors are therefore reserved, so that leaked client connections cannot exhaust them.

use std::{cell::Cell, rc::Rc};

use crate::platform::Platform;

/// The maximum number of connections of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// The limit for AMQP connections.
    pub(crate) clients: usize,
    /// The limit for HTTP connections, which come from browsers and metrics scrapers rather than applications.
    pub(crate) http: usize,
    /// The limit for connections to the cluster port that have not completed the handshake.
    pub(crate) strangers: usize,
}

impl Limits {
    pub(crate) fn of<P: Platform>(platform: &P) -> Self {
        Self::within(platform.files_open().map_or(usize::MAX, |(_, most)| most as usize))
    }

    fn within(files: usize) -> Self {
        let (http, strangers, own) = ((files / 8).min(256), (files / 16).min(64), (files / 4).min(128));
        Self { clients: files - http - strangers - own, http, strangers }
    }
}

/// Counts the open connections of one kind against a limit.
pub(crate) struct Seats {
    taken: Rc<Cell<usize>>,
    pub(crate) most: usize,
}

/// A slot in a [`ConnectionLimiter`], released on drop.
pub(crate) struct Seat(Rc<Cell<usize>>);

impl Seats {
    pub(crate) fn new(most: usize) -> Self {
        Self { taken: Rc::default(), most }
    }

    /// Takes a permit, or returns `None` if the limit is reached.
    pub(crate) fn take(&self) -> Option<Seat> {
        (self.taken.get() < self.most).then(|| {
            self.taken.update(|taken| taken + 1);
            Seat(Rc::clone(&self.taken))
        })
    }

    pub(crate) fn taken(&self) -> usize {
        self.taken.get()
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.0.update(|taken| taken - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_keeps_descriptors_for_itself_however_few_there_are() {
        for files in [64, 128, 1024, 65_536, usize::MAX] {
            let Limits { clients, http, strangers } = Limits::within(files);
            let own = files - clients - http - strangers;
            assert!(own >= 16 && clients >= files / 2, "{files}: {own} and {clients}");
        }
        assert_eq!(Limits::within(65_536), Limits { clients: 65_088, http: 256, strangers: 64 });
    }

    #[test]
    fn a_seat_is_free_again_once_its_connection_is_gone() {
        let seats = Seats::new(2);
        let first = seats.take();
        let _second = seats.take();
        assert!(first.is_some() && seats.take().is_none());
        drop(first);
        assert_eq!(seats.taken(), 1);
        assert!(seats.take().is_some());
    }
}
