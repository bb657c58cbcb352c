//! `ferret hunt`: runs each planted bug under faults until an invariant detects it. Control runs use the same faults
//! without a planted bug, and must not violate any invariant.

mod bugs;
mod table;

use std::{
    collections::BTreeMap,
    io,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use ferret_reports::PlannedRun;
use ferret_scenario::Scenario;
use ferret_search::{
    Run, control,
    hunt::{self, ControlSummary, HuntResult, Limits},
    plan::{Order, Seeds, plan},
};
use serde_json::json;
use warren::platform::Sabotage;
use warren_protocol::text::quoted;

use self::bugs::Bug;
use crate::{
    commands::options::budget_parser,
    error::{CommandError, CommandResult},
    exit_status::Exit,
    files::paths::Selection,
    runner::{
        broker::{self, BrokerName, BrokerOption},
        determinism,
        hold::HoldArg,
        interrupt::Interrupt,
        pool,
        simulate::{RunRequest, Simulate},
        trial_runner::PanicSilencer,
        workers::{Event, Workers},
    },
    terminal::{
        escape::{CLEAR_LINE, Shown},
        invalid::require_valid,
        streams::{MessageFormat, Streams},
        style::Style,
    },
};

const EXAMPLES: &str = "\
Examples:
  ferret hunt
      Runs each planted bug in scenarios/hunt with successive seeds until an invariant catches it.
      Then runs the same seeds without a bug, as a control. A bug that survives 200 seeds shows a
      gap in the checkers, the faults or the load; fewer seeds are inconclusive. A violation in a
      control run is either a false alarm or a real bug.
  ferret hunt --only forget-vote --seeds 200 --no-control
      Hunts one bug with up to 200 seeds.
  ferret hunt --seeds 200 --table results.md
      Hunts all bugs and updates the table in that file. The table replaces the text
      between the lines <!-- ferret hunt: begin --> and <!-- ferret hunt: end -->.
  ferret hunt --broker rabbitmq
      Plants each of RabbitMQ's bugs in a copy of the installation, in target/ferret-planted. Then
      makes the runs of `ferret gate builtin:rabbitmq` until one fails.
  ferret hunt power-loss.toml --broker rabbitmq --seeds 10
      Hunts skip-sync with your scenario, or the bugs that --only names.
  ferret hunt --list
      Lists the planted bugs of the broker, and the invariants that each violates.
  ferret hunt --message-format json | jq -r 'select(.catch == null) | .bug'
      Prints one JSON object per bug, and one for the control.

Seeds are assigned to scenarios round-robin; scenarios that draw combinations share every second
seed. For a bug that breaks only determinism, each seed runs twice. The bug is caught at the first
difference.

Exit codes: 0 all bugs caught and no alarm · 100 an alarm in the control · 104 a bug was
not caught · 5 interrupted · 2, 3, 4 as in `ferret run`";

/// The default folder of hunt scenarios in a source checkout.
const DEFAULT_FOLDER: &str = "scenarios/hunt";
/// The scenarios of `ferret gate builtin:rabbitmq`.
const RABBITMQ_GATE: &str = "builtin:rabbitmq/gate";

/// The default number of seeds per bug. A miss with fewer seeds is inconclusive, because some bugs need about a
/// hundred.
const DEFAULT_SEEDS: u64 = 200;

/// Check that every planted bug is caught, and that there are no false alarms
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret hunt --help` for examples and exit codes.")]
pub(crate) struct HuntArgs {
    /// Scenario files, or folders to search for `.toml` files; the default is scenarios/hunt, or builtin:hunt if that
    /// folder does not exist, or builtin:rabbitmq/gate with `--broker rabbitmq`
    #[arg(value_name = "PATH")]
    paths: Vec<PathBuf>,

    /// List the planted bugs and exit
    #[arg(long)]
    list: bool,

    /// Hunt only these bugs, separated by commas: `a,b`
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = Bug::parser(), hide_possible_values = true)]
    only: Vec<Bug>,

    /// The number of seeds to try per bug, and the number of control runs
    #[arg(long, value_name = "N", default_value_t = DEFAULT_SEEDS, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,

    /// The CPU time limit per bug: 90s, 10m, 2h; the default unit is seconds
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = budget_parser)]
    budget: Duration,

    /// Skip the control runs, which have no planted bug
    #[arg(long)]
    no_control: bool,

    /// Also update the Markdown result table in this file; requires all bugs and the control runs
    #[arg(long, value_name = "FILE", conflicts_with_all = ["list", "only", "no_control", "broker"])]
    table: Option<PathBuf>,

    /// The format of standard output
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = MessageFormat::Human)]
    message_format: MessageFormat,

    /// The number of parallel runs; the default is the number of CPU cores
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,

    #[command(flatten)]
    broker: BrokerOption,

    #[command(flatten)]
    hold: HoldArg,
}

impl HuntArgs {
    pub(crate) fn format(&self) -> MessageFormat {
        self.message_format
    }

    fn is_for_rabbitmq(&self) -> bool {
        self.broker.broker == Some(BrokerName::Rabbitmq)
    }

    /// Returns whether the hunt makes the runs of RabbitMQ's built-in gate.
    fn follows_gate(&self) -> bool {
        self.is_for_rabbitmq() && self.paths.is_empty()
    }

    fn scenario_paths(&self) -> Vec<PathBuf> {
        match &self.paths[..] {
            [] if self.follows_gate() => vec![RABBITMQ_GATE.into()],
            [] if Path::new(DEFAULT_FOLDER).is_dir() => vec![DEFAULT_FOLDER.into()],
            [] => vec!["builtin:hunt".into()],
            paths => paths.to_vec(),
        }
    }
}

/// A unit of work for a worker thread.
#[derive(Clone, Copy)]
enum Task {
    Bug(Bug),
    /// A control run: this seed without a planted bug.
    Control(u64),
}

pub(crate) fn hunt(
    args: &HuntArgs,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    let simulate = &args.hold.apply_to(simulate);
    if args.list {
        return list(args, streams);
    }
    if let Some(path) = &args.table
        && let Err(error) = table::check_markers(path)
    {
        writeln!(streams.err, "cannot put the table into {}: {error}", path.shown())?;
        return Ok(Exit::Usage);
    }
    let mut selection = Selection::read(&args.scenario_paths());
    if selection.is_empty() {
        return Err(CommandError::NothingFound);
    }
    args.broker.select(&mut selection);
    require_valid(&selection, args.message_format, streams)?;
    let has_warren = selection.scenarios.iter().any(|scenario| !scenario.uses_rabbitmq());
    if has_warren && args.only.is_empty() {
        for left_out in selection.scenarios.extract_if(.., |scenario| scenario.uses_rabbitmq()) {
            writeln!(streams.err, "note: {} is left out: Warren's bugs cannot be planted in RabbitMQ", left_out.name)?;
        }
    }
    for scenario in &mut selection.scenarios {
        args.only.iter().try_for_each(|bug| bug.check(scenario))?;
        if scenario.uses_rabbitmq() {
            args.broker.prepare(scenario, simulate)?;
        }
    }

    let scenarios = &selection.scenarios;
    let bugs = selected_bugs(args, scenarios);
    let planted_homes = bugs::plant_patches(&bugs, streams)?;
    broker::announce_boot(scenarios, streams)?;
    let gate_plan = args.follows_gate().then(|| plan_of_gate(scenarios));
    let seeds = gate_plan.as_ref().map_or(args.seeds, |plan| args.seeds.min(plan.len() as u64));

    let mut tasks: Vec<Task> = bugs.iter().map(|bug| Task::Bug(*bug)).collect();
    if !args.no_control {
        tasks.extend((1..=seeds).map(Task::Control));
    }
    let limits = Limits { seeds, cpu: args.budget };
    let state = HuntState { simulate, interrupt, scenarios, gate_plan, planted_homes, limits };
    let workers = pool::workers(broker::jobs(args.jobs, &selection.scenarios));
    let mut reporter = HuntReporter { format: args.message_format, seeds, control: Vec::new(), caught: Vec::new() };
    let _silence = PanicSilencer::install();
    state.run(&tasks, workers, |hunted, done| reporter.add_result(hunted, done, tasks.len(), streams))?;
    reporter.finish(bugs.len(), args, streams)
}

fn selected_bugs(args: &HuntArgs, scenarios: &[Scenario]) -> Vec<Bug> {
    if !args.only.is_empty() {
        return args.only.clone();
    }
    if args.follows_gate() {
        return Bug::of_rabbitmq().collect();
    }
    let can_plant = |bug: &Sabotage| scenarios.iter().all(|scenario| scenario.broker.can_plant(*bug));
    let upgrades = scenarios.iter().any(|scenario| scenario.from.is_some());
    let bugs = Sabotage::ALL.into_iter().filter(can_plant);
    bugs.filter(|bug| upgrades || !hunt::needs_an_upgrade(*bug)).map(Bug::Sabotage).collect()
}

/// Returns the runs of a gate that uses each scenario's own seeds.
fn plan_of_gate(scenarios: &[Scenario]) -> Vec<PlannedRun> {
    let seeds = scenarios.iter().map(|scenario| scenario.run.seeds);
    let seeds: Vec<_> =
        seeds.map(|own| Seeds { stored: Vec::new(), first: own.from, count: Some(own.count) }).collect();
    plan(&seeds, Order::BySeed)
}

fn list(args: &HuntArgs, streams: &mut Streams<'_>) -> CommandResult {
    let bugs: Vec<Bug> = if args.is_for_rabbitmq() { Bug::of_rabbitmq().collect() } else { Bug::of_warren().collect() };
    for bug in bugs {
        match args.message_format {
            MessageFormat::Human if args.is_for_rabbitmq() => {
                writeln!(streams.out, "{:<36} {}", bug.name(), bug.describe())?;
            }
            MessageFormat::Human => {
                let catchers = streams.out_style.faint(&format!("breaks {}", bug.caught_by().join(", ")));
                writeln!(streams.out, "{:<24} {}\n{:24} {catchers}", bug.name(), bug.describe(), "")?;
            }
            MessageFormat::Json => {
                let object = json!({ "bug": bug.name(), "sentence": bug.describe(), "caught_by": bug.caught_by() });
                writeln!(streams.out, "{object}")?;
            }
        }
    }
    Ok(Exit::Pass)
}

/// The state shared by the worker threads.
struct HuntState<'a> {
    simulate: &'a dyn Simulate,
    interrupt: &'a Interrupt,
    scenarios: &'a [Scenario],
    /// The runs to make, if not successive seeds.
    gate_plan: Option<Vec<PlannedRun>>,
    planted_homes: BTreeMap<&'static str, PathBuf>,
    limits: Limits,
}

impl HuntState<'_> {
    /// Runs `tasks` on `workers` threads. Calls `on_result` with each result and the number of finished tasks.
    fn run(
        &self,
        tasks: &[Task],
        workers: usize,
        mut on_result: impl FnMut(HuntResult, usize) -> io::Result<()>,
    ) -> io::Result<()> {
        let work = |task| self.run_task(task);
        Workers::new(workers, tasks.len()).run(work, |queue| {
            let mut done = 0;
            while let Some(event) = queue.next(|index| (!self.interrupt.asked()).then_some(tasks[index])) {
                if let Event::Finished { result: Some(hunted), .. } = event {
                    done += 1;
                    on_result(hunted, done).inspect_err(|_| self.interrupt.ask())?;
                }
            }
            Ok(())
        })
    }

    /// Runs one task. Returns `None` if the user interrupted the hunt.
    fn run_task(&self, task: Task) -> Option<HuntResult> {
        let hunted = match task {
            Task::Bug(bug) => ferret_search::hunt(bug.name(), self.limits, |seed| self.simulate(Some(bug), seed)),
            Task::Control(seed) => control(&self.simulate(None, seed)?),
        };
        (!self.interrupt.asked()).then_some(hunted)
    }

    /// Makes the run with this number, which counts from 1.
    fn simulate(&self, bug: Option<Bug>, number: u64) -> Option<Run> {
        if self.interrupt.asked() {
            return None;
        }
        let mut request = match &self.gate_plan {
            Some(plan) => {
                let PlannedRun { scenario, seed } = plan[number as usize - 1];
                RunRequest::new(&self.scenarios[scenario as usize], seed)
            }
            None => RunRequest::new(ferret_search::scenario_of(self.scenarios, number), number),
        };
        match bug {
            Some(Bug::Sabotage(bug)) => request.options.sabotage = Some(bug),
            Some(Bug::Patch(patch)) => request.planted_home = Some(&self.planted_homes[patch.name]),
            None => {}
        }

        let mut run = determinism::simulate_with_bug(self.simulate, request, self.interrupt);
        if let Some(home) = request.planted_home {
            run.record.replay.insert_str(0, &format!("RABBITMQ_HOME={} ", quoted(&home.to_string_lossy())));
        }
        Some(run)
    }
}

/// Collects and prints the results of finished tasks.
struct HuntReporter {
    format: MessageFormat,
    /// The limit on the runs for each bug.
    seeds: u64,
    control: Vec<HuntResult>,
    caught: Vec<HuntResult>,
}

impl HuntReporter {
    fn add_result(&mut self, hunted: HuntResult, done: usize, all: usize, streams: &mut Streams<'_>) -> io::Result<()> {
        if streams.progress {
            write!(streams.err, "{CLEAR_LINE}")?;
        }
        if hunted.bug.is_some() {
            match self.format {
                MessageFormat::Human => writeln!(streams.out, "{}", row(&hunted, streams.out_style))?,
                MessageFormat::Json => writeln!(streams.out, "{}", json!(hunted))?,
            }
            streams.out.flush()?;
            self.caught.push(hunted);
        } else {
            self.control.push(hunted);
        }
        if streams.progress {
            write!(streams.err, "{done} of {all} done")?;
            streams.err.flush()?;
        }
        Ok(())
    }

    fn finish(self, bugs: usize, args: &HuntArgs, streams: &mut Streams<'_>) -> CommandResult {
        if streams.progress {
            write!(streams.err, "{CLEAR_LINE}")?;
        }
        let missed: Vec<&str> =
            self.caught.iter().filter(|one| one.catch.is_none()).filter_map(|one| one.bug).collect();
        let alarms: Vec<_> = self.control.iter().filter_map(|one| one.catch.as_ref()).collect();
        let unfinished: Vec<&String> = self.control.iter().flat_map(|one| &one.unfinished).collect();
        let expected = if args.no_control { 0 } else { self.seeds };
        let complete = self.caught.len() == bugs && self.control.len() as u64 == expected;
        let control_summary = ControlSummary::of(&self.control);
        let ControlSummary { cpu_seconds: cpu, virtual_seconds: simulated, .. } = control_summary;
        if let Some(path) = &args.table {
            if complete {
                table::write(path, &table::table(&self.caught, &control_summary, args.seeds))?;
            } else {
                writeln!(streams.err, "the hunt was interrupted, so the table was not updated")?;
            }
        }
        match self.format {
            MessageFormat::Json => {
                let control = json!({
                    "runs": self.control.len(), "alarms": alarms, "unfinished": unfinished,
                    "cpu_seconds": cpu, "virtual_seconds": simulated,
                });
                let control = (!args.no_control).then_some(control);
                writeln!(streams.out, "{}", json!({ "control": control, "missed": missed }))?;
            }
            MessageFormat::Human => {
                let style = streams.out_style;
                for alarm in &alarms {
                    writeln!(
                        streams.out,
                        "{}",
                        style.bad(&format!("false alarm: {}: {}", alarm.by.join(", "), alarm.why))
                    )?;
                    writeln!(streams.out, "  {}", alarm.replay)?;
                }
                for run in &unfinished {
                    writeln!(streams.out, "{}", style.warning(&format!("tested too little: {run}")))?;
                }
                let table::CpuSeconds { median, worst } = table::CpuSeconds::of(&self.caught);
                writeln!(
                    streams.out,
                    "\n{} of {bugs} caught; {median:.1} s of processor time each in the median, {worst:.1} s at worst",
                    self.caught.len() - missed.len(),
                )?;
                let runs = self.control.len();
                if args.no_control {
                    writeln!(streams.out, "control: skipped (--no-control)")?;
                } else {
                    writeln!(
                        streams.out,
                        "control: {runs} runs with nothing planted, {} alarms; {cpu:.0} s of processor time, \
                         {simulated:.0} s simulated",
                        alarms.len()
                    )?;
                }
                if !missed.is_empty() {
                    let line = format!("not caught within {} seeds: {}", self.seeds, missed.join(", "));
                    writeln!(streams.out, "{}", style.bad(&line))?;
                    writeln!(streams.out, "  {}", missed_bug_advice(args))?;
                }
            }
        }
        Ok(if !alarms.is_empty() {
            Exit::Violated
        } else if !complete {
            Exit::Incomplete
        } else if !missed.is_empty() {
            Exit::Vacuous
        } else {
            Exit::Pass
        })
    }
}

/// Returns the advice to print when a bug was not caught.
fn missed_bug_advice(args: &HuntArgs) -> String {
    if args.seeds >= DEFAULT_SEEDS {
        let budget = args.budget;
        format!(
            "this is a gap in the checkers, the faults or the load, unless the budget of {} s of CPU time was too \
             small",
            budget.as_secs()
        )
    } else {
        format!("try more seeds (--seeds {DEFAULT_SEEDS}): a miss with fewer seeds is inconclusive")
    }
}

/// Formats the result for one bug as a table row.
fn row(hunted: &HuntResult, style: Style) -> String {
    let name = hunted.bug.unwrap_or("(none)");
    let HuntResult { seeds, cpu_seconds, virtual_seconds, .. } = hunted;
    let costs = format!("{seeds:>4} seeds {cpu_seconds:>7.1} s CPU {virtual_seconds:>7.0} s virtual");
    match &hunted.catch {
        Some(catch) => {
            let has_expectation = Sabotage::from_name(name).is_some();
            let surprise = if has_expectation && hunted.is_surprising() { " (not one of those expected)" } else { "" };
            format!("{} {name:<24} {costs}  {}{surprise}", style.good("caught"), catch.by.join(", "))
        }
        None => format!("{} {name:<24} {costs}  -", style.bad("MISSED")),
    }
}
