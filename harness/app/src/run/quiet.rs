//! Decides when the application has finished its work, so that the checks can run.
//!
//! Silence alone is not enough: a client may be busy with a long job, or waiting to reconnect. So Ferret waits while
//! the application makes progress, and then for as long as its `unfinished` or `unseen` work can take.
//! It stops earlier if the same message keeps coming back, or if a source of messages never ends.

use ferret_analysis::{
    findings::{Wait, duration},
    ledger::{
        Evidence,
        intervals::Disturbances,
        recording::{MILLISECOND, Recording, SECOND, Time},
    },
};
use ferret_scenario::fates::ExpectedFates;

use super::{
    limits::{Limits, Patience},
    traffic::{Endless, ROUNDS_MAX, Traffic},
    unfinished::{Search, Unfinished},
    unseen::{Lull, UnseenWork},
};
use crate::{
    processes::{Services, instance::Instance},
    proxy::{amqp::interceptor::Interceptor, links::CallLog},
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Activity {
    #[default]
    Working,
    Finished,
    Stalled(Stall),
    /// The named message keeps coming back, and nothing else happens.
    Repeating(String),
    Endless(Endless),
}

/// Unfinished work that has made no progress for as long as Ferret waits for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stall {
    work: Unfinished,
    waited: Time,
    /// In virtual time, Ferret would have waited longer.
    is_brief: bool,
}

impl Activity {
    /// Returns what a wait that ended in this state shows about unfinished messages.
    pub fn wait(&self) -> Wait {
        match self {
            Self::Finished | Self::Stalled(Stall { is_brief: false, .. }) => Wait::Complete,
            Self::Stalled(Stall { is_brief: true, .. }) => Wait::Brief,
            Self::Repeating(_) | Self::Endless(_) => Wait::Abandoned,
            Self::Working => Wait::Skipped,
        }
    }

    /// Returns the failed publishes, if the wait was only for their repetition.
    pub fn awaited_retries(&self) -> Option<&[usize]> {
        match self {
            Self::Stalled(stall) => stall.work.failed_publishes.as_deref().filter(|failed| !failed.is_empty()),
            _ => None,
        }
    }

    /// Says why Ferret stopped waiting for an application that had not finished. A remedy follows if one fits.
    pub fn explanation(&self) -> Option<String> {
        Some(match self {
            Self::Working | Self::Finished => return None,
            Self::Stalled(Stall { work, waited, is_brief }) => {
                let may_be_slow = *is_brief && work.patience == Patience::Long;
                let remedy =
                    if may_be_slow { ". If that work is only slow, raise `liveness` under `[run]`" } else { "" };
                format!(
                    "When Ferret stopped waiting, after {} without progress, {}{remedy}",
                    duration(*waited),
                    work.what
                )
            }
            Self::Repeating(message) => {
                format!("Ferret stopped waiting because {message} had come back more than {ROUNDS_MAX} times")
            }
            Self::Endless(Endless::Source { client, address }) => format!(
                "The application never became quiet: {client} kept publishing to {address}. Give a process that \
                 publishes forever `role = \"load\"`. If it does end, raise `duration` under `[run]`"
            ),
            Self::Endless(Endless::Chain(address)) => {
                format!("The application never became quiet: each message to {address} caused another one")
            }
            Self::Endless(Endless::OtherProducers(queue)) => {
                format!("The application never became quiet: other producers kept publishing to queue {queue}")
            }
            Self::Endless(Endless::Work) => "The application never became quiet: it was still working when Ferret \
                                             stopped waiting. Publish fewer messages, or raise `drain` under `[run]`"
                .to_owned(),
        })
    }
}

pub struct QuietDetector {
    pub limits: Limits,
    pub traffic: Traffic,
    expected: ExpectedFates,
    /// The last time at which a fault was active, or a process had just recovered.
    disturbed_at: Time,
    /// The search for unfinished work reads the whole recording, so its result is kept until this time.
    valid_until: Time,
    searched_at: Time,
    unfinished: Option<Unfinished>,
    unseen: UnseenWork,
}

impl QuietDetector {
    pub fn new(limits: Limits, expected: ExpectedFates) -> Self {
        Self {
            limits,
            traffic: Traffic::default(),
            expected,
            disturbed_at: 0,
            valid_until: 0,
            searched_at: 0,
            unfinished: None,
            unseen: UnseenWork::default(),
        }
    }

    /// Restarts the wait, because a fault is active or the cluster is recovering.
    pub fn disturb(&mut self, now: Time) {
        self.disturbed_at = now;
        self.valid_until = now;
        self.unfinished = None;
    }

    /// Returns the first time after `now` at which [`Self::activity`] can have another result without new traffic.
    ///
    /// Every time with which that function compares the clock must be listed here.
    pub fn next_deadline(&self, now: Time) -> Option<Time> {
        let limits = &self.limits;
        let since = self.traffic.progress_at.max(self.disturbed_at);
        let deadlines = [
            since + limits.quiet,
            since + limits.liveness,
            since + limits.wait_for(self.patience()),
            self.traffic.active_at.max(self.disturbed_at) + limits.quiet,
            self.valid_until,
            // A search that finds the work finished has its effect at the next call.
            self.searched_at + 1,
            limits.deadline(),
        ];
        deadlines.into_iter().chain(self.unseen.deadline()).filter(|at| *at > now).min()
    }

    /// Returns the time of the last fault, or of the last event that was not background traffic.
    pub fn last_activity(&mut self, interceptor: &Interceptor) -> Time {
        self.read_traffic(interceptor);
        self.traffic.active_at.max(self.disturbed_at)
    }

    fn read_traffic(&mut self, interceptor: &Interceptor) {
        let active_before = self.traffic.active_at;
        self.traffic.update(&interceptor.recorder.read(), &interceptor.exports.borrow(), &self.limits);
        if self.traffic.active_at != active_before {
            // An outdated result may delay the end of the wait, but it must not cause it.
            let lasts = if self.unfinished.is_some() { self.limits.liveness } else { self.limits.quiet };
            self.valid_until = self.valid_until.min(self.traffic.active_at + lasts);
        }
    }

    pub fn activity(&mut self, interceptor: &Interceptor, calls: &CallLog, services: &Services) -> Activity {
        let now = interceptor.recorder.now();
        interceptor.recorder.write().observed_until = now;
        self.read_traffic(interceptor);

        let recording = &*interceptor.recorder.read();
        if let Some(endless) = &self.traffic.endless {
            return Activity::Endless(endless.clone());
        }
        let since = self.traffic.progress_at.max(self.disturbed_at);
        let without_progress = now.saturating_sub(since);
        // A crash loop must end, by a recovery or as a failure, before the run can be judged.
        let is_crashing = services.instances.iter().any(|instance| instance.is_looping(now));
        if without_progress < self.limits.quiet || is_crashing {
            return self.working(now);
        }
        if let Some(publish) = self.traffic.looping.filter(|_| without_progress >= self.limits.liveness) {
            return Activity::Repeating(recording.message_name(publish));
        }
        let silence = now.saturating_sub(self.traffic.active_at.max(self.disturbed_at));
        if now >= self.valid_until {
            self.valid_until = now + (without_progress / 16).max(self.search_interval(recording));
            self.searched_at = now;
            let found = self.find_unfinished(interceptor, calls, services);
            // A process that has just reconnected needs time to act.
            if found.is_none() && self.unfinished.is_some() {
                self.traffic.active_at = self.traffic.active_at.max(now.saturating_sub(self.limits.quiet / 2));
                self.unfinished = None;
                return self.working(now);
            }
            self.unfinished = found;
        }
        let patience = self.patience();
        let waited = self.limits.wait_for(patience);
        // On a busy machine, a process can be slow without being stuck.
        let has_waited = without_progress >= waited && !services.under_test().any(Instance::is_busy);
        let stalled = match &self.unfinished {
            // A client that only subscribes again and again has finished too.
            None if silence >= self.limits.quiet || has_waited => None,
            Some(work) if has_waited => Some(work).filter(|work| !work.is_optional),
            None | Some(_) => return self.working(now),
        };
        let lull = Lull {
            recording,
            calls,
            services,
            traffic: &self.traffic,
            limits: &self.limits,
            now,
            since,
            is_stalled: stalled.is_some(),
        };
        if self.unseen.is_possible(&lull) {
            return self.working(now);
        }
        let is_brief = !self.limits.has_virtual_time && patience != Patience::Short;
        stalled.map_or(Activity::Finished, |work| Activity::Stalled(Stall { work: work.clone(), waited, is_brief }))
    }

    fn patience(&self) -> Patience {
        self.unfinished.as_ref().map_or(Patience::Short, |work| work.patience)
    }

    /// A longer recording is searched less often, so that the cost of waiting does not grow with it.
    fn search_interval(&self, recording: &Recording) -> Time {
        let longest = if self.limits.has_virtual_time { 60 * SECOND } else { SECOND };
        (recording.seen.len() as Time * MILLISECOND).clamp(100 * MILLISECOND, longest)
    }

    fn find_unfinished(&self, interceptor: &Interceptor, calls: &CallLog, services: &Services) -> Option<Unfinished> {
        let recording = &*interceptor.recorder.read();
        let exports = interceptor.exports.borrow();
        let disturbances = &Disturbances::default();
        let evidence = &Evidence::new(recording, &exports, disturbances);
        let Self { traffic, limits, expected, .. } = self;
        Search { evidence, calls, services, traffic, limits, expected, now: interceptor.recorder.now() }.run()
    }

    fn working(&self, now: Time) -> Activity {
        if now >= self.limits.deadline() { Activity::Endless(Endless::Work) } else { Activity::Working }
    }
}
