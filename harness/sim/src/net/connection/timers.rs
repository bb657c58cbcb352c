//! The timers of a connection: retransmission, keep-alive, and the timeouts that end it.

use std::{io, task::Waker};

use ferret_events::nanos;

use super::{
    super::{StreamConfig, timeouts::SocketTimeouts},
    BACKOFF_MAX, Connection, Owner, Phase,
};

impl Connection {
    /// Replaces the timeouts of [`StreamConfig`] by those of an application's socket.
    pub(in crate::net) fn set_timeouts(&mut self, timeouts: SocketTimeouts) {
        self.timeouts = Some(timeouts);
        if self.phase == Phase::SynSent {
            self.give_up_at = self.progress_at + timeouts.connect();
        }
    }

    /// Handles all timers that have expired by `now`.
    pub(in crate::net) fn handle_timers(&mut self, now: u64, config: &StreamConfig, wakes: &mut Vec<Waker>) {
        if self.error.is_some() {
            return;
        }
        if self.fails_at(config).is_some_and(|at| at <= now) {
            return self.fail(io::ErrorKind::TimedOut, wakes);
        }
        if self.keep_alive_at(config).is_some_and(|at| at <= now) {
            let silent_for = now - self.received_at;
            if self.timeouts.is_some_and(|timeouts| timeouts.ends_probing(self.unanswered_probes, silent_for)) {
                return self.fail(io::ErrorKind::TimedOut, wakes);
            }
            self.unanswered_probes += 1;
            self.probed_at = now;
            self.probe_due = true;
        }
        self.received.expire(now);
        if self.timeout_at.is_none_or(|at| at > now) {
            return;
        }
        self.timeout_at = None;
        self.backoff = (self.backoff + 1).min(BACKOFF_MAX);
        if self.phase != Phase::Established {
            self.syn_due = true;
        } else if self.in_flight.is_empty() {
            self.probe_due = true;
        } else if self.timeouts.is_none() && now - self.progress_at >= nanos(config.user_timeout) {
            self.fail(io::ErrorKind::TimedOut, wakes);
        } else {
            self.recover_until = Some(self.send_next);
            self.duplicate_acks = 0;
            self.retransmit_due = true;
        }
    }

    /// Returns when [`Self::handle_timers`] must next be called, or `None` if no timer is pending.
    pub(in crate::net) fn deadline(&self, config: &StreamConfig) -> Option<u64> {
        if self.error.is_some() {
            return None;
        }
        let deadlines = [self.fails_at(config), self.keep_alive_at(config), self.received.deadline(), self.timeout_at];
        deadlines.into_iter().flatten().min()
    }

    /// Returns whether the handshake is complete and the socket is not closed.
    fn is_open(&self) -> bool {
        self.phase == Phase::Established && self.owner != Owner::Orphan
    }

    /// Returns when the connection times out, unless the peer answers first.
    fn fails_at(&self, config: &StreamConfig) -> Option<u64> {
        match self.timeouts {
            _ if !self.is_open() => Some(self.give_up_at),
            None => Some(self.received_at + nanos(config.user_timeout)),
            Some(timeouts) if !self.in_flight.is_empty() => Some(self.progress_at + timeouts.retransmission()),
            // The peer's window is full. It may stay so while the peer answers the probes.
            Some(timeouts) if !self.pending.is_empty() && self.backoff > 0 => {
                Some(self.received_at + timeouts.retransmission())
            }
            Some(_) => None,
        }
    }

    fn keep_alive_at(&self, config: &StreamConfig) -> Option<u64> {
        let has_data = !self.in_flight.is_empty() || !self.pending.is_empty();
        match self.timeouts {
            _ if !self.is_open() => None,
            None => Some(
                (self.received_at + nanos(config.keep_alive_idle))
                    .max(self.probed_at + nanos(config.keep_alive_interval)),
            ),
            Some(_) if has_data => None,
            Some(timeouts) if self.unanswered_probes == 0 => Some(self.received_at + nanos(timeouts.keep_alive?.idle)),
            Some(timeouts) => Some(self.probed_at + nanos(timeouts.keep_alive?.interval)),
        }
    }
}
