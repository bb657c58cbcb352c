//! Runs and evaluates one seed of a scenario with processes.

use std::{
    cell::Cell,
    path::{Path, PathBuf},
    rc::Rc,
    sync::{Arc, atomic::AtomicBool},
    time::Instant,
};

use ferret_app::{
    AppRun,
    internal::{Judged, Observations, StackPoint, compare_runs, mask_scenario, needs_reference},
};
use ferret_check::{CheckConfig, Invariant};
use ferret_engine::{
    Clients, Evaluation, Halt, RawRun, RunOptions, RunOutput, evaluate,
    progress::{Phase, Progress},
    run_phases,
};
use ferret_events::{EventKind, Victim};
use ferret_model::Scenario;
use ferret_rabbitmq_nodes::{
    BOOT_SEED, Cluster, Clusters, Error as NodeError, Installation, Remains, add_logs, add_replicas,
    forgotten_replica_note,
};
use ferret_record::{InvariantResult, REPLICATION_INVARIANTS, Reason, RunRecord, Verdict};
use ferret_run::internal::{RunSeeds, SimBackend, release_of};
use ferret_stacks::stacks_at;
use ferret_supervisor::internal::{Allowed, Reuse, Session, Setup, Snapshots, Summary};

use crate::{
    confirmation::Confirmations,
    error::Error,
    host::SimHost,
    isolation::{Announcer, add_isolation, add_written_files, allowed_servers},
    reference::{Reference, References},
    start_seed::{first_of_block, start_seed},
    support::{check_support, rabbitmq_for},
};

/// What a run may take over from other runs.
#[derive(Clone, Default)]
pub struct Sharing {
    pub snapshots: Arc<Snapshots>,
    pub references: Arc<References>,
    pub clusters: Arc<Clusters>,
    pub confirmations: Arc<Confirmations>,
    pub announcer: Arc<Announcer>,
    pub reuse: Reuse,
    /// Whether this is the only run of its command. Its observations then have its result files.
    pub leaves_results: bool,
}

impl Sharing {
    /// Returns the value for a run that stands alone.
    pub fn nothing() -> Self {
        Self { reuse: Reuse::Nothing, ..Self::default() }
    }
}

/// Runs a scenario with processes on a dedicated thread, until it finishes or `stop` is set.
///
/// All events stay in memory. `sharing` changes only the cost of the run.
pub fn run(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    sharing: &Sharing,
    stop: &AtomicBool,
    progress: &Progress,
) -> Judged {
    #[expect(clippy::disallowed_methods, reason = "wall time is only reported")]
    let began = Instant::now();
    let reference_seed = first_of_block(seed);
    let reference_cpu = Cell::new(None);
    let run_reference = |scenario: &Scenario| {
        let reference =
            run_once(scenario, reference_seed, &RunOptions::default(), sharing, None, stop, &Progress::default());
        reference_cpu.set(reference.output.cpu);
        let is_complete = !matches!(reference.output.record.verdict(), Verdict::Incomplete | Verdict::Internal);
        (is_complete && !reference.output.record.invariants.is_empty()).then(|| Reference::of(reference.observations))
    };
    let reference_of = |scenario: &Scenario| sharing.references.get(scenario, reference_seed, run_reference);

    let scenario = options.applied_to(scenario);
    let surveyed = scenario.needs_survey(seed).then(|| reference_of(&scenario)).flatten();
    let scenario = scenario.drawn_with_survey(seed, surveyed.as_ref().map(|reference| &reference.survey));
    let run_and_compare = |sharing: &Sharing| {
        let mut judged = run_once(&scenario, seed, options, sharing, None, stop, progress);
        let Judged { output, observations } = &mut judged;
        // A further run would write to a server outside.
        let is_self_contained = observations.application.replayable != Some(false);
        let is_wanted = is_self_contained && needs_reference(&output.record, observations, &scenario);
        let reference = is_wanted.then(|| surveyed.clone().or_else(|| reference_of(&scenario))).flatten();
        compare_runs(&mut output.record, observations, &scenario, reference.as_ref().map(|reference| &reference.flow));
        judged
    };
    let mut judged = run_and_compare(sharing);
    confirm_failure(&mut judged, &scenario, sharing, run_and_compare);

    let Judged { output, observations } = &mut judged;
    observations.drawn = scenario.swarm.is_some().then_some(scenario);
    output.cpu = output.cpu.map(|own| own + reference_cpu.get().unwrap_or_default());
    output.record.wall_seconds = began.elapsed().as_secs_f64();
    progress.enter(Phase::Done);
    judged
}

/// Repeats the first failure of each cause from a cold start. If that passes, the run is undecided.
fn confirm_failure(judged: &mut Judged, scenario: &Scenario, sharing: &Sharing, run: impl Fn(&Sharing) -> Judged) {
    let Judged { output, observations } = judged;
    let application = application_key(scenario);
    if !observations.has_reused {
        return sharing.confirmations.add(&application, &output.record);
    }
    if observations.application.replayable == Some(false) || !sharing.confirmations.lack(&application, &output.record) {
        return;
    }

    let cold = run(&Sharing { reuse: Reuse::Nothing, ..sharing.clone() }).output;
    output.cpu = output.cpu.map(|own| own + cold.cpu.unwrap_or_default());
    sharing.confirmations.add(&application, &cold.record);
    if matches!(cold.record.verdict(), Verdict::Violated | Verdict::Incomplete) {
        return;
    }

    sharing.snapshots.switch_off(&application, "a failure did not repeat from a cold start".to_owned());
    let invariant = output.record.violated().next().map(|result| result.name.clone()).unwrap_or_default();
    abandon(&mut output.record, Error::Unconfirmed { invariant });
}

/// Repeats a run up to one of its instants. The result has the stacks there, unless the run differed before. The rest
/// of the result means nothing. The scenario's swarm must have been drawn.
pub fn run_for_stacks(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    sharing: &Sharing,
    point: &StackPoint,
    stop: &AtomicBool,
) -> Judged {
    let mut scenario = options.applied_to(scenario);
    scenario.application.keeps_data = false;
    run_once(&scenario, seed, options, sharing, Some(point), stop, &Progress::default())
}

/// Makes one run of a scenario whose swarm has been drawn.
fn run_once(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    sharing: &Sharing,
    stack_point: Option<&StackPoint>,
    stop: &AtomicBool,
    progress: &Progress,
) -> Judged {
    let simulate = || {
        release_of(scenario)?;
        check_support(scenario)?;
        let rabbitmq = scenario.uses_rabbitmq().then(|| rabbitmq_for(scenario)).transpose()?;
        let allowed = allowed_servers(&scenario.application)?;
        // The name must be drawn on this thread, whose randomness is real.
        let create_folder = || tempfile::Builder::new().prefix("ferret-").tempdir();
        let kept_data = scenario.application.keeps_data.then(create_folder).transpose().map_err(Error::DataFolder)?;
        let seeds = RunSeeds { start: start_seed(seed), run: seed };
        let attempt = |reuse| {
            let sharing = Sharing { reuse, ..sharing.clone() };
            let trial = Trial {
                scenario: scenario.clone(),
                rabbitmq: rabbitmq.clone(),
                allowed: allowed.clone(),
                seeds,
                options: *options,
                sharing,
                kept_data: kept_data.as_ref().map(|folder| folder.path().to_owned()),
                stack_point: stack_point.cloned(),
            };
            let work = move |stop: &_, progress: &_| execute(&trial, stop, progress);
            ferret_run::on_simulation_thread(seeds.start, stop, progress, work).map_err(Error::Simulation)?
        };
        let judged = match attempt(if kept_data.is_some() { Reuse::Nothing } else { sharing.reuse }) {
            Err(Error::Diverged) => attempt(Reuse::Nothing)?,
            result => result?,
        };
        drop(kept_data.map(tempfile::TempDir::keep));
        Ok(judged)
    };
    simulate().unwrap_or_else(|error| {
        let clients = Clients::Application { standstills: Vec::new(), longest_stall: None };
        let output = evaluate(Evaluation { scenario, seed, options, raw: RawRun::default(), clients });
        let mut judged = Judged { output, observations: Observations::default() };
        judged.output.record.scenario.text = mask_scenario(&scenario.text, &scenario.application);
        judged.output.record.replay = ferret_app::mask_command(&judged.output.record.replay);
        abandon(&mut judged.output.record, error);
        judged
    })
}

/// The name of the warning that a run is not replayable.
pub const REPLAYABLE: &str = "replayable";

/// Marks a run as not replayable, with a warning that gives the reason.
pub fn mark_unreplayable(record: &mut RunRecord, observations: &mut Observations, why: String) {
    observations.application.replayable = Some(false);
    record.invariants.push(replay_warning("this run is not replayable".to_owned(), why));
}

pub(crate) fn replay_warning(impact: String, explanation: String) -> InvariantResult {
    InvariantResult::warning(REPLAYABLE, "the same seed gives the same run", impact, explanation)
}

/// The inputs that determine a run. The simulation's thread owns them, because it may be abandoned.
struct Trial {
    scenario: Scenario,
    /// `None` if the nodes run Warren.
    rabbitmq: Option<Installation>,
    /// `None` if the processes may reach any server.
    allowed: Option<Allowed>,
    seeds: RunSeeds,
    options: RunOptions,
    sharing: Sharing,
    /// The folder that gets a copy of `FERRET_DATA` at the end.
    kept_data: Option<PathBuf>,
    /// The instant at which the run ends with the stacks of its processes.
    stack_point: Option<StackPoint>,
}

fn execute(trial: &Trial, stop: &Arc<AtomicBool>, progress: &Progress) -> Result<Judged, Error> {
    let Trial { ref scenario, ref rabbitmq, seeds, ref options, ref sharing, ref kept_data, ref stack_point, .. } =
        *trial;
    let seed = seeds.run;
    let setup = Setup {
        start_seed: seeds.start,
        run_seed: seed,
        epoch: ferret_sim::entropy::EPOCH,
        stop: Arc::clone(stop),
        has_layer: true,
    };
    let supervisor = Session::new(setup.clone(), &sharing.snapshots, &application_key(scenario), sharing.reuse);
    let cluster = rabbitmq
        .clone()
        .map(|installation| Cluster::new(scenario, installation, seed, &sharing.clusters, sharing.reuse, stop));
    let backend = match &cluster {
        Some(cluster) => boot_rabbitmq(trial, cluster, stop, progress)?,
        None => SimBackend::build_with_start_seed(scenario, seeds, options, progress),
    };
    let mut host = SimHost::new(backend, scenario, cluster.clone(), supervisor, setup, Arc::clone(&sharing.announcer))?;
    if let Some(allowed) = trial.allowed.clone() {
        host.programs.call(|supervisor| supervisor.close_network(allowed));
    }
    host.programs.stack_points.borrow_mut().wanted.clone_from(stack_point);
    let (outcome, log) = ferret_run::drive(options, async {
        if let Err(Halt::Failed(error)) = host.start_cluster().await {
            return Err(error);
        }
        let mut run = AppRun::prepare(&mut host, scenario, None, stop).await?;
        let result = run_phases(&mut host, &mut run, progress).await;
        Ok((run, result))
    });
    host.notes.extend(kept_data.as_ref().map(|folder| keep_data(&host, folder)));
    let written = sharing.leaves_results.then(|| host.programs.call(Session::written_files));
    let Remains { logs, leaders, replicas, summaries } =
        cluster.as_ref().map(|cluster| cluster.finish()).unwrap_or_default();
    let programs = combined([host.programs.finish()].into_iter().chain(summaries));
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
    let notes = std::mem::take(&mut host.notes);
    let mut raw = RawRun { stopped: !matches!(result, Ok(true)), ..host.backend.into_raw_run().with_log(log) };
    if let Err(Error::Simulation(error)) = &result {
        raw.stopped = false;
        raw.failure = Some(error.clone());
    }
    let zero = raw.load_began.0;
    run.set_assertion_output(crate::assertions::output(programs.assertions, zero));
    let Judged { output, mut observations } = ferret_sim::without_watchdog(|| {
        if cluster.is_some() {
            add_logs(&mut raw, logs, scenario);
            add_replicas(&mut raw, &replicas, scenario);
            raw.sampled_leaders = leaders.since(raw.load_began);
        } else {
            let white_box: Vec<_> = REPLICATION_INVARIANTS.into_iter().filter_map(Invariant::from_name).collect();
            let config = CheckConfig { liveness_bound: scenario.run.liveness };
            raw.found = ferret_check::internal::check(&raw.history, &config, &white_box);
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
    let mut output = RunOutput { cpu: ferret_run::thread_cpu().map(|own| own + programs.cpu_time), ..output };
    observations.application.notes.extend(notes);
    observations.file_writers = programs.file_writers;
    observations.used_files.read = programs.file_usage.read;
    observations.used_files.changed = programs.file_usage.changed;
    observations.caveats = programs.caveats;
    observations.has_reused = programs.has_reused;
    observations.fsyncs = fsyncs.into_iter().map(|(at, name)| (at.saturating_sub(zero), name)).collect();
    let rebase = |point: StackPoint| StackPoint { at_ns: point.at_ns.saturating_sub(zero), ..point };
    observations.stack_points = points.noted.into_values().map(rebase).collect();
    observations.stack_points.sort_by_key(|point| point.at_ns);
    if let Some((point, dumps)) = stack_point.as_ref().zip(points.dumps) {
        observations.application.stacks = stacks_at(point, scenario, dumps);
    }
    // The evaluation has already reported a failure of the simulation.
    match result {
        Ok(_) | Err(Error::Simulation(_)) => {}
        // The faults may have caused this, so the results so far stay valid.
        Err(error @ Error::RabbitMq(NodeError::NodeFailed { .. })) => {
            output.record.reasons.push(Reason::Abandoned { error: error.to_string() });
        }
        Err(error) => abandon(&mut output.record, error),
    }
    observations.application.notes.extend(report_late_wakeups(&mut output.record, programs.late_wakeups));

    let mask = run.masker();
    add_written_files(&mut observations, written.unwrap_or_default(), scenario, &mask);
    let mut judged = Judged { output, observations };
    add_isolation(&mut judged, &programs.isolation, scenario, &mask);
    Ok(judged)
}

/// Copies the run's files into `folder`, and returns a note.
fn keep_data(host: &SimHost<'_>, folder: &Path) -> String {
    match host.programs.call(|supervisor| supervisor.copy_data_to(folder)) {
        Ok(()) => format!("FERRET_DATA is kept in {}", folder.display()),
        Err(error) => format!("FERRET_DATA could not be kept in {}: {error}", folder.display()),
    }
}

/// Returns a simulation whose RabbitMQ nodes have booted, with the start seed of `trial`.
fn boot_rabbitmq<'a>(
    trial: &Trial,
    cluster: &Rc<Cluster>,
    stop: &AtomicBool,
    progress: &'a Progress,
) -> Result<SimBackend<'a>, Error> {
    let Trial { scenario, seeds, options, .. } = trial;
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
fn application_key(scenario: &Scenario) -> String {
    let application = &scenario.application;
    let commands: Vec<_> = application.processes.iter().map(|process| &process.command).collect();
    format!("{:?} {:?} {commands:?}", scenario.working_directory(), application.setup)
}

/// A late wake-up may be what made a program fail, so such a failure is Ferret's. A pass stays valid, and the result
/// then has its notes.
pub(crate) fn report_late_wakeups(record: &mut RunRecord, late_wakeups: Vec<String>) -> Vec<String> {
    let reasons: Vec<String> = late_wakeups
        .into_iter()
        .map(|wakeup| format!("{wakeup}. This is a bug in Ferret. Use `ferret live` to run in real time"))
        .collect();
    if record.verdict() == Verdict::Pass || reasons.is_empty() {
        return reasons;
    }
    record.invariants.clear();
    record.reasons = reasons.into_iter().map(|error| Reason::Internal { error }).collect();
    Vec::new()
}

/// Replaces the verdict of a run that ended for a reason other than its faults.
pub(crate) fn abandon(record: &mut RunRecord, error: Error) {
    record.invariants.clear();
    record.reasons = vec![match error {
        Error::Simulation(_) => Reason::Internal { error: error.to_string() },
        _ => Reason::Abandoned { error: error.to_string() },
    }];
}
