//! Runs and evaluates one seed of a scenario whose built-in clients use RabbitMQ.

use std::{
    mem,
    path::Path,
    rc::Rc,
    sync::{Arc, atomic::AtomicBool},
    time::{Duration, Instant},
};

use ferret_engine::{
    Backend, BuiltinClients, Clients, Evaluation, Faults, FinishedRun, Halt, PhaseResult, RawRun, RunOptions,
    completed, evaluate,
    progress::{Phase, Progress},
    run_phases,
};
use ferret_events::{History, operator::OperatorEffects};
use ferret_rabbitmq::policies::{default_limit_note, lifts_default_limit};
use ferret_record::InvariantResult;
use ferret_run::{RunSeeds, SimBackend};
use ferret_scenario::{Scenario, faults::format_nodes};
use ferret_supervisor::{Reuse, Summary};
use warren_platform::NodeId;

use crate::{
    error::{Error, node_error, simulation_error},
    rabbitmq_nodes::{
        BOOT_SEED, Cluster, Installation, NodeCauses, Remains, add_boot_findings, add_findings, add_state_findings,
        controls,
        search::{self, Guide, GuidedClients},
        unsynced,
    },
    run::Sharing,
    start_seed::start_delay,
    support::{check_support, rabbitmq_for},
    trial::{abandon, combined, report_late_wakeups},
};

/// Runs a scenario without processes on RabbitMQ, on a dedicated thread, until it finishes or `stop` is set.
///
/// All events stay in memory. `sharing` changes only the cost of the run. `home` is a changed copy of the installation
/// to run in its place.
pub fn run_builtin(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    home: Option<&Path>,
    sharing: &Sharing,
    stop: &AtomicBool,
    progress: &Progress,
) -> FinishedRun {
    #[expect(clippy::disallowed_methods, reason = "wall time is only reported")]
    let began = Instant::now();
    let scenario = &options.applied_to(scenario);
    let has_planted_bug = home.is_some() || scenario.sabotage.is_some();
    let attempt = |scenario: &Scenario, guide: Option<Guide>, reuse| {
        check_support(scenario)?;
        let installation = rabbitmq_for(scenario)?.copied_to(home);
        let sharing = Sharing { reuse, ..sharing.clone() };
        let scenario = installation.adapt(scenario);
        let trial = Trial { scenario, installation, seed, options: *options, sharing, has_planted_bug };
        let work = move |stop: &_, progress: &_| {
            let mut guide = guide;
            execute(&trial, guide.as_mut(), stop, progress).map(|output| (output, guide))
        };
        ferret_run::on_simulation_thread(BOOT_SEED, stop, progress, work).map_err(Error::Simulation)?
    };
    let run = |scenario: &Scenario, guide: Option<Guide>| match attempt(scenario, guide.clone(), sharing.reuse) {
        Err(Error::Diverged) => attempt(scenario, guide, Reuse::Nothing),
        result => result,
    };
    let result = search::run_seed(scenario, seed, |scenario, guide| {
        let (mut output, guide) = run(scenario, guide)?;
        let with_steps = guide.as_ref().map(Guide::scenario);
        let again = |control: &Scenario| run(control, None).map(|(output, _)| output);
        controls::decide(with_steps.as_ref().unwrap_or(scenario), &mut output, has_planted_bug, again)?;
        Ok((output, guide))
    });
    let mut output = result.unwrap_or_else(|error| {
        let mut output =
            evaluate(Evaluation { scenario, seed, options, raw: RawRun::default(), clients: Clients::Builtin });
        abandon(&mut output.record, error);
        output
    });
    output.record.wall_seconds = began.elapsed().as_secs_f64();
    progress.enter(Phase::Done);
    output
}

/// The inputs that determine a run. The simulation's thread owns them, because it may be abandoned.
struct Trial {
    scenario: Scenario,
    installation: Installation,
    seed: u64,
    options: RunOptions,
    sharing: Sharing,
    has_planted_bug: bool,
}

fn execute(
    trial: &Trial,
    mut guide: Option<&mut Guide>,
    stop: &Arc<AtomicBool>,
    progress: &Progress,
) -> Result<FinishedRun, Error> {
    let Trial { ref scenario, ref installation, seed, ref options, ref sharing, has_planted_bug } = *trial;
    let cluster = Cluster::new(scenario, installation.clone(), seed, &sharing.clusters, sharing.reuse, stop);
    let seeds = RunSeeds { start: BOOT_SEED, run: seed };
    let mut backend = SimBackend::build_with_broker(scenario, seeds, options, progress, Some(Rc::clone(&cluster) as _));
    let (result, _) = ferret_run::drive(options, async {
        progress.enter(Phase::Starting);
        cluster.boot(&mut backend, scenario, stop).await.map_err(node_error)?;
        // A swarm varies the clients, so the runs share nothing after the boot.
        backend.reseed(seed);
        cluster.begin_timeline();
        backend.wait(stop, start_delay(seed), Faults::Off, |_| false).await.map_err(simulation_error)?;
        cluster.set_up(&mut backend, scenario, stop).await.map_err(node_error)?;
        let state = backend.start_clients(stop).await.map_err(simulation_error)?;
        let mut clients = BuiltinClients { scenario, state, stop };
        let is_complete = match guide.as_deref_mut() {
            Some(guide) => {
                run_phases(&mut backend, &mut GuidedClients { clients, guide, cluster: &cluster, seed }, progress).await
            }
            None => run_phases(&mut backend, &mut clients, progress).await,
        };
        if is_complete.map_err(Error::Simulation)? { Ok(()) } else { Err(Halt::Interrupted) }
    });
    let mut remains = cluster.finish();
    let programs = combined(mem::take(&mut remains.summaries));
    if programs.must_repeat {
        return Err(Error::Diverged);
    }
    progress.enter(Phase::Judging);
    let booting = backend.booting_nodes();
    let mut raw = RawRun { has_planted_bug, ..backend.into_raw_run() };
    let with_steps = guide.map(|guide| installation.adapt(&guide.finish(&mut raw)));
    let scenario = with_steps.as_ref().unwrap_or(scenario);

    let nodes = Some(Nodes { installation, remains, booting });
    let mut output = EndedRun { raw, result, nodes, programs: &programs }.evaluate(scenario, seed, options);
    if let Some(contact) = programs.isolation.contacts.first() {
        abandon(&mut output.record, Error::Supervisor { reason: format!("the run is not replayable: {contact}") });
    }
    Ok(output)
}

/// A run of the built-in clients that has ended.
pub(crate) struct EndedRun<'a> {
    pub raw: RawRun,
    pub result: PhaseResult<Error>,
    /// `None` if the nodes run Warren.
    pub nodes: Option<Nodes<'a>>,
    pub programs: &'a Summary,
}

pub(crate) struct Nodes<'a> {
    pub installation: &'a Installation,
    pub remains: Remains,
    /// The nodes that do not accept clients yet, each with the time since its start.
    pub booting: Vec<(NodeId, Duration)>,
}

impl EndedRun<'_> {
    pub fn evaluate(self, scenario: &Scenario, seed: u64, options: &RunOptions) -> FinishedRun {
        let Self { mut raw, result, mut nodes, programs } = self;
        let mut start_error = None;
        match completed(result) {
            Ok(is_complete) => raw.stopped = !is_complete,
            Err(Error::Simulation(error)) => raw.failure = Some(error),
            Err(error) => start_error = Some(error),
        }
        let coverage = nodes.as_mut().map(|nodes| mem::take(&mut nodes.remains.coverage));
        let warnings = nodes.map(|nodes| nodes.add_to(&mut raw, scenario)).unwrap_or_default();
        // A cell of the table is accepted in the gate policy.
        let at_risk = if scenario.is_of_table() { Vec::new() } else { unsynced::queues_at_risk(&raw, scenario) };

        let evaluation = Evaluation { scenario, seed, options, raw, clients: Clients::Builtin };
        let mut output = ferret_sim::without_watchdog(|| evaluate(evaluation));
        output.cpu = ferret_run::thread_cpu().map(|own| own + programs.cpu_time);

        let record = &mut output.record;
        record.coverage = coverage.filter(|coverage| !coverage.0.is_empty());
        record.invariants.extend(warnings);
        unsynced::explain_losses(record, &at_risk);
        start_error.into_iter().for_each(|error| abandon(record, error));
        let late_wakeups = report_late_wakeups(record, programs.late_wakeups.clone());
        record.invariants.extend(late_wakeups.into_iter().next().map(late_wakeup_warning));
        output
    }
}

impl Nodes<'_> {
    /// Adds the nodes' findings, and returns the warnings.
    fn add_to(self, raw: &mut RawRun, scenario: &Scenario) -> Vec<InvariantResult> {
        let Self { installation, remains, booting } = self;
        let Remains { logs, leaders, replicas, recovery, rules, effects, not_upgraded, .. } = remains;
        raw.sampled_leaders = leaders.since(raw.load_began);

        let initial = installation.initial().release();
        raw.history.conditions.upgraded_from = installation.older.is_some().then(|| initial.series());
        let differences = rules.correct(&mut raw.history, scenario, initial);
        let rerouted = rules.add_to(&mut raw.history, raw.load_began, initial, installation.release());
        add_operator_effects(raw, &effects, scenario);
        if !raw.stopped && raw.failure.is_none() {
            add_boot_findings(raw, &logs, &booting, scenario);
        }
        let causes = logs.iter().map(|(node, log)| (*node, NodeCauses::of(log))).collect();
        ferret_sim::without_watchdog(|| add_findings(raw, logs, &replicas, scenario, initial));
        add_state_findings(raw, scenario, &rules.deleted);
        raw.found.extend(recovery.judge(raw, &causes, scenario));
        raw.inside.replica_events = replicas.into_events(raw.load_began);

        let untested_limit =
            if lifts_default_limit(scenario, initial) { default_limit_note(scenario, &raw.history) } else { None };
        let warnings = [
            ferret_engine::differing_settings(&differences),
            untested_limit.map(untested_limit_warning),
            rerouted.first().map(|queue| rerouted_warning(queue)),
            not_upgraded_warning(&not_upgraded, installation),
            left_out_warning(scenario, installation),
        ];
        warnings.into_iter().flatten().collect()
    }
}

fn add_operator_effects(raw: &mut RawRun, effects: &OperatorEffects<String>, scenario: &Scenario) {
    let History { queues, conditions, .. } = &mut raw.history;
    conditions.operator = effects.numbered(queues, raw.load_began);
    for removal in &conditions.operator.removals {
        // The queue can be back before a node lists its queues again.
        if removal.is_delete {
            conditions.deleted_queues.insert(removal.queue);
        }
        if scenario.expect.fates.allows("purged", &queues[removal.queue.0 as usize]) {
            conditions.intended_purges.insert(removal.queue);
        }
    }
}

fn untested_limit_warning(explanation: String) -> InvariantResult {
    let promise = "the queues have RabbitMQ's defaults";
    warning("not-checked", promise, "this run did not test the default delivery limit", explanation)
}

fn rerouted_warning(queue: &str) -> InvariantResult {
    let explanation =
        format!("a policy changed the dead-letter settings of `{queue}`, so any queue may get its dead letters");
    warning(
        "not-checked",
        "dead letters reach their queue",
        "this run checked only that each dead letter reaches some queue",
        explanation,
    )
}

pub(crate) fn not_upgraded_warning(nodes: &[NodeId], installation: &Installation) -> Option<InvariantResult> {
    if nodes.is_empty() {
        return None;
    }
    let explanation = format!(
        "{} still had RabbitMQ {} at the end. A node is upgraded by a `rolling-restart`, or when a runbook stops it",
        format_nodes(nodes),
        installation.initial().version
    );
    Some(warning("not-checked", "every node is upgraded", "this run did not test the whole upgrade", explanation))
}

fn left_out_warning(scenario: &Scenario, installation: &Installation) -> Option<InvariantResult> {
    let entries = [&scenario.rabbitmq.left_out[..], &installation.settings.left_out].concat();
    if entries.is_empty() {
        return None;
    }
    let promise = "the nodes have all of the scenario's definitions, settings and plugins";
    Some(warning("left-out", promise, "the nodes ran without a part of your configuration", entries.join("; ")))
}

fn late_wakeup_warning(explanation: String) -> InvariantResult {
    warning("supervisor", "each thread runs when Linux would run it", "a thread of a node was woken late", explanation)
}

pub(crate) fn warning(name: &str, promise: &str, lost: &str, explanation: String) -> InvariantResult {
    InvariantResult::warning(name, promise, lost.to_owned(), explanation)
}
