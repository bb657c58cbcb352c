//! `ferret shrink` and `ferret run --shrink`: reduce a failing run to a small scenario that fails the same way.

mod reproducer_file;
mod timeline;

use std::{collections::BTreeSet, io, num::NonZeroUsize, path::PathBuf, time::Duration};

use clap::Args;
use ferret_app::ASSERTION_PREFIX;
use ferret_record::{FindingName, RunResult};
use ferret_reports::Verdict;
use ferret_scenario::{
    ClientKind, Expect, Invariant, NAME_BYTES_MAX, PANIC, Repro, Scenario, Seeds,
    findings::{Severity, is_finding},
    text::problem::suggestion,
};
use ferret_search::{Reproduction, explain_goal, goals_of, shrink::Goal, shrink_hints};
use warren::platform::Sabotage;

pub(crate) use self::reproducer_file::ReproducerFile;
use crate::{
    commands::options::{budget_parser, check_client, client_parser, sabotage_parser},
    error::{CommandError, CommandResult, usage::UsageError},
    exit_status::Exit,
    files::{build_id::build_id, paths::Selection},
    runner::{
        broker::{self, BrokerOption, UpgradeOption},
        cpu_meter::CpuMeter,
        interrupt::Interrupt,
        pool,
        run_thread::{simulate_on_new_thread, with_drawn_steps},
        simulate::{RunRequest, Simulate},
        trial_runner::{PanicSilencer, TrialRunner},
    },
    terminal::{
        escape::Shown,
        invalid::require_valid,
        outcome::verdict_name,
        streams::{MessageFormat, Streams},
        style::wrapped,
    },
};

pub(crate) const BUDGET: Duration = Duration::from_secs(60);
/// A run of an application takes about a second, and a search can need more than a hundred. A run on RabbitMQ
/// takes ten times as long, and a search needs about twenty.
pub(crate) const LONG_BUDGET: Duration = Duration::from_secs(300);

const EXAMPLES: &str = "\
Examples:
  ferret shrink scenarios/gate/quorum-leader-loss.toml --seed 17
      From a seed that fails to a small scenario that violates the same invariant: fewer faults,
      messages, clients, queues and nodes, shorter faults, an earlier end, fewer link impairments.
      Writes quorum-leader-loss-17.repro.toml: a scenario with fixed steps and a fixed seed.
  ferret shrink my.toml --seed 17 --invariant durability --budget 5m
      Selects the invariant that must stay violated, and searches for five minutes instead of one.
  ferret run scenarios/smoke --seeds 1..50 --sabotage forget-vote --shrink
      Shrinks the first failing seed of each scenario of a sweep.
  ferret shrink my.toml --seed 17 --swarm --broker rabbitmq
      Shrinks a run on RabbitMQ in virtual time. It makes few runs, and keeps the cluster, the
      network and the disks. The reproducer names the version.
  ferret replay my-17.repro.toml
      Replays the result, to reproduce the failure or to verify a fix.

Ctrl-C ends the search early and keeps the best so far.

Only violations and panics are shrunk. Exit codes: 100 failure shrunk · 0 the seed passes,
there is nothing to shrink · the run's own (99, 102, 104, …) if it fails otherwise, or by another
invariant than the one asked for · 5 interrupted before it was known to fail · 2, 3, 4 as in
`ferret run`";

/// Shrink a failing seed to a minimal scenario that fails the same way
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret shrink --help` for examples and exit codes.")]
pub(crate) struct ShrinkArgs {
    /// The scenario file; the default is ./ferret.toml
    #[arg(value_name = "FILE")]
    path: PathBuf,

    /// The seed that fails; the default is the first one that the file names
    #[arg(long, value_name = "N")]
    seed: Option<u64>,

    /// The invariant or check that must stay violated (or `panic`); the default is the first violated invariant
    #[arg(long, value_name = "NAME")]
    invariant: Option<String>,
    /// The seed is one of `ferret run --swarm`. With [[processes]], this is assumed if the seed passes otherwise
    #[arg(long)]
    swarm: bool,

    /// Plant a bug from `ferret hunt --list` in every node, overriding the scenario
    #[arg(long, value_name = "NAME", value_parser = sabotage_parser(), hide_possible_values = true)]
    sabotage: Option<Sabotage>,

    /// The client library to use, overriding the scenario
    #[arg(long, value_name = "KIND", value_parser = client_parser())]
    client: Option<ClientKind>,

    #[command(flatten)]
    broker: BrokerOption,

    #[command(flatten)]
    upgrade: UpgradeOption,

    /// The time limit for the search: 90s, 10m, 2h; the default is 60s, or 5m with [[processes]] or RabbitMQ
    #[arg(long, value_name = "TIME", value_parser = budget_parser)]
    budget: Option<Duration>,

    /// The file to write; the default is `SCENARIO-SEED.repro.toml` in this folder
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,

    /// The number of parallel runs; the default is the number of CPU cores
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
}

/// Fails if the scenario has no invariant of this name.
fn check_goal(name: &str, scenario: &Scenario) -> Result<(), UsageError> {
    let checks = &scenario.application.checks;
    let mut known: Vec<&str> = Invariant::ALL.map(Invariant::name).into_iter().chain([PANIC]).collect();
    known.extend(scenario.uses_rabbitmq().then_some(FindingName::BrokerCrashes.name()));
    known.extend(checks.iter().map(|check| check.name.as_str()));
    let is_application_finding = scenario.has_processes() && (is_finding(name) || name.starts_with(ASSERTION_PREFIX));
    let is_known = known.contains(&name) || Goal::from_name(name).is_some() || is_application_finding;
    if is_known {
        return Ok(());
    }
    Err(UsageError::UnknownInvariant { name: name.to_owned(), suggestion: suggestion(name, &known) })
}

/// The inputs and limits for shrinking one failing run.
pub(crate) struct Search<'a> {
    /// The scenario, with command-line overrides applied.
    pub(crate) scenario: &'a Scenario,
    pub(crate) seed: u64,
    /// The failure to preserve. `None` selects the run's first failure.
    pub(crate) goal: Option<&'a str>,
    pub(crate) budget: Duration,
    pub(crate) workers: usize,
    /// The command line that produced the failure.
    pub(crate) found_by: &'a str,
}

pub(crate) fn shrink(
    args: &ShrinkArgs,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    let mut selection = Selection::read(std::slice::from_ref(&args.path));
    args.broker.admit(&mut selection);
    args.upgrade.select(&mut selection);
    args.broker.select(&mut selection);
    require_valid(&selection, MessageFormat::Human, streams)?;
    let [scenario] = &selection.scenarios[..] else {
        return Err(CommandError::NotOneScenario(args.path.clone()));
    };
    let seed = args.seed.unwrap_or(scenario.run.seeds.from);
    check_client(args.client, scenario, false)?;
    broker::check_sabotage(scenario, args.sabotage)?;
    if let Some(name) = &args.invariant {
        check_goal(name, scenario)?;
    }
    let default = PathBuf::from(format!("{}-{seed}.repro.toml", scenario.name));
    let out = &ReproducerFile::named(args.out.as_deref().unwrap_or(&default))?;

    let simulate = &CpuMeter::new(simulate);
    let mut changed = scenario.clone();
    if args.swarm {
        changed.enable_swarm();
    }
    args.broker.prepare(&mut changed, simulate)?;
    broker::announce_boot([&changed], streams)?;
    changed.sabotage = args.sabotage.or(scenario.sabotage);
    changed.run.client = args.client.unwrap_or(scenario.run.client);
    let passes = || {
        simulate_on_new_thread(simulate, RunRequest::new(&changed, seed), interrupt).record.verdict() == Verdict::Pass
    };
    let implies_swarm = changed.swarm.is_none() && changed.has_processes() && passes();
    if implies_swarm {
        changed.enable_swarm();
    }
    let found_by = ferret_engine::replay_command(&changed, seed, args.sabotage, args.client);
    // Turn the swarm's faults for this seed into fixed steps, so that shrinking does not generate new ones.
    let changed = with_drawn_steps(simulate, changed, seed, interrupt);
    let has_slow_runs = changed.has_processes() || changed.uses_rabbitmq();
    let search = Search {
        scenario: &changed,
        seed,
        goal: args.invariant.as_deref(),
        budget: args.budget.unwrap_or(if has_slow_runs { LONG_BUDGET } else { BUDGET }),
        workers: pool::workers(broker::jobs(args.jobs, [&changed])),
        found_by: &found_by,
    };
    match search.run(simulate, interrupt, streams, out)? {
        Shrunk::Written => Ok(Exit::Violated),
        Shrunk::NoFailure(_) if interrupt.asked() => Ok(Exit::Incomplete),
        Shrunk::NoFailure(verdict) => Ok(verdict.into()),
    }
}

/// The result of a [`Search`].
pub(crate) enum Shrunk {
    /// The reproducer has been written.
    Written,
    /// The run has this verdict, and no failure to preserve.
    NoFailure(Verdict),
}

impl Search<'_> {
    /// Shrinks the scenario, prints the result, and writes the reproducer to `out`.
    pub(crate) fn run(
        &self,
        simulate: &CpuMeter<'_>,
        interrupt: &Interrupt,
        streams: &mut Streams<'_>,
        out: &ReproducerFile<'_>,
    ) -> io::Result<Shrunk> {
        let _silence = PanicSilencer::install();
        let mut scenario = self.scenario.clone();
        // The search for an application keeps the file's text, so its file must set the severity.
        if self.goal == Some(FindingName::BrokerCrashes.name()) && !scenario.has_processes() {
            scenario.expect.severities.insert(FindingName::BrokerCrashes, Severity::Fail);
        }
        let first = simulate_on_new_thread(simulate, RunRequest::new(&scenario, self.seed), interrupt);
        if interrupt.asked() {
            let name = &self.scenario.name;
            let seed = self.seed;
            writeln!(streams.out, "{name} with seed {seed}: interrupted before it was known to fail")?;
            return Ok(Shrunk::NoFailure(Verdict::Incomplete));
        }
        if scenario.has_processes() || scenario.uses_rabbitmq() {
            return Search { scenario: &scenario, ..*self }.shrink_timeline(first, simulate, interrupt, streams, out);
        }
        let shown = goals_of(&first.record);
        let Some(goal) =
            self.goal.and_then(Goal::from_name).or(shown.first().copied()).filter(|goal| shown.contains(goal))
        else {
            let why = self.explain_not_shrunk(&first.record, &shown);
            writeln!(streams.out, "{} with seed {}: {why}", self.scenario.name, self.seed)?;
            return Ok(Shrunk::NoFailure(first.record.verdict()));
        };
        let concrete = prepare_reproducer(self.scenario.concrete(self.seed, &first.history), goal.name());
        let concrete = Scenario::parse(&concrete.path, &concrete.to_toml())
            .map_err(|problems| io::Error::other(format!("a concrete scenario is not valid: {problems:?}")))?;
        let mut runner = TrialRunner::new(simulate, interrupt, streams, goal, self.workers, self.budget);
        // In the concrete timeline, a step that waited for a leader may start one tick off and miss the failure. In
        // that case, start from the original scenario.
        let start = runner.try_one(&concrete).unwrap_or_else(|| {
            let mut drawn = prepare_reproducer(self.scenario.clone(), goal.name());
            drawn.run.seeds = Seeds { from: self.seed, count: 1 };
            let sights = shrink_hints(goal, &first.record, &first.history);
            Reproduction { scenario: drawn, record: first.record.clone(), sights }
        });
        let exact = start.record.trace_hash == first.record.trace_hash;
        let before = start.size();
        let mut best = ferret_search::shrink(goal, start.clone(), &mut runner);
        let stopped = if ferret_search::Trials::over(&runner) { ", stopped early" } else { "" };
        if best.scenario.run.liveness != start.scenario.run.liveness {
            best = runner.smallest_with_liveness(start.scenario.run.liveness).unwrap_or(start);
        }
        runner.clear_progress();
        let runs = runner.runs;
        let spent = runner.elapsed();
        let removed = best.size().less_than(&before);
        self.write(goal, &best, &removed, out)?;
        let style = streams.out_style;
        writeln!(
            streams.out,
            "shrunk            {}  seed {}: {removed} ({runs} runs in {:.0} s{stopped})",
            self.scenario.name,
            self.seed,
            spent.as_secs_f64(),
        )?;
        let because = format!("{}: {}", goal.name(), explain_goal(goal, &best.record));
        writeln!(streams.out, "{}", style.bad(&wrapped("  still violated: ", &because, style.width)))?;
        for step in &best.scenario.steps {
            writeln!(streams.out, "  {}", best.scenario.step(step))?;
        }
        if !exact {
            writeln!(streams.out, "  (the timing of the concrete timeline differs slightly from the original run)")?;
        }
        writeln!(streams.out, "  replay: ferret replay {}", warren_protocol::text::quoted(&out.path().shown()))?;
        Ok(Shrunk::Written)
    }

    /// Explains why a run is not shrunk. `shown` lists the shrinkable failures that the run does have.
    fn explain_not_shrunk(&self, record: &RunResult, shown: &[Goal]) -> String {
        let wanted = match self.goal.and_then(Goal::from_name) {
            None => "nothing is violated".to_owned(),
            Some(Goal::Panics) => "nothing panics".to_owned(),
            Some(goal) => format!("{} is not violated", goal.name()),
        };
        match (shown.first(), record.verdict()) {
            (Some(other), _) => format!("{wanted}, but {0} is: shrink it with --invariant {0}", other.name()),
            (None, Verdict::Pass) => format!("{wanted}, there is nothing to shrink"),
            (None, Verdict::Violated) if self.goal.is_none() => unshrinkable_reason(Verdict::Violated),
            (None, verdict) => format!("{wanted}; {}", unshrinkable_reason(verdict)),
        }
    }

    fn write(&self, goal: Goal, best: &Reproduction, removed: &str, out: &ReproducerFile<'_>) -> io::Result<()> {
        let mut scenario = best.scenario.clone();
        scenario.repro = Some(Repro {
            violates: goal.name().to_owned(),
            trace: best.record.trace_hash.clone(),
            build: build_id().to_owned(),
            found_by: self.found_by.to_owned(),
            text_hash: String::new(),
        });
        let size = best.size();
        let faults = if size.faults == 1 { "fault" } else { "faults" };
        let messages = if size.messages == 1 { "message" } else { "messages" };
        let head = format!(
            "# Violates {} with {} {faults} and {} {messages}.\n# Shrunk from {}: {removed}.\n",
            goal.name(),
            size.faults,
            size.messages,
            self.found_by,
        );
        let hash = Repro::hash_of(&scenario.to_toml());
        scenario.repro.iter_mut().for_each(|repro| repro.text_hash.clone_from(&hash));
        out.write(&head, &scenario.to_toml())
    }
}

/// Returns the message for a failure that is neither an invariant violation nor a panic, and so cannot be shrunk.
pub(crate) fn unshrinkable_reason(verdict: Verdict) -> String {
    if verdict == Verdict::Violated {
        return "it fails by a finding about its clients, and only violated invariants and panics are shrunk"
            .to_owned();
    }
    format!("it ends with \"{}\", and only violations and panics are shrunk", verdict_name(verdict))
}

/// The suffix of a reproducer's scenario name.
const REPRO_SUFFIX: &str = "-repro";

/// Renames `scenario` as a reproducer, and removes its tags and all expectations except `goal`.
fn prepare_reproducer(mut scenario: Scenario, goal: &str) -> Scenario {
    if !scenario.name.ends_with(REPRO_SUFFIX) {
        // Scenario names are ASCII, so truncation cannot split a character.
        scenario.name.truncate(NAME_BYTES_MAX - REPRO_SUFFIX.len());
        scenario.name += REPRO_SUFFIX;
    }
    scenario.tags.clear();
    scenario.repro = None;
    // Naming these invariants changes the clients.
    let named = BTreeSet::from_iter([Invariant::QuorumPriority, Invariant::TenantIsolation, Invariant::AmqpModel]);
    let Expect { invariants, tolerated, severities, fates, accepted, only_tolerates, tolerated_losses, .. } =
        scenario.expect;
    scenario.expect = Expect {
        invariants: &invariants & &named,
        tolerated,
        severities,
        fates,
        accepted,
        only_tolerates,
        tolerated_losses,
        ..Expect::default()
    };
    scenario.expect.invariants.extend(Invariant::from_name(goal));
    scenario
}

/// Findings are shrunk only on RabbitMQ and for an application, whose runs are those with `app-command`.
pub(crate) fn is_shrinkable(record: &RunResult) -> bool {
    let has_application =
        record.invariants.iter().any(|result| result.name == FindingName::Command && result.shown_checked() > 0);
    let shrinks_findings = || has_application || record.simulated_rabbitmq().is_some();
    (record.violated().next().is_some() && shrinks_findings()) || !goals_of(record).is_empty()
}

/// Returns, for each scenario, the index of its first shrinkable failure, or of its first failure if none is
/// shrinkable.
pub(crate) fn first_failures(records: &[RunResult]) -> Vec<usize> {
    let mut firsts: Vec<usize> = Vec::new();
    for (index, record) in records.iter().enumerate() {
        let shrinkable = is_shrinkable(record);
        if !shrinkable && matches!(record.verdict(), Verdict::Pass | Verdict::Incomplete) {
            continue;
        }
        match firsts.iter_mut().find(|first| records[**first].scenario.path == record.scenario.path) {
            None => firsts.push(index),
            Some(first) if shrinkable && !is_shrinkable(&records[*first]) => *first = index,
            Some(_) => {}
        }
    }
    firsts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reproducer_keeps_the_accepted_bugs() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios/rabbitmq/search/quorum.toml");
        let text = std::fs::read_to_string(path).expect("the scenario is in the tree");
        let mut scenario = Scenario::parse(path, &text).expect("the scenario is valid");
        scenario.accept(&[ferret_scenario::KnownBug::UnsyncedAck].into());

        assert!(prepare_reproducer(scenario, "quorum").to_toml().contains(r#"accept = ["ra-unsynced-ack"]"#));
    }
}
