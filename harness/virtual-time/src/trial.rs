//! Makes one simulation of a scenario with processes, and evaluates it.

use std::{
    fs::Permissions,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    rc::Rc,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use ferret_analysis::outcome::Variant;
use ferret_app::{AppRun, Host, NotCompared, Observations, Origin, RunData, StackPoint, compares_data, mask_scenario};
use ferret_check::{CheckConfig, Invariant};
use ferret_engine::{
    Clients, Evaluation, FinishedRun, Halt, RawRun, RunOptions, evaluate,
    progress::{Phase, Progress},
    run_phases,
};
use ferret_events::{EventKind, Victim};
use ferret_record::{REPLICATION_INVARIANTS, Reason, RunResult, Verdict, WithoutVerdict};
use ferret_run::{RunSeeds, SimBackend, release_of};
use ferret_scenario::{Scenario, application::Role};
use ferret_supervisor::{Allowed, Reuse, Session, Setup, Summary, WrittenFiles};

use crate::{
    builtin::not_upgraded_warning,
    containers::Containers,
    cost::run_cost,
    data::Epilogue,
    error::Error,
    helper_processes,
    host::SimHost,
    isolation::{add_isolation, add_written_files, allowed_servers},
    rabbitmq_nodes::{
        BOOT_SEED, Cluster, Error as NodeError, Installation, Remains, add_boot_findings, add_findings,
        forgotten_replica_note,
    },
    run::Sharing,
    shortcuts::{Shortcuts, Skipping},
    stacks::stacks_at,
    start_seed::start_seed,
    support::{SupportError, check_support, rabbitmq_for},
};

const SKIPPED_TIME: &str = "Ferret skipped time between the wake-ups of the idle processes, so their timers fired late \
                            and less often. `shortcuts = false` under `[application]` prevents that";
/// A shifted reference has other minutes, seconds and milliseconds. It has the same date and hour, because a fault does
/// not change those either.
const CLOCK_SHIFT: Duration = Duration::from_millis(1_027_317);

#[derive(Clone)]
pub(crate) enum Purpose {
    Verdict,
    /// The run gives its data, even if it has no fault.
    Data(Variant),
    /// The run ends at this instant, with the stacks of its processes.
    Stacks(StackPoint),
}

impl Purpose {
    /// Returns the time that the processes see at the start of the simulation.
    fn epoch(&self) -> Duration {
        match self {
            Self::Data(variant) if variant.is_shifted => ferret_sim::entropy::EPOCH + CLOCK_SHIFT,
            _ => ferret_sim::entropy::EPOCH,
        }
    }

    /// Each run can be compared with the usual reference, and a late run is final. So those two read everything.
    fn reads_untouched(&self, scenario: &Scenario) -> bool {
        matches!(self, Self::Data(variant) if *variant == Variant::default() || !scenario.steps.is_empty())
    }
}

/// The settings that all runs for one verdict share.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub seed: u64,
    pub options: &'a RunOptions,
    pub sharing: &'a Sharing,
    pub shortcuts: Shortcuts,
    pub stop: &'a AtomicBool,
    pub progress: &'a Progress,
}

/// Makes one run of a scenario whose swarm has been drawn.
pub(crate) fn run_once(scenario: &Scenario, context: Context<'_>, purpose: Purpose) -> FinishedRun<Observations> {
    let Context { seed, options, sharing, shortcuts, stop, progress } = context;
    let simulate = || {
        release_of(scenario)?;
        check_support(scenario)?;
        let rabbitmq = scenario.uses_rabbitmq().then(|| rabbitmq_for(scenario)).transpose()?;
        let adapted = rabbitmq.as_ref().map(|installation| installation.adapt(scenario));
        let scenario = adapted.as_ref().unwrap_or(scenario);
        let containers = Containers::of(scenario).map_err(SupportError::from)?;
        let allowed = allowed_servers(&scenario.application)?;
        // The name must be drawn on this thread, whose randomness is real.
        // The application's files are kept as they are, with their secrets.
        let create_folder =
            || tempfile::Builder::new().prefix("ferret-").permissions(Permissions::from_mode(0o700)).tempdir();
        let kept_data = scenario.application.keeps_data.then(create_folder).transpose().map_err(Error::DataFolder)?;
        let seeds = RunSeeds { start: start_seed(seed), run: seed };
        let attempt = |reuse, is_application: bool| {
            let sharing = Sharing { reuse, ..sharing.clone() };
            let trial = Trial {
                scenario: containers.complete(scenario.clone()),
                containers: containers.clone(),
                rabbitmq: rabbitmq.clone(),
                allowed: allowed.clone(),
                seeds,
                options: *options,
                sharing,
                kept_data: kept_data.as_ref().map(|folder| folder.path().to_owned()),
                purpose: purpose.clone(),
                shortcuts,
            };
            let work = move |stop: &_, progress: &_| {
                if is_application {
                    execute(&trial, stop, progress).map(Some)
                } else {
                    helper_processes::execute(&trial, stop, progress)
                }
            };
            ferret_run::on_simulation_thread(seeds.start, stop, progress, work).map_err(Error::Simulation)?
        };
        let reuse = if kept_data.is_some() { Reuse::Nothing } else { sharing.reuse };
        let complete = |is_application| match attempt(reuse, is_application) {
            Err(Error::Diverged) => attempt(Reuse::Nothing, is_application),
            result => result,
        };
        let is_application =
            !scenario.has_only_helpers() || !matches!(purpose, Purpose::Verdict) || kept_data.is_some();
        let judged = match complete(is_application && scenario.application.balancer.is_none())? {
            Some(judged) => judged,
            None => complete(true)?.expect("an application is always judged"),
        };
        sharing.effort.add_run(judged.record.virtual_seconds);
        drop(kept_data.map(tempfile::TempDir::keep));
        Ok(judged)
    };
    simulate().unwrap_or_else(|error| {
        let clients = Clients::Application { standstills: Vec::new(), stalls: Vec::new() };
        let output = evaluate(Evaluation { scenario, seed, options, raw: RawRun::default(), clients });
        let mut judged = output.with_observations(Observations::default());
        judged.record.scenario.text = mask_scenario(&judged.record.scenario.text, &scenario.application);
        judged.record.replay = ferret_app::mask_command(&judged.record.replay);
        abandon(&mut judged.record, error);
        judged
    })
}

/// The inputs that determine a run. The simulation's thread owns them, because it may be abandoned.
pub(crate) struct Trial {
    pub scenario: Scenario,
    pub containers: Containers,
    /// `None` if the nodes run Warren.
    pub rabbitmq: Option<Installation>,
    allowed: Allowed,
    pub seeds: RunSeeds,
    pub options: RunOptions,
    pub sharing: Sharing,
    /// The folder that gets a copy of `FERRET_DATA` at the end.
    kept_data: Option<PathBuf>,
    purpose: Purpose,
    shortcuts: Shortcuts,
}

impl Trial {
    pub fn new_host<'a>(
        &'a self,
        backend: SimBackend<'a>,
        variant: &'a Variant,
        cluster: Option<Rc<Cluster>>,
        stop: &Arc<AtomicBool>,
    ) -> Result<SimHost<'a>, Error> {
        let Self { scenario, seeds, sharing, purpose, .. } = self;
        let setup = Setup {
            start_seed: seeds.start,
            run_seed: seeds.run,
            epoch: purpose.epoch(),
            stop: Arc::clone(stop),
            has_layer: true,
            containers: Arc::clone(&self.containers.all),
            pinned_folders: Vec::new(),
        };
        let mut supervisor = Session::new(setup.clone(), &sharing.snapshots, &application_key(scenario), sharing.reuse);
        if !matches!(purpose, Purpose::Verdict) || self.shortcuts.skipping == Skipping::EagerUntilLastStep {
            supervisor.expect_no_branches();
        }

        let mut host = SimHost::new(backend, scenario, variant, cluster, supervisor, setup)?;
        // The host has started the supervisor, which only then knows whether the files are private.
        sharing.announcer.announce(&host.programs.call(|supervisor| supervisor.isolation()));
        host.shortcuts = self.shortcuts;
        host.containers.clone_from(&self.containers);
        host.programs.call(|supervisor| supervisor.allow_servers(self.allowed.clone()));
        Ok(host)
    }
}

/// The results that are taken from the programs before they are killed.
struct Leftovers {
    summary: Summary,
    written: WrittenFiles,
    data: Option<Result<RunData, NotCompared>>,
}

fn execute(trial: &Trial, stop: &Arc<AtomicBool>, progress: &Progress) -> Result<FinishedRun<Observations>, Error> {
    let Trial { ref scenario, ref rabbitmq, seeds, ref options, ref sharing, ref purpose, .. } = *trial;
    let seed = seeds.run;
    let variant = if let Purpose::Data(variant) = purpose { variant } else { &Variant::default() };
    let stack_point = if let Purpose::Stacks(point) = purpose { Some(point) } else { None };

    // The first search of a large folder for secrets takes long, and virtual time stands still meanwhile.
    ferret_sim::without_watchdog(|| drop(ferret_app::secrets_of(scenario, &[], None)));

    let cluster = rabbitmq
        .clone()
        .map(|installation| Cluster::new(scenario, installation, seed, &sharing.clusters, sharing.reuse, stop));
    let backend = match &cluster {
        Some(cluster) => boot_rabbitmq(trial, scenario, cluster, stop, progress)?,
        None => SimBackend::build_with_broker(scenario, seeds, options, progress, None),
    };
    let mut host = trial.new_host(backend, variant, cluster.clone(), stop)?;
    host.programs.stack_points.borrow_mut().wanted = stack_point.cloned();
    let (mut outcome, log) = ferret_run::drive(options, async {
        if let Err(Halt::Failed(error)) = host.start_cluster().await {
            return Err(error);
        }
        let mut run = AppRun::prepare(&mut host, scenario, None, stop).await?;
        run.report_to(progress);
        let result = run_phases(&mut host, &mut run, progress).await;
        Ok((run, result))
    });
    let is_complete = matches!(outcome, Ok((_, Ok(true))));
    let run = outcome.as_mut().ok().map(|(run, _)| run);
    let Leftovers { summary, written, data } = end_programs(trial, &mut host, run, is_complete);
    let Remains { logs, leaders, replicas, rules, effects, not_upgraded, summaries, .. } =
        cluster.as_ref().map(|cluster| cluster.finish()).unwrap_or_default();
    let programs = combined([summary].into_iter().chain(summaries));
    if programs.must_repeat {
        return Err(Error::Diverged);
    }
    let (mut run, result) = outcome?;
    run.is_complete &= !matches!(result, Ok(false));
    progress.enter(Phase::Judging);
    let fsyncs = host.programs.fsyncs();
    let points = host.programs.stack_points.take();
    host.notes.extend(host.programs.kept_files.take());
    host.notes.extend(host.programs.tls.notes());
    host.notes.extend(forgotten_replica_note(&logs));
    let cost = run_cost(scenario, &programs, host.suspensions() > 0);
    host.notes.extend(cost.has_skipped_time.then(|| SKIPPED_TIME.to_owned()));
    let notes = std::mem::take(&mut host.notes);
    let trace_at_rest = host.trace_at_rest;
    let has_waited_for_boots = is_complete || matches!(result, Err(Error::RabbitMq(NodeError::NodeFailed { .. })));
    let booting = if has_waited_for_boots { host.backend.booting_nodes() } else { Vec::new() };
    let mut raw = RawRun { stopped: !matches!(result, Ok(true)), ..host.backend.into_raw_run().with_log(log) };
    if let Err(Error::Simulation(error)) = &result {
        raw.stopped = false;
        raw.failure = Some(error.clone());
    }
    let zero = raw.load_began.0;
    run.set_assertion_output(crate::assertions::output(programs.assertions, zero));
    let mut judged = ferret_sim::without_watchdog(|| {
        if let Some(installation) = rabbitmq {
            add_boot_findings(&mut raw, &logs, &booting, scenario);
            add_findings(&mut raw, logs, &replicas, scenario, installation.initial().release());
            raw.running_queues = rules.running_queues();
            crate::rabbitmq_nodes::add_state_findings(&mut raw, scenario, &rules.deleted);
            raw.operator = effects;
            raw.sampled_leaders = leaders.since(raw.load_began);
        } else {
            let white_box: Vec<_> = REPLICATION_INVARIANTS.into_iter().filter_map(Invariant::from_name).collect();
            let config = CheckConfig { liveness_bound: scenario.run.liveness };
            raw.found = ferret_check::check(&raw.history, &config, &white_box);
        }
        // These events number queues and clients as the scenario does, and the application's history does not.
        raw.history.events.retain(|event| {
            !matches!(
                event.kind,
                EventKind::VoterChanged { .. } | EventKind::FaultHits { victim: Victim::Client(_), .. }
            )
        });
        run.evaluate(raw, seed, options, None)
    });
    judged.cpu = ferret_run::thread_cpu().map(|own| own + programs.cpu_time);

    let FinishedRun { record, observations, .. } = &mut judged;
    record.invariants.extend(rabbitmq.as_ref().and_then(|it| not_upgraded_warning(&not_upgraded, it)));
    observations.application.notes.extend(notes.iter().map(|note| observations.secrets.mask_values(note)));
    observations.file_writers = programs.file_writers;
    observations.used_files.read = programs.file_usage.read;
    observations.used_files.changed = programs.file_usage.changed;
    observations.cost = cost;
    observations.data = data;
    observations.trace_at_rest = trace_at_rest;
    observations.caveats = programs.caveats;
    observations.has_reused = programs.has_reused;
    observations.fsyncs = fsyncs.into_iter().map(|(at, name)| (at.saturating_sub(zero), name)).collect();
    let rebase = |point: StackPoint| StackPoint { at_ns: point.at_ns.saturating_sub(zero), ..point };
    observations.stack_points = points.noted.into_values().map(rebase).collect();
    observations.stack_points.sort_by_key(|point| point.at_ns);
    if let Some((point, dumps)) = stack_point.zip(points.dumps) {
        observations.application.stacks = stacks_at(point, scenario, dumps, &observations.secrets);
    }
    // The evaluation has already reported a failure of the simulation.
    match result {
        Ok(_) | Err(Error::Simulation(_)) => {}
        // The faults may have caused this, so the results so far stay valid.
        Err(error @ Error::RabbitMq(NodeError::NodeFailed { .. })) => {
            record.add_problem(Reason::Abandoned { error: error.to_string() });
        }
        Err(error) => abandon(record, error),
    }
    observations.application.notes.extend(report_late_wakeups(record, programs.late_wakeups));

    // A refusal must name its server, also if that name is the value of a variable.
    let secrets = observations.secrets.except(|_, origin| origin == Origin::Phrase);
    let mask = |text: &str| secrets.mask_values(text);
    add_written_files(observations, written, scenario, &mask);
    add_isolation(&mut judged, &programs.isolation, scenario, &mask);
    Ok(judged)
}

fn end_programs(
    trial: &Trial,
    host: &mut SimHost<'_>,
    mut run: Option<&mut AppRun<'_>>,
    is_complete: bool,
) -> Leftovers {
    let programs = Rc::clone(&host.programs);
    let written =
        if trial.sharing.leaves_results { programs.call(Session::written_files) } else { WrittenFiles::default() };
    let summary = programs.call(Session::summary);
    if let Some(run) = &mut run {
        ferret_sim::without_watchdog(|| trial.containers.add_secrets(run, &summary.file_usage));
    }
    let mut epilogue = Epilogue::new(&programs);

    let needs_data = match trial.purpose {
        // A run without steps warns of a server whose data the runs with faults could not compare.
        Purpose::Verdict if trial.scenario.steps.is_empty() => {
            trial.scenario.application.processes.iter().any(|process| process.role == Role::Helper)
        }
        Purpose::Verdict => host.scheduler().started_faults().next().is_some(),
        Purpose::Data(_) => true,
        Purpose::Stacks(_) => false,
    };
    let data = (needs_data && compares_data(&trial.scenario)).then(|| {
        let run = run.as_deref().filter(|run| is_complete && run.has_finished()).ok_or(NotCompared::NotQuiet)?;
        if !summary.isolation.contacts.is_empty() || summary.isolation.shared_change.is_some() {
            return Err(NotCompared::NotIsolated);
        }

        let began = trial.purpose.epoch() + Duration::from_nanos(host.zero.0);
        let since = began + Duration::from_nanos(run.load_began_ns());
        let reads_untouched = trial.purpose.reads_untouched(&trial.scenario);
        let dumps = run.dumps().iter().map(|dump| trial.containers.program(dump)).collect();
        let stored = epilogue.read(&trial.scenario, host.data_folder(), since, reads_untouched, dumps);
        let mut stored = stored.map_err(|error| NotCompared::Unreadable(run.masker()(&error.to_string())))?;
        stored.parts.extend(host.loads.answers());
        Ok(ferret_sim::without_watchdog(|| run.data(stored, host.loads.failures(), began.as_secs_f64())))
    });

    if let Some(folder) = &trial.kept_data {
        epilogue.stop_servers();
        host.notes.push(keep_data(host, folder));
    }
    Leftovers { summary: programs.call(|supervisor| supervisor.finish_with(summary)), written, data }
}

/// Copies the run's files into `folder`, and returns a note.
fn keep_data(host: &SimHost<'_>, folder: &Path) -> String {
    match host.programs.call(|supervisor| supervisor.copy_data_to(folder)) {
        Ok(()) => format!("FERRET_DATA is kept in {}", folder.display()),
        Err(error) => format!("FERRET_DATA could not be kept in {}: {error}", folder.display()),
    }
}

/// Returns a simulation whose RabbitMQ nodes have booted, with the start seed of `trial`.
pub(crate) fn boot_rabbitmq<'a>(
    trial: &Trial,
    scenario: &Scenario,
    cluster: &Rc<Cluster>,
    stop: &AtomicBool,
    progress: &'a Progress,
) -> Result<SimBackend<'a>, Error> {
    let Trial { seeds, options, .. } = trial;
    let boot_seeds = RunSeeds { start: BOOT_SEED, ..*seeds };
    let mut backend = SimBackend::build_with_broker(scenario, boot_seeds, options, progress, Some(cluster.clone()));
    progress.enter(Phase::Starting);
    // An interruption also ends the next wait.
    if let (Err(Halt::Failed(error)), _) = ferret_run::drive(options, cluster.boot(&mut backend, scenario, stop)) {
        return Err(if combined(cluster.finish().summaries).must_repeat { Error::Diverged } else { error.into() });
    }
    backend.reseed(seeds.start);
    Ok(backend)
}

/// Joins the summaries of the sessions of one run. Only the first can have assertions and caveats for the user.
pub(crate) fn combined(summaries: impl IntoIterator<Item = Summary>) -> Summary {
    let join = |mut all: Summary, next: Summary| {
        all.cpu_time += next.cpu_time;
        all.isolation.contacts.extend(next.isolation.contacts);
        all.has_reused |= next.has_reused;
        all.late_wakeups.extend(next.late_wakeups);
        all.must_repeat |= next.must_repeat;
        all
    };
    summaries.into_iter().reduce(join).unwrap_or_default()
}

/// Names the processes of a scenario, whatever its timeline.
pub(crate) fn application_key(scenario: &Scenario) -> String {
    let application = &scenario.application;
    let commands: Vec<_> = application.processes.iter().map(|process| &process.command).collect();
    format!("{:?} {:?} {commands:?}", scenario.working_directory(), application.setup)
}

/// A late wake-up may be what made a program fail, so such a failure is Ferret's. A pass stays valid, and the result
/// then has its notes.
pub(crate) fn report_late_wakeups(record: &mut RunResult, late_wakeups: Vec<String>) -> Vec<String> {
    let reasons: Vec<String> = late_wakeups
        .into_iter()
        .map(|wakeup| {
            format!("{wakeup}. This is a bug in Ferret. A scenario without images also runs with `ferret live`")
        })
        .collect();
    if record.verdict() == Verdict::Pass || reasons.is_empty() {
        return reasons;
    }
    let excuse = WithoutVerdict::LateWakeup.because(&reasons[0]);
    record.set_aside(&excuse, reasons.into_iter().map(|error| Reason::Internal { error }).collect());
    Vec::new()
}

/// Replaces the verdict of a run that ended for a reason other than its faults.
pub(crate) fn abandon(record: &mut RunResult, error: Error) {
    let reason = match error {
        Error::Simulation(_) => Reason::Internal { error: error.to_string() },
        Error::RabbitMq(NodeError::FeatureFlag { .. } | NodeError::NeededFeatureFlag { .. }) => {
            Reason::SetupRefused { error: error.to_string() }
        }
        _ => Reason::Abandoned { error: error.to_string() },
    };
    record.set_aside(&WithoutVerdict::Abandoned.because(error.to_string()), vec![reason]);
}
