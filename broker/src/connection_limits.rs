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
    pub(crate) pending_handshakes: usize,
}

impl Limits {
    pub(crate) fn of<P: Platform>(platform: &P) -> Self {
        Self::for_descriptors(platform.files_open().map_or(usize::MAX, |(_, max)| max as usize))
    }

    fn for_descriptors(files: usize) -> Self {
        let http = (files / 8).min(256);
        let pending_handshakes = (files / 16).min(64);
        let reserved = (files / 4).min(128);
        Self { clients: files - http - pending_handshakes - reserved, http, pending_handshakes }
    }
}

/// Counts the open connections of one kind against a limit.
pub(crate) struct ConnectionLimiter {
    taken: Rc<Cell<usize>>,
    pub(crate) max: usize,
}

/// A slot in a [`ConnectionLimiter`], released on drop.
pub(crate) struct ConnectionPermit(Rc<Cell<usize>>);

impl ConnectionLimiter {
    pub(crate) fn new(max: usize) -> Self {
        Self { taken: Rc::default(), max }
    }

    /// Takes a permit, or returns `None` if the limit is reached.
    pub(crate) fn try_acquire(&self) -> Option<ConnectionPermit> {
        (self.taken.get() < self.max).then(|| {
            self.taken.update(|taken| taken + 1);
            ConnectionPermit(Rc::clone(&self.taken))
        })
    }

    pub(crate) fn taken(&self) -> usize {
        self.taken.get()
    }
}

impl Drop for ConnectionPermit {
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
            let Limits { clients, http, pending_handshakes } = Limits::for_descriptors(files);
            let reserved = files - clients - http - pending_handshakes;
            assert!(reserved >= 16 && clients >= files / 2, "{files}: {reserved} and {clients}");
        }
        assert_eq!(Limits::for_descriptors(65_536), Limits { clients: 65_088, http: 256, pending_handshakes: 64 });
    }

    #[test]
    fn dropping_a_permit_frees_its_slot() {
        let limiter = ConnectionLimiter::new(2);
        let first = limiter.try_acquire();
        let _second = limiter.try_acquire();
        assert!(first.is_some() && limiter.try_acquire().is_none());
        drop(first);
        assert_eq!(limiter.taken(), 1);
        assert!(limiter.try_acquire().is_some());
    }
}
