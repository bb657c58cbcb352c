//! `ferret check`: validates scenario and policy files without running them.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::atomic::AtomicBool,
};

use clap::Args;
use ferret_app::program_problems;
use ferret_record::counted;
use ferret_scenario::{Scenario, Setting, findings::Severity, text::visible};
use ferret_search::gate;
use ferret_virtual_time::{SupportError, left_out};
use warren_protocol::text::quoted;

use crate::{
    commands::gate::{
        inputs::ErrorOutput,
        validated::{GateInputs, GateOptions},
    },
    error::{CommandError, CommandResult},
    exit_status::Exit,
    files::{paths::Selection, reading::read_text},
    runner::{
        broker::{self, BrokerOption, Refusal, UpgradeOption},
        simulate::Simulate,
    },
    terminal::{
        escape::Shown,
        invalid::report_invalid,
        streams::{MessageFormat, Streams},
        style::wrapped,
    },
};

const EXAMPLES: &str = "\
Examples:
  ferret check my.toml
  ferret check scenarios          every .toml file below the folder

Each error is shown with its line and how to fix it, up to 20 per file.
Settings that can lose messages, such as classic queues and automatic acks, get a warning.
So do steps that the load is too short for, and keys that a run changes or ignores. So does a
missing program or RabbitMQ, except in a policy: it is refused whenever `ferret gate` would refuse it.
Exit codes: 0 all are valid; 3 some are not, or a folder has none; 4 no scenario was found at all;
100 every run would fail, by a finding that `[expect] findings` sets to \"fail\".";

/// Validate scenario files and gate policies without running them
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CheckArgs {
    /// Scenario files, policies (`gate.toml`, `NAME.gate.toml`), or folders to search; the default is ./ferret.toml
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,

    #[command(flatten)]
    broker: BrokerOption,

    #[command(flatten)]
    upgrade: UpgradeOption,
}

pub(crate) fn check(args: &CheckArgs, simulate: &dyn Simulate, streams: &mut Streams<'_>) -> CommandResult {
    let (policies, paths): (Vec<PathBuf>, Vec<PathBuf>) = args.paths.iter().cloned().partition(|path| is_policy(path));
    let mut valid = true;
    for path in &policies {
        valid &= check_policy(path, args.broker, simulate, streams)?;
    }
    if paths.is_empty() {
        return Ok(if valid { Exit::Pass } else { Exit::InvalidInput });
    }
    let mut selection = Selection::read_for_any_clients(&paths);
    args.broker.admit(&mut selection);
    args.upgrade.select(&mut selection);
    args.broker.select(&mut selection);
    if selection.is_empty() {
        return Err(CommandError::NothingFound);
    }
    let mut exit = Exit::Pass;
    for scenario in &selection.scenarios {
        if let Err(refusal) = broker::check_steps_and_thresholds(scenario) {
            writeln!(streams.err, "{}  {}: {refusal}", streams.err_style.bad("invalid"), scenario.path)?;
            valid = false;
            continue;
        }
        let obstacles = obstacles(scenario, args, simulate);
        if let Some(refusal) = obstacles.iter().find(|refusal| refusal.is_invalid_setting()) {
            writeln!(streams.err, "{}  {refusal}", streams.err_style.bad("invalid"))?;
            valid = false;
            continue;
        }
        let Risks { text: risks, fails } = describe_risks(scenario, streams.out_style.width);
        if fails {
            exit = Exit::Violated;
        }
        let steps = counted(scenario.steps.len() as u64, "step");
        let nodes = counted(scenario.cluster.nodes, "node");
        writeln!(
            streams.out,
            "{}  {}  {nodes}, {}{steps}, {:?}",
            if fails { streams.out_style.bad("fails") } else { streams.out_style.good("ok") },
            scenario.path,
            describe_application(scenario),
            scenario.run.duration
        )?;
        if scenario.needs_application() {
            writeln!(
                streams.out,
                "    note: it needs an application: ferret live {} -- COMMAND",
                quoted(&scenario.path)
            )?;
        }
        // The scenario may be meant for another machine, so it is still valid.
        for why in obstacles {
            writeln!(streams.out, "    warning: {}", visible::escape_line(&why.to_string()))?;
        }
        let differences = [
            scenario.steps_past_the_load(),
            scenario.habits_past_the_load(),
            scenario.deviations(Setting::Simulation),
            scenario.reversed_limits(),
        ];
        for difference in differences.concat() {
            let line = visible::escape_line(&difference);
            writeln!(streams.out, "{}", wrapped("    warning: ", &line, streams.out_style.width))?;
        }
        write!(streams.out, "{risks}")?;
        for entry in left_out(scenario) {
            writeln!(streams.out, "    note: left out: {}", visible::escape_line(&entry))?;
        }
        for lost in scenario.lost_letters() {
            writeln!(streams.out, "    note: {}", visible::escape_line(&lost))?;
        }
    }
    report_invalid(&selection, streams)?;
    Ok(if valid && selection.is_valid() { exit } else { Exit::InvalidInput })
}

/// Lists the reasons why this machine cannot run the scenario.
fn obstacles(scenario: &Scenario, args: &CheckArgs, simulate: &dyn Simulate) -> Vec<Refusal> {
    let refusals = program_problems(scenario).into_iter().map(|problem| Refusal::from(SupportError::from(problem)));
    let mut obstacles: Vec<Refusal> = refusals.collect();

    // The check for RabbitMQ also reports the first missing program.
    if (scenario.uses_rabbitmq() || !scenario.has_processes() && !scenario.needs_application())
        && let Err(refusal) = args.broker.prepare(&mut scenario.clone(), simulate)
        && obstacles.iter().all(|known| known.to_string() != refusal.to_string())
    {
        obstacles.push(refusal);
    }
    obstacles
}

/// Recognizes a policy by its name, or by a key that no scenario has.
fn is_policy(path: &Path) -> bool {
    let has_policy_key = |text: String| text.parse::<toml::Table>().is_ok_and(|file| file.contains_key("scenarios"));
    path.is_file() && (gate::is_policy(path) || read_text(path).is_ok_and(has_policy_key))
}

/// Returns whether `ferret gate` would start the policy on this machine.
fn check_policy(
    path: &Path,
    broker: BrokerOption,
    simulate: &dyn Simulate,
    streams: &mut Streams<'_>,
) -> Result<bool, CommandError> {
    match validate_policy(path, broker, simulate, streams) {
        Ok(()) => {}
        Err(error @ CommandError::Io(_)) => return Err(error),
        Err(error) => {
            error.report(MessageFormat::Human, streams);
            return Ok(false);
        }
    }
    writeln!(streams.out, "{}  {}  a policy for `ferret gate`", streams.out_style.good("ok"), path.shown())?;
    Ok(true)
}

fn validate_policy(
    path: &Path,
    broker: BrokerOption,
    simulate: &dyn Simulate,
    streams: &mut Streams<'_>,
) -> Result<(), CommandError> {
    let options = GateOptions::with_broker(broker);
    let inputs = GateInputs::load(path, &options, simulate, &AtomicBool::new(false), ErrorOutput::PLAIN, streams)?;

    let table = inputs.table.map(|planned| ferret_search::queue_table(&planned.plan, &[], &[]));
    for upgrade in table.iter().flat_map(|table| &table.upgrade) {
        upgrade
            .entries()
            .try_for_each(|(label, text)| writeln!(streams.out, "{label}: {}", visible::escape_line(text)))?;
    }
    for risk in table.iter().flat_map(|table| &table.risks) {
        writeln!(streams.out, "risk: {}", visible::escape_line(risk))?;
    }
    for line in table.iter().flat_map(|table| &table.rows).flat_map(|row| row.note_lines()) {
        writeln!(streams.out, "note: {}", visible::escape_line(&line))?;
    }

    let mut notes = BTreeSet::from_iter(table.iter().flat_map(|table| table.omissions()));
    notes.extend(inputs.selection.scenarios.iter().flat_map(left_out));
    for note in notes {
        writeln!(streams.out, "note: left out: {}", visible::escape_line(&note))?;
    }
    Ok(())
}

/// Formats the numbers of processes and checks, if there are any. Each instance of a process counts.
fn describe_application(scenario: &Scenario) -> String {
    let application = &scenario.application;
    let checks = counted(application.checks.len() as u64, "check");
    match application.processes.iter().map(|process| u64::from(process.count)).sum::<u64>() {
        0 if application.checks.is_empty() => String::new(),
        1 => format!("1 process, {checks}, "),
        processes => format!("{processes} processes, {checks}, "),
    }
}

/// The settings of a scenario that can lose messages.
struct Risks {
    /// A paragraph for each setting.
    text: String,
    /// Whether one of them would fail every run.
    fails: bool,
}

fn describe_risks(scenario: &Scenario, width: usize) -> Risks {
    let severities = &scenario.expect.severities;
    let mut text = String::new();
    let mut any_fails = false;
    for risk in scenario.risks() {
        let is_strict =
            severities.iter().any(|(name, severity)| name.name() == risk.finding && *severity == Severity::Fail);
        let fails = is_strict && risk.is_certain;
        any_fails |= fails;
        let outlook = if is_strict && !fails { " A run in which this happens fails." } else { "" };
        let line = format!("{}: {}{outlook}", risk.finding, visible::escape_line(&risk.explanation));
        text += &wrapped(if fails { "    failure: " } else { "    warning: " }, &line, width);
        text.push('\n');
    }
    Risks { text, fails: any_fails }
}
