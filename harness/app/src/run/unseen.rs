//! Gives the application time for work that the wire does not show: a sleeping thread, the backlog of a consumer with
//! automatic acks, or a publisher's pause. Ferret waits for such work once after each progress.

use ferret_analysis::ledger::recording::{Recording, SECOND, Time};

use super::{
    backlog::{Backlog, PAUSE_FACTOR},
    limits::{Limits, Patience},
    traffic::Traffic,
};
use crate::{
    processes::{Services, instance::Instance},
    proxy::links::CallLog,
};

/// These waits together last at most this long, because a timer can publish forever.
const BUDGET: Time = 600 * SECOND;

/// The state of the application when nothing on the wire is worth more waiting.
pub struct Lull<'a> {
    pub recording: &'a Recording,
    pub calls: &'a CallLog,
    pub services: &'a Services,
    pub traffic: &'a Traffic,
    pub limits: &'a Limits,
    pub now: Time,
    /// The time of the last progress or fault.
    pub since: Time,
    /// Some work is unfinished, so the run is about to fail.
    pub is_stalled: bool,
}

#[derive(Default)]
pub struct UnseenWork {
    current: Option<Allowance>,
    spent: Time,
}

struct Allowance {
    since: Time,
    is_stalled: bool,
    from: Time,
    until: Time,
}

impl UnseenWork {
    /// Returns when the current wait ends.
    pub fn deadline(&self) -> Option<Time> {
        self.current.as_ref().map(|allowance| allowance.until)
    }

    /// Returns whether Ferret should keep waiting.
    pub fn is_possible(&mut self, lull: &Lull<'_>) -> bool {
        let is_outdated = |it: &mut Allowance| it.since != lull.since || it.is_stalled != lull.is_stalled;
        if let Some(earlier) = self.current.take_if(is_outdated) {
            self.spent += earlier.until.min(lull.since).saturating_sub(earlier.from);
        }
        let is_affordable = self.spent < BUDGET;
        let allowance = self.current.get_or_insert_with(|| Allowance {
            since: lull.since,
            is_stalled: lull.is_stalled,
            from: lull.now,
            until: if is_affordable { lull.end() } else { lull.now },
        });
        // Each effect of a backlog moves its end.
        if is_affordable && lull.now >= allowance.until {
            allowance.until = lull.end_of_backlogs().unwrap_or(0).max(allowance.until);
        }
        lull.now < allowance.until
    }
}

impl Lull<'_> {
    fn end(&self) -> Time {
        let running = self.services.under_test().filter(|instance| instance.is_alive());
        let ends = running.flat_map(|it| [self.wake_up(it), self.next_publish(it)]);
        ends.flatten().max().unwrap_or(self.now)
    }

    /// An idle thread often sleeps for an hour, so Ferret waits that long only before it reports a stall.
    fn wake_up(&self, instance: &Instance) -> Option<Time> {
        let longest = self.limits.wait_for(if self.is_stalled { Patience::Long } else { Patience::Recovery });
        // The timer of an event loop is usually a heartbeat. Without a connection, it can be a job or a backoff.
        let mut open = self.recording.connections.iter().filter(|connection| connection.end.is_none());
        let counts_event_loops = self.is_stalled && !open.any(|it| it.service() == Some(&instance.owner.name));
        let sleeps = instance.sleeps().into_iter().filter(|sleep| counts_event_loops || !sleep.waits_for_io);
        let remaining = sleeps.map(|sleep| ferret_events::nanos(sleep.remaining)).filter(|it| *it <= longest).max()?;
        Some(self.now + remaining + self.limits.quiet)
    }

    fn next_publish(&self, instance: &Instance) -> Option<Time> {
        let publishes = self.traffic.as_source(self.recording, instance)?;
        let longest_pause = publishes.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0);
        let longest = self.limits.wait_for(Patience::Recovery);
        Some(publishes.last()? + (PAUSE_FACTOR * longest_pause).min(longest).max(self.limits.pause_min()))
    }

    fn end_of_backlogs(&self) -> Option<Time> {
        let Self { recording, calls, traffic, limits, .. } = self;
        let running = self.services.under_test().filter(|instance| limits.has_virtual_time && instance.is_alive());
        let backlogs = running.filter_map(|it| Backlog::of(it, recording, traffic, &calls.calls, self.now));

        let latest = self.since + limits.wait_for(Patience::Recovery);
        let trusts_pauses = limits.trusts_pauses && !calls.is_truncated();
        let end = |backlog: Backlog| backlog.end(limits.pause_min()).filter(|_| trusts_pauses).unwrap_or(latest);
        backlogs.map(|backlog| end(backlog).min(latest)).max()
    }
}
