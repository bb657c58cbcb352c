//! The waits for work that comes long after the traffic has ended, such as that of a retry job.

use std::time::Duration;

use ferret_engine::{Faults, Halt, PhaseResult};
use ferret_events::nanos;

use super::{AppRun, checks::CheckRun, limits::LATE_PUBLISHES_MAX, quiet::Activity};
use crate::{host::Host, processes::instance::Instance};

/// A failed check is repeated after this many times `quiet`, in case the application works without using the broker.
const RECHECK_FACTOR: u32 = 3;
/// A check whose output keeps changing is repeated at most this often.
const RECHECKS_MAX: u32 = 4;
/// In virtual time, a failed check is finally repeated after at least this time, in case a job outlasts its ack.
const LONG_RECHECK: Duration = Duration::from_secs(300);
/// That is repeated at most this often, while messages flow and the check's output changes.
const LONG_RECHECKS_MAX: u32 = 12;
/// An application that polls a store gets this many long pauses. Airflow repeats a lost task after up to 12 minutes.
const POLLING_PAUSES: u32 = 3;
const POLLED_RETRIES_MAX: usize = 3;

impl AppRun<'_> {
    /// Gives a stalled application that polls a store the time to find its lost work there. Returns whether it has
    /// waited. A retry earns another wait, because it can be lost too, on a connection that has broken meanwhile.
    pub(super) async fn wait_for_poll<H: Host>(&mut self, host: &mut H) -> Result<bool, Halt<H::Error>> {
        let is_stalled = matches!(self.final_activity, Activity::Stalled(_));
        let progress_at = self.quiet.traffic.progress_at;
        let earlier = &self.idle.waits_for_poll;
        let has_waited = earlier.last() == Some(&progress_at) || earlier.len() >= POLLED_RETRIES_MAX;
        if !is_stalled || has_waited || !host.has_virtual_time() {
            return Ok(false);
        }

        let waited = Duration::from_nanos(self.recorder.now() - progress_at);
        if waited < LONG_RECHECK || !self.is_polling() {
            return Ok(false);
        }

        self.idle.waits_for_poll.push(progress_at);
        self.idle.is_extra_wait = true;
        let left = (POLLING_PAUSES * LONG_RECHECK).saturating_sub(waited);
        self.wait_while_viable(host, left, Faults::Off, |run, _| run.quiet.traffic.progress_at > progress_at).await?;
        self.idle.is_extra_wait = false;
        Ok(true)
    }

    /// Runs the checks, and repeats them if more time can change a failure.
    pub(super) async fn run_checks<H: Host>(&mut self, host: &mut H) -> PhaseResult<H::Error> {
        self.run_all_checks(host).await?;
        for _ in 0..RECHECKS_MAX {
            // Ending the load early must not be the reason for a failure.
            let skipped = if self.attached.is_none() { self.load_left(host) } else { Duration::ZERO };
            if !self.recheck(host, skipped.max(RECHECK_FACTOR * self.scenario.application.quiet)).await? {
                break;
            }
        }
        for pauses in 1..=LONG_RECHECKS_MAX {
            let publishes = self.recorder.read().publishes.len();
            let pause = self.long_pause();
            let has_changed = host.has_virtual_time() && self.recheck(host, pause).await?;
            let new = self.recorder.read().publishes.len() - publishes;
            let is_worth_repeating = has_changed && (1..LATE_PUBLISHES_MAX).contains(&new);
            let may_find_work = pauses < POLLING_PAUSES && new < LATE_PUBLISHES_MAX && self.is_polling();
            if !is_worth_repeating && !may_find_work {
                break;
            }
            self.idle.is_extra_wait = !is_worth_repeating;
        }
        self.idle.is_extra_wait = false;
        Ok(())
    }

    /// Returns whether a wait for late work would only repeat a silence that has just ended.
    pub(super) fn has_had_long_pause(&mut self) -> bool {
        let silence = self.recorder.now() - self.quiet.last_activity(&self.interceptor);
        let has_long_sleep = self.longest_sleep() > LONG_RECHECK / 2;
        silence + self.quiet.limits.quiet >= nanos(LONG_RECHECK) && !has_long_sleep && !self.is_polling()
    }

    fn long_pause(&self) -> Duration {
        LONG_RECHECK.max(self.longest_sleep() + self.scenario.application.quiet)
    }

    /// Lets time pass. The pause ends early if the application publishes many messages.
    async fn pause<H: Host>(&mut self, host: &mut H, pause: Duration) -> PhaseResult<H::Error> {
        let publishes_max = self.recorder.read().publishes.len() + LATE_PUBLISHES_MAX;
        let is_costly = |run: &mut Self, _: &mut H| run.recorder.read().publishes.len() >= publishes_max;
        self.wait_while_viable(host, pause, Faults::Off, is_costly).await
    }

    /// Returns when the last sleeping thread of the application wakes up, within the time that Ferret waits for a job.
    fn longest_sleep(&self) -> Duration {
        let sleeps = self.services.under_test().flat_map(Instance::sleeps).map(|sleep| sleep.remaining);
        sleeps.filter(|sleep| !self.quiet.limits.is_out_of_reach(nanos(*sleep))).max().unwrap_or_default()
    }

    /// Repeats failed checks after `pause`. Returns whether they ran, and their output changed.
    async fn recheck<H: Host>(&mut self, host: &mut H, pause: Duration) -> Result<bool, Halt<H::Error>> {
        let is_final = !self.checks.iter().any(CheckRun::has_failed)
            || self.checks.iter().any(|check| check.has_connected)
            || self.final_activity != Activity::Finished
            || self.services.under_test().all(Instance::is_over);
        if is_final {
            return Ok(false);
        }
        self.pause(host, pause).await?;
        let earlier = std::mem::take(&mut self.checks);
        self.run_all_checks(host).await?;
        Ok(self.checks.iter().zip(&earlier).any(|(now, earlier)| !now.has_same_result(earlier)))
    }

    /// Waits as a failed check would, and `extension` longer.
    pub(super) async fn wait_for_late_data<H: Host>(
        &mut self,
        host: &mut H,
        extension: Duration,
    ) -> PhaseResult<H::Error> {
        self.pause(host, self.long_pause() + extension).await?;
        if self.is_polling() {
            self.idle.is_extra_wait = true;
            self.pause(host, (POLLING_PAUSES - 1) * LONG_RECHECK).await?;
        }
        self.wait_until_quiet(host).await
    }

    /// Returns whether a step may be aimed at the recovery from an earlier one, such as a retry job.
    pub(super) fn awaits_recovery(&self, host: &mut impl Host) -> bool {
        // Many steps of a swarm miss, and its stored seeds depend on that.
        self.interceptor.is_armed()
            && self.scenario.swarm.is_none()
            && host.has_virtual_time()
            && host.scheduler().started_faults().next().is_some()
            && !self.links.log.borrow().calls.is_empty()
    }

    /// Keeps the steps armed for as long as a run waits for late work. Returns whether one of them has fired.
    pub(super) async fn wait_for_late_trigger<H: Host>(&mut self, host: &mut H) -> Result<bool, Halt<H::Error>> {
        if !self.awaits_recovery(host) || self.activity() != Activity::Finished {
            return Ok(false);
        }

        let unfired = self.interceptor.armed_steps();
        let has_fired = |run: &mut Self, _: &mut H| run.interceptor.armed_steps() < unfired;
        for _ in 0..POLLING_PAUSES {
            self.wait_while_viable(host, self.long_pause(), Faults::On, has_fired).await?;
            if has_fired(self, host) || !self.is_polling() {
                break;
            }
            self.idle.is_extra_wait = true;
        }
        self.idle.is_extra_wait = false;
        Ok(has_fired(self, host))
    }

    /// Returns whether a process has made a request by itself in the second half of a long pause that has just ended.
    fn is_polling(&self) -> bool {
        let log = self.links.log.borrow();
        let since = self.recorder.now().saturating_sub(nanos(LONG_RECHECK) / 2);
        let recent = &log.calls[log.calls.partition_point(|call| call.sent.at_ns < since)..];

        // The retries of a `[[load]]` are Ferret's own, and so are the requests that serve them.
        let loads = self.services.instances.iter().filter(|instance| instance.spec.is_simple_load());
        let loads = Vec::from_iter(loads.map(|load| &load.owner.name));
        let mut served_until = None;
        for call in recent {
            if loads.contains(&&call.client.process) {
                served_until = Some(call.reply.as_ref().map_or(call.sent, |(at, _)| *at));
            } else if served_until.is_none_or(|until| call.sent > until) {
                return true;
            }
        }
        log.is_truncated()
    }
}
