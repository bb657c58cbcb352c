//! The phases of a run with the user's application.
//!
//! An interruption skips the rest of the load and the checks. The cluster is still healed and drained, so that the
//! ledger is complete.

use std::{sync::atomic::Ordering, time::Duration};

use ferret_analysis::{findings::Conclusion, ledger::recording::TOOLS};
use ferret_engine::{Faults, Halt, PhaseResult, Workload, clients::Phase};
use ferret_events::{Nanos, nanos};
use ferret_scenario::{
    application::{Check, Role},
    environment::Variables,
};

use super::{
    AppRun,
    checks::{CheckError, CheckRun},
    quiet::Activity,
};
use crate::{
    host::Host,
    processes::{
        StartError,
        instance::{Instance, State},
        launcher::spawn,
    },
    proxy::machine::Signal,
};

/// After the checks, a process is killed this long after SIGTERM.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

impl<H: Host> Workload<H> for AppRun<'_> {
    async fn start(&mut self, host: &mut H) -> PhaseResult<H::Error> {
        // A trigger that has fired holds a process until the timeline has begun.
        let must_begin = |run: &mut Self| run.faults.is_holding() || (run.needs_attention)() || run.has_command_ended();
        let is_ready = |run: &mut Self, _: &mut H| must_begin(run) || run.services.are_ready();
        self.wait_while_viable(host, Duration::MAX, Faults::Off, is_ready).await?;
        let is_active = |run: &mut Self, _: &mut H| must_begin(run) || run.has_started_work() || run.have_all_ended();
        self.wait_while_viable(host, H::START_TIMEOUT, Faults::Off, is_active).await?;
        self.load_began = self.recorder.now();
        self.builtin.iter().for_each(|state| state.load_began.set(Some(Nanos(self.recorder.now()))));
        Ok(())
    }

    async fn load(&mut self, host: &mut H) -> PhaseResult<H::Error> {
        self.run_load(host).await?;
        self.end_load(host).await
    }

    async fn settle(&mut self, host: &mut H) -> PhaseResult<H::Error> {
        let began = self.recorder.now();
        host.wait_for_nodes().await?;
        if Duration::from_nanos(self.recorder.now() - began) > self.scenario.application.quiet / 4 {
            self.quiet.disturb(self.recorder.now());
        }
        self.finish_loads(host).await?;
        self.run_checks(host).await?;
        host.note_rest();
        if host.has_virtual_time() {
            self.note_effects();
        }
        if let Some(extension) = host.late_wait() {
            self.wait_for_late_data(host, extension).await?;
        }
        if self.is_viable() {
            self.services.fail_unfinished_loads();
        }
        if !self.scenario.application.processes.is_empty() {
            // The stacks of the other processes would cost a replay, and would not explain an exit.
            if self.services.start_failure.as_ref().is_none_or(StartError::is_timeout) {
                host.note_end();
            }
            self.conclusion = Some(self.conclude());
        }
        self.builtin.iter().for_each(|state| state.phase.set(Phase::Done));
        self.services.cancel_start();
        for instance in self.services.instances.iter().filter(|instance| instance.state == State::Running) {
            if !self.recorder.read().clients.contains(&instance.owner.name) {
                host.note_server(&instance.owner.name);
            }
        }

        self.idle.needs_exact_time = true;
        for helpers in [false, true] {
            self.retire(|role| (role == Role::Helper) == helpers);
            if host.skips_shutdown() && self.final_activity == Activity::Finished {
                self.services.under_test().for_each(|instance| _ = instance.owner.signal(Signal::Kill));
            }
            let have_exited = |run: &mut Self, _: &mut H| {
                !run.services.instances.iter().any(|it| matches!(it.state, State::Stopping(_)))
            };
            self.wait_until(host, SHUTDOWN_TIMEOUT, Faults::Off, have_exited).await?;
        }
        self.services.instances.iter().for_each(|instance| _ = instance.owner.signal(Signal::Kill));
        let are_gone =
            |run: &mut Self, _: &mut H| run.serves() || run.recorder.read().consumers.iter().all(|it| it.end.is_some());
        self.wait_until(host, SHUTDOWN_TIMEOUT, Faults::Off, are_gone).await
    }

    async fn drain(&mut self, host: &mut H) -> PhaseResult<H::Error> {
        self.empty_queues(host).await?;
        host.wait_for_replicas(self.stop).await
    }
}

impl AppRun<'_> {
    /// Runs the timeline until the load is over, or until [`Self::needs_attention`].
    ///
    /// # Errors
    /// The host's error.
    pub async fn run_load<H: Host>(&mut self, host: &mut H) -> PhaseResult<H::Error> {
        self.quiet.limits.has_virtual_time = host.has_virtual_time();
        let is_command = self.scenario.command_line().is_some();
        let is_over = |run: &mut Self, host: &mut H| match run.attached {
            _ if (run.needs_attention)() => true,
            Some(_) => run.has_command_ended(),
            // As in a live run, a fault that comes after the command's exit must not count.
            None if is_command && run.services.under_test().all(|it| it.state == State::Finished) => true,
            None if run.load_left(host).is_zero() => true,
            None if run.awaits_recovery(host) => false,
            None => !host.scheduler().has_timed_work() && run.has_finished_early(),
        };
        self.wait_while_viable(host, Duration::MAX, Faults::On, is_over).await
    }

    /// Stops the sources of load, and ends the faults of processes.
    ///
    /// # Errors
    /// The host's error.
    pub async fn end_load<H: Host>(&mut self, host: &mut H) -> PhaseResult<H::Error> {
        let now = self.recorder.now();
        let has_exited = self.services.command().is_some_and(|it| it.is_over());
        self.conclusion = Some(Conclusion::at(self.ending(!has_exited)));
        self.load_ended = now;
        self.quiet.limits.load_ended = now;
        self.builtin.iter().for_each(|state| state.phase.set(Phase::Settle));
        self.retire_loads(host.scheduler().started_faults().next().is_some());
        if let Some(command) = self.services.command() {
            command.retire(now);
            let has_exited = |run: &mut Self, _: &mut H| run.services.command().is_none_or(|it| it.is_over());
            self.wait_until(host, Duration::MAX, Faults::On, has_exited).await?;
        } else if self.interceptor.is_armed() || self.faults.is_holding() || self.faults.outlasts_load(host.scheduler())
        {
            self.wait_for_triggers(host).await?;
        }
        self.heal(host);
        Ok(())
    }

    /// An event comes earlier or later from run to run, so its step is not limited by `duration`.
    async fn wait_for_triggers<H: Host>(&mut self, host: &mut H) -> PhaseResult<H::Error> {
        let may_fire = |run: &mut Self, host: &mut H| {
            let awaits_event = run.interceptor.is_armed() && !host.scheduler().has_active_fault();
            awaits_event && run.activity() == Activity::Working
        };
        let is_over = |run: &mut Self, host: &mut H| {
            // The application's time to finish counts from the end of the last fault.
            let scheduler = host.scheduler();
            let longest = scheduler.active_faults().filter_map(|fault| scheduler.time_to_outlast(fault)).max();
            let load_ended = &mut run.quiet.limits.load_ended;
            *load_ended = longest.map_or(0, |left| run.recorder.now() + nanos(left)).max(*load_ended);
            !host.scheduler().has_timed_work() && !may_fire(run, host)
        };
        loop {
            self.quiet.limits.has_virtual_time = host.has_virtual_time();
            let grace = Duration::from_nanos(self.quiet.limits.grace());
            let unfired = self.interceptor.armed_steps();
            self.wait_while_viable(host, grace, Faults::On, is_over).await?;
            // A step that has just fired gets its time too.
            let has_fired = self.interceptor.armed_steps() < unfired && host.scheduler().has_timed_work();
            if !self.is_viable() {
                return Ok(());
            }
            let needs_more_time = has_fired || self.faults.outlasts_load(host.scheduler()) || may_fire(self, host);
            if !needs_more_time && !self.wait_for_late_trigger(host).await? {
                return Ok(());
            }
        }
    }

    pub(super) fn load_left(&self, host: &mut impl Host) -> Duration {
        let elapsed = host.scheduler().elapsed().unwrap_or_default();
        (self.scenario.run.duration + host.timeline_delay()).saturating_sub(elapsed)
    }

    fn has_command_ended(&mut self) -> bool {
        let Some(attached) = &self.attached else { return false };
        let elapsed = || Duration::from_nanos(self.recorder.now() - self.began);
        let must_stop = attached.lasts.is_some_and(|lasts| elapsed() >= lasts) || self.stop.load(Ordering::Relaxed);
        must_stop || self.services.command().is_some_and(|command| command.is_over())
    }

    /// Returns whether the application uses the broker, and no process is still loading its code.
    fn has_started_work(&self) -> bool {
        let recording = self.recorder.read();
        let is_loading =
            |it: &Instance| it.owner.is_one_process && !recording.clients.contains(&it.owner.name) && it.is_busy();
        recording.is_active() && !self.services.under_test().any(is_loading)
    }

    fn have_all_ended(&self) -> bool {
        let has_other_clients = self.attached.is_some() || self.builtin.is_some();
        !has_other_clients && self.services.under_test().all(Instance::is_over)
    }

    /// Returns whether a process has finished, and all that are left are consumers with nothing to do.
    fn has_finished_early(&mut self) -> bool {
        let only_consumes = |instance: &Instance| {
            let recording = self.recorder.read();
            instance.is_over()
                || recording.consumers.iter().any(|it| recording.client_name(it.channel) == instance.owner.name)
        };
        if self.have_all_ended() {
            return true;
        }
        let has_one_finished = self.services.under_test().any(|instance| instance.state == State::Finished);
        let has_only_consumers =
            self.builtin.is_none() && has_one_finished && self.services.under_test().all(only_consumes);
        has_only_consumers && self.activity() == Activity::Finished
    }

    pub(super) fn activity(&mut self) -> Activity {
        match self.builtin.is_none() && self.services.under_test().all(Instance::is_over) {
            true => Activity::Finished,
            false => self.quiet.activity(&self.interceptor, &self.links.log.borrow(), &self.services),
        }
    }

    pub(super) fn retire(&mut self, is_chosen: impl Fn(Role) -> bool) {
        let chosen = self.services.instances.iter_mut().filter(|instance| is_chosen(instance.spec.role));
        chosen.for_each(|instance| instance.retire(self.recorder.now()));
    }

    pub(super) async fn wait_until_quiet<H: Host>(&mut self, host: &mut H) -> PhaseResult<H::Error> {
        let is_quiet = |run: &mut Self, _: &mut H| run.activity() != Activity::Working;
        loop {
            self.quiet.limits.has_virtual_time = host.has_virtual_time();
            self.wait_while_viable(host, self.scenario.run.liveness, Faults::Off, is_quiet).await?;
            self.final_activity = self.activity();
            if self.wait_for_poll(host).await? {
                continue;
            }
            if self.final_activity != Activity::Working && self.catch_up(host).await? {
                self.final_activity = self.activity();
            }
            self.waited_until = self.recorder.now();
            if !self.is_viable() || self.final_activity != Activity::Working {
                return Ok(());
            }
        }
    }

    pub(super) async fn run_all_checks<H: Host>(&mut self, host: &mut H) -> PhaseResult<H::Error> {
        self.wait_until_quiet(host).await?;

        self.may_give_up_start = false;
        self.idle.needs_exact_time = true;
        for check in self.scenario.application.checks.clone() {
            let run = self.run_check(host, check).await?;
            self.checks.push(run);
        }
        self.idle.needs_exact_time = false;
        Ok(())
    }

    async fn run_check<H: Host>(&mut self, host: &mut H, check: Check) -> Result<CheckRun, Halt<H::Error>> {
        let output = self.services.launcher.new_output();
        let connections = self.recorder.read().clients.len();
        let launch = self.services.launcher.prepare(&check.name, &check.command, &Variables::new(), &output);
        let child = match self.is_viable() {
            true => spawn(host, launch).map_err(CheckError::Spawn),
            false if self.services.start_failure.is_some() => Err(CheckError::NoApplication),
            false => Err(CheckError::Skipped),
        };
        let status = match child {
            Ok(child) => {
                self.wait_while_viable(host, check.timeout, Faults::Off, |_, _| child.status().is_some()).await?;
                child.status().ok_or_else(|| match self.is_viable() {
                    true => CheckError::Timeout(check.timeout),
                    false => CheckError::Interrupted,
                })
            }
            Err(why) => Err(why),
        };
        let status = status.and_then(|status| CheckError::unless_query_failed(&check, status));
        let has_connected = self.recorder.read().clients[connections..].iter().any(|name| name == TOOLS);
        let ended_consumer = self.ended_consumer();
        Ok(CheckRun { check, status, output, has_connected, activity: self.final_activity.clone(), ended_consumer })
    }

    /// Describes the end of a consumer's process that was not restarted.
    fn ended_consumer(&self) -> Option<String> {
        let recording = self.recorder.read();
        let has_consumed =
            |it: &&Instance| recording.consumers.iter().any(|one| recording.client_name(one.channel) == it.owner.name);
        let mut ended = self.services.under_test().filter(|it| it.is_over() && !it.is_replaced()).filter(has_consumed);
        ended.find_map(|it| Some(format!("{} {}", it.owner.name, it.lives.last()?.end.as_ref()?)))
    }
}
