//! Faults in a publisher's behaviour. The nemesis enables them, and the publisher carries them out and counts their
//! effects.
//!
//! A publisher can close its channel, or make the broker close it, while publishes are unconfirmed. It can also keep
//! publishing after `connection.blocked`. These faults do not apply to lapin, which withholds publishes itself and
//! whose adapter cannot close a channel.

use std::{cell::Cell, time::Duration};

use ferret_scenario::ChannelEnd;

/// The active faults of one publisher, and counters of their effects. Preserved across client restarts.
#[derive(Default)]
pub struct PublisherFaults {
    /// How the publisher closes its channel, and at what interval.
    close_schedule: Cell<Option<(ChannelEnd, Duration)>>,
    /// When the current fault last closed the channel, on the client's clock.
    last_closed_at: Cell<Option<Duration>>,
    ignores_flow: Cell<bool>,
    /// The number of channels closed by the fault.
    channels_closed: Cell<u64>,
    /// The number of publishes sent in violation of flow control.
    forced: Cell<u64>,
    /// Replaces the plan's timeout, and keeps the channels that exceed it open.
    stall_timeout: Cell<Option<Duration>>,
}

impl PublisherFaults {
    /// Makes the publisher close its channel in the given way and at the given interval. `None` ends the fault.
    pub fn end_channels(&self, how: Option<(ChannelEnd, Duration)>) {
        self.close_schedule.set(how);
        self.last_closed_at.set(None);
    }

    /// Sets whether the publisher ignores `connection.blocked` and its own in-flight limit.
    pub fn ignore_flow(&self, ignores: bool) {
        self.ignores_flow.set(ignores);
    }

    /// After `timeout` without an outcome, the publisher reconnects but keeps listening on the old channel.
    pub fn watch_stalled_channels(&self, timeout: Duration) {
        self.stall_timeout.set(Some(timeout));
    }

    pub(super) fn stall_timeout(&self) -> Option<Duration> {
        self.stall_timeout.get()
    }

    /// Returns the number of channels closed by the fault.
    pub fn channels_ended(&self) -> u64 {
        self.channels_closed.get()
    }

    /// Returns the number of publishes sent despite `connection.blocked` or the in-flight limit.
    pub fn forced(&self) -> u64 {
        self.forced.get()
    }

    /// Returns how to close the channel if a close is due, and restarts the interval. Call it immediately after a
    /// publish.
    pub(super) fn take_due_close(&self, now: Duration) -> Option<ChannelEnd> {
        let (how, every) = self.close_schedule.get()?;
        if self.last_closed_at.get().is_some_and(|last| now.saturating_sub(last) < every) {
            return None;
        }
        self.last_closed_at.set(Some(now));
        Some(how)
    }

    /// Counts a channel closed by the fault.
    pub(super) fn count_closed_channel(&self) {
        self.channels_closed.set(self.channels_closed.get() + 1);
    }

    /// Returns whether the publisher ignores `connection.blocked` and its own in-flight limit.
    pub(super) fn ignores_flow(&self) -> bool {
        self.ignores_flow.get()
    }

    /// Counts a publish sent in violation of flow control.
    pub(super) fn count_forced_publish(&self) {
        self.forced.set(self.forced.get() + 1);
    }
}
