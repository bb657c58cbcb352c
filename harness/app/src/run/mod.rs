//! One run of an application: its state, and the loop that lets time pass. `phases` implements the phases, and `judge`
//! computes the verdict.

mod backlog;
mod checks;
mod cost;
mod data;
mod faults;
mod helper_processes;
mod idle;
mod judge;
mod late_work;
mod limits;
mod loads;
mod monitoring;
mod parking;
mod phases;
mod processes;
mod quiet;
mod secrets;
mod traffic;
mod unfinished;
mod unseen;

use std::{
    cell::Cell,
    collections::BTreeMap,
    env,
    ffi::OsString,
    rc::Rc,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

pub(crate) use ferret_engine::BUILTIN_CLIENTS;
use ferret_engine::{BuiltinClients, Faults, PhaseResult, WorkloadState};
use ferret_events::{Nanos, nanos};
use ferret_record::FindingName;
use ferret_scenario::{Scenario, findings::Severity};

pub use self::{
    cost::{ProcessCost, RunCost},
    data::{NotCompared, RunData, StoredData},
    idle::Idleness,
    judge::Observations,
};
use ferret_analysis::{
    findings::{Conclusion, Ending},
    ledger::{
        intervals::Disturbances,
        login::Login,
        recording::{Recorder, TOOLS, Time},
        topology::{Definitions, Exports, PolicyWatch},
    },
};
use ferret_scenario::environment::{Environment, Variables, passwords::Secrets};

use self::{
    checks::CheckRun,
    faults::ProcessFaults,
    idle::IdleState,
    limits::Limits,
    monitoring::Reported,
    quiet::{Activity, QuietDetector},
    secrets::attached_words,
};
use crate::{
    assertions::Assertions,
    host::Host,
    hosts::HostNames,
    processes::{Services, instance::FaultState, launcher::Launcher},
    proxy::{
        amqp::{
            Proxy,
            interceptor::{Interceptor, Owner},
        },
        drain::Drain,
        links::Links,
    },
    secrets::{secrets_of, with_all_records},
};

/// The drain waits at least this long for a missing message, even with a shorter `liveness`.
const GRACE_MIN: Duration = Duration::from_secs(2);

/// Clients from the command line. They decide when the load ends.
pub struct Attached<'a> {
    /// The program and its arguments. If empty, the user starts the clients.
    pub command: &'a [OsString],
    /// Further names for Ferret's variables: `NAME` for `AMQP_URL`, or `NAME=AMQP_HOST`.
    pub aliases: &'a [String],
    /// The time after which the command gets SIGTERM.
    pub lasts: Option<Duration>,
}

pub struct AppRun<'a> {
    /// The addresses for the clients of [`Attached`].
    pub variables: Variables,
    /// Returns whether the caller has something to do. [`Self::run_load`] then returns early.
    pub needs_attention: Box<dyn Fn() -> bool + 'a>,
    /// False if the run was interrupted.
    pub is_complete: bool,
    /// False once the checks have begun. A failure of a process then no longer counts as one of the start.
    may_give_up_start: bool,
    scenario: Scenario,
    attached: Option<Attached<'a>>,
    stop: &'a AtomicBool,
    recorder: Rc<Recorder>,
    interceptor: Rc<Interceptor>,
    links: Rc<Links>,
    services: Services,
    faults: ProcessFaults,
    quiet: QuietDetector,
    idle: IdleState,
    builtin: Option<Rc<WorkloadState>>,
    checks: Vec<CheckRun>,
    /// The state of the application when the checks last began.
    final_activity: Activity,
    began: Time,
    /// When the timeline began.
    load_began: Time,
    /// When the load was to end.
    load_ended: Time,
    /// Until this time, a fault can be the reason why a process keeps failing.
    calm_from: Time,
    /// When the application last became quiet, or Ferret last stopped waiting for it.
    waited_until: Time,
    conclusion: Option<Conclusion>,
    /// The load processes that a fault has kept from publishing at the end of the load, each with the time of that.
    interrupted_loads: BTreeMap<String, Time>,
    /// When each process has written files, as of the end of that wait.
    file_writes: BTreeMap<String, Vec<Time>>,
    /// See [`RunData::has_waited`].
    has_waited: bool,
    reported: Reported,
    /// The secrets of the launcher, and those that the host has found during the run.
    secrets: Secrets,
}

impl<'a> AppRun<'a> {
    /// Prepares a run on a cluster that is ready.
    ///
    /// # Errors
    /// The host's error, if it cannot open the ports.
    pub async fn prepare<H: Host>(
        host: &mut H,
        scenario: &Scenario,
        attached: Option<Attached<'a>>,
        stop: &'a AtomicBool,
    ) -> Result<Self, H::Error> {
        let application = &scenario.application;
        let run = host.shared_cluster_run();
        let recorder = Recorder::new(host.clock(), run.unwrap_or(1), run.is_none());
        let epoch = host.unix_time().saturating_sub(Duration::from_nanos(recorder.now()));
        recorder.write().epoch = epoch;
        let export = host.definitions().await.or_else(|| Some(scenario.definitions_file().ok()??.0));
        let before = export.map(|export| Rc::new(Definitions::read(export, &mut recorder.write())));
        host.watch_policies(PolicyWatch::new(&recorder));
        let interceptor = Interceptor::new(&recorder, Exports { before, after: None });
        interceptor.withhold(host.withheld_messages());
        interceptor.silence(host.silent_queue());
        let proxy =
            |name, is_one| Proxy { interceptor: Rc::clone(&interceptor), owner: Owner::new(name, name, is_one) };

        let mut shared = host.open_ports(proxy(TOOLS, true))?;
        shared.insert("FERRET_DATA".to_owned(), host.data_folder().display().to_string());
        // Python buffers output to a pipe, and a killed process would lose it.
        shared.insert("PYTHONUNBUFFERED".to_owned(), env::var("PYTHONUNBUFFERED").unwrap_or("1".to_owned()));
        let folder = scenario.working_directory();
        let assertions = Assertions::new(application, host.assertion_file()).into();
        let hosts = HostNames::new(scenario, host.resolver());

        let command = attached_words(attached.as_ref());
        let before_run = secrets_of(scenario, &command, Some(&shared["AMQP_URL"]));
        let is_live = !hosts.has_addresses();
        let secrets =
            if is_live { with_all_records(before_run.clone(), scenario, &command) } else { before_run.clone() };

        let launcher = Launcher {
            recorder: Rc::clone(&recorder),
            hosts: Rc::clone(&hosts),
            folder,
            environment: Environment::of_checked(application),
            variables: shared,
            exports_amqp_variables: application.exports_amqp_variables,
            placeholders: crate::processes::ready_made::placeholders(scenario, host),
            secrets: Rc::new(before_run),
            secrets_of_terminal: secrets.clone(),
            assertions,
            monitor: None,
        };
        let mut services = Services::new(host, application, launcher, &interceptor).await?;
        let links = Links::new(&interceptor);
        links.scripts.replace(host.scripts());
        if application.links != Some(false) {
            services.open_links(host, &links, scenario.asks_for_links())?;
        }

        let mut variables = Variables::new();
        let mut served = None;
        if let Some(Attached { command, aliases, .. }) = &attached {
            let proxy = proxy("command", false);
            variables = host.open_ports(proxy.clone())?;
            for (name, of) in aliases.iter().map(|alias| alias.split_once('=').unwrap_or((alias, "AMQP_URL"))) {
                variables.extend(variables.get(of).map(|value| (name.to_owned(), value.clone())));
            }
            match command.is_empty() {
                true => served = Some(proxy.owner),
                false => services.add_command(command, proxy.owner, variables.clone()),
            }
        }
        let mut builtin = None;
        if scenario.has_builtin_clients() && !application.processes.is_empty() {
            // The proxy records these clients like any other, so their own history is not used.
            let history = ferret_engine::empty_history(scenario);
            let clock = host.clock();
            let unused = ferret_events::recorder::Recorder::start(history, move || Nanos(clock()), |_| {});
            let state = builtin.insert(BuiltinClients::initial_state(scenario, &Rc::new(unused)));
            host.start_builtin_clients(proxy(BUILTIN_CLIENTS, true), state)?;
        }
        Ok(Self {
            variables,
            needs_attention: Box::new(|| false),
            is_complete: true,
            may_give_up_start: true,
            faults: ProcessFaults::new(&interceptor, &links, hosts, served),
            quiet: QuietDetector::new(Limits::new(scenario), scenario.expect.fates.clone()),
            checks: Vec::new(),
            final_activity: Activity::Finished,
            began: recorder.now(),
            load_began: 0,
            load_ended: Time::MAX,
            calm_from: 0,
            idle: IdleState::default(),
            waited_until: 0,
            conclusion: None,
            interrupted_loads: BTreeMap::new(),
            file_writes: BTreeMap::new(),
            has_waited: false,
            reported: Reported::default(),
            secrets,
            scenario: scenario.clone(),
            attached,
            stop,
            recorder,
            interceptor,
            links,
            services,
            builtin,
        })
    }

    /// Lets time pass until `done` holds or `limit` has passed. An interruption does not end the wait.
    ///
    /// A simulation skips idle time, so `done` may depend on the clock only at the times of `time_to_next_poll`.
    ///
    /// # Errors
    /// The host's error.
    pub async fn wait_until<H: Host>(
        &mut self,
        host: &mut H,
        limit: Duration,
        faults: Faults,
        mut done: impl FnMut(&mut Self, &mut H) -> bool,
    ) -> PhaseResult<H::Error> {
        let end = self.recorder.now().saturating_add(nanos(limit));
        loop {
            let had_fault = host.scheduler().has_active_fault();
            self.faults.poll(host.scheduler(), &mut self.services.instances);
            let now = self.recorder.now();
            if had_fault || host.scheduler().has_active_fault() || self.faults.is_holding() {
                self.quiet.disturb(now);
                self.calm_from = now + nanos(self.scenario.run.liveness);
            }
            self.services.add_replacements(host, &self.interceptor, &self.links).await?;
            let faults_now = match host.scheduler().has_active_fault() {
                true => FaultState::Active,
                false if now < self.calm_from => FaultState::Recent,
                false => FaultState::None,
            };
            self.services.poll(host, faults_now);
            if self.may_give_up_start && self.fails_on_exit() && host.scheduler().started_faults().next().is_none() {
                self.services.notice_failed_start();
            }
            self.report_progress(host.scheduler());
            // The event of a step may come after any pause.
            self.quiet.limits.trusts_pauses = host.trusts_pauses() && !self.interceptor.is_armed();
            if done(self, host) || self.recorder.now() >= end {
                return Ok(());
            }
            host.set_idle(self.idleness(host));
            let limit = self.time_to_next_poll(host, end);
            host.advance_up_to(faults, limit).await?;
        }
    }

    /// Returns how long a poll has the same result as the last one, unless something happens in the simulation.
    fn time_to_next_poll(&self, host: &mut impl Host, end: Time) -> Duration {
        if self.attached.is_some() {
            return Duration::ZERO;
        }
        let now = self.recorder.now();
        let load_end = Some(self.load_left(host)).filter(|left| !left.is_zero()).map(|left| now + nanos(left));
        let of_faults = self.faults.next_deadline(host.scheduler(), now);
        let deadlines = [load_end, of_faults, self.services.next_deadline(now), self.quiet.next_deadline(now)];
        Duration::from_nanos(deadlines.into_iter().flatten().fold(end, Time::min).saturating_sub(now))
    }

    /// Like [`Self::wait_until`], but also ends if the run is interrupted or cannot succeed.
    async fn wait_while_viable<H: Host>(
        &mut self,
        host: &mut H,
        limit: Duration,
        faults: Faults,
        mut done: impl FnMut(&mut Self, &mut H) -> bool,
    ) -> PhaseResult<H::Error> {
        self.wait_until(host, limit, faults, |run, host| !run.is_viable() || done(run, host)).await
    }

    fn is_viable(&mut self) -> bool {
        // An interruption is the normal end of the load of `--serve`.
        self.is_complete &= !self.stop.load(Ordering::Relaxed) || self.serves();
        let cannot_be_tested = self.services.start_failure.is_some() || self.recorder.read().amqp_1_client.is_some();
        self.is_complete && !cannot_be_tested
    }

    /// Returns whether `app-command` decides the verdict.
    fn fails_on_exit(&self) -> bool {
        self.scenario.expect.severities.get(&FindingName::Command).is_none_or(|severity| *severity == Severity::Fail)
    }

    fn serves(&self) -> bool {
        self.attached.as_ref().is_some_and(|attached| attached.command.is_empty())
    }

    /// Ends the faults of processes and connections.
    pub fn heal(&mut self, host: &mut impl Host) {
        self.faults.heal(host.scheduler(), &mut self.services.instances);
    }

    /// Returns an [`Ending`] at the current time.
    pub fn ending(&self, is_cut_short: bool) -> Ending {
        Ending { at: self.recorder.now(), is_cut_short, liveness: nanos(self.scenario.run.liveness) }
    }

    /// Reads the broker's definitions again, and empties the queues.
    ///
    /// # Errors
    /// The host's error.
    pub async fn empty_queues<H: Host>(&mut self, host: &mut H) -> PhaseResult<H::Error> {
        let after =
            host.definitions().await.map(|export| Rc::new(Definitions::read(export, &mut self.recorder.write())));
        let exports = Rc::new(Exports { before: self.interceptor.exports.borrow().before.clone(), after });
        self.interceptor.exports.replace(Rc::clone(&exports));
        let (of_cluster, faults) = host.snapshot();
        let (network, node, url) = host.admin_access();
        let disturbances = Disturbances::of(&faults, &of_cluster);
        let grace = self.scenario.run.liveness.max(GRACE_MIN);
        let drain = Drain {
            recorder: Rc::clone(&self.recorder),
            node,
            network: Rc::clone(&network),
            login: Login::of_url(&url),
        };
        let is_drained = Rc::new(Cell::new(false));
        let flag = Rc::clone(&is_drained);
        network.spawn(Box::pin(async move {
            drain.run(&exports, &disturbances, nanos(grace)).await;
            flag.set(true);
        }));
        self.wait_until(host, Duration::MAX, Faults::Off, |_, _| is_drained.get()).await
    }
}

impl Drop for AppRun<'_> {
    /// Kills the processes. The proxy's tasks may outlive the run, and would keep them alive.
    fn drop(&mut self) {
        self.services.instances.iter().for_each(|instance| drop(instance.owner.child.take()));
    }
}
