//! Describes an idle application to its host, which may then skip time between the wake-ups of the processes.

use std::time::Duration;

use ferret_analysis::ledger::recording::{NEVER, SECOND, Time};
use ferret_engine::{Faults, Halt};

use super::AppRun;
use crate::host::Host;

/// The application is idle after this time without traffic, and not before `quiet` has passed.
const SILENCE_MIN: Time = 2 * SECOND;

/// The state of an application that makes no progress, after its load and while no fault is active.
#[derive(Clone, Copy, Debug)]
pub struct Idleness {
    /// The time of the last traffic, fault or start of a process.
    pub since_ns: Time,
    /// The shortest heartbeat interval of its connections.
    pub heartbeat: Option<Duration>,
    pub has_armed_step: bool,
    /// Ferret has waited for as long as usual, and goes on only because the application polls.
    pub is_extra_wait: bool,
}

#[derive(Default)]
pub(super) struct IdleState {
    /// Set while a check or the shutdown needs timers that are on time.
    pub needs_exact_time: bool,
    /// For each wait for a polling application, the time of its last progress before that wait.
    pub waits_for_poll: Vec<u64>,
    pub is_extra_wait: bool,
    /// The host's count of suspensions when the processes last caught up.
    suspensions: u64,
    /// The number of connections that `heartbeat` covers.
    connections: usize,
    heartbeat: Option<Time>,
}

impl AppRun<'_> {
    pub(super) fn idleness(&mut self, host: &impl Host) -> Option<Idleness> {
        if self.idle.needs_exact_time || self.quiet.limits.load_ended == NEVER || !host.has_virtual_time() {
            return None;
        }

        let starts = self.services.instances.iter().filter_map(|instance| Some(instance.lives.last()?.from_ns));
        let since_ns = starts.fold(self.quiet.last_activity(&self.interceptor), Time::max);
        if self.recorder.now() < since_ns + self.quiet.limits.quiet.max(SILENCE_MIN) {
            return None;
        }

        let recording = self.recorder.read();
        let new = recording.connections[self.idle.connections..].iter().map(|connection| connection.heartbeat);
        self.idle.heartbeat = new.filter(|interval| *interval > 0).chain(self.idle.heartbeat).min();
        // The last connection may not have agreed on its interval yet.
        self.idle.connections = recording.connections.len().saturating_sub(1);

        let heartbeat = self.idle.heartbeat.map(Duration::from_nanos);
        Some(Idleness {
            since_ns,
            heartbeat,
            has_armed_step: self.interceptor.is_armed(),
            is_extra_wait: self.idle.is_extra_wait,
        })
    }

    /// If timers may be overdue, lets the processes run with exact time, and returns true.
    pub(super) async fn catch_up<H: Host>(&mut self, host: &mut H) -> Result<bool, Halt<H::Error>> {
        if host.suspensions() == self.idle.suspensions {
            return Ok(false);
        }

        self.idle.needs_exact_time = true;
        self.wait_while_viable(host, Duration::from_nanos(SILENCE_MIN), Faults::Off, |_, _| false).await?;
        self.idle.needs_exact_time = false;
        self.idle.suspensions = host.suspensions();
        Ok(true)
    }
}
