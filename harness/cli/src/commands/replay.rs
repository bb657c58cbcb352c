//! `ferret replay`: reruns a reproducer deterministically, and optionally prints node events and logs.

mod program;

use std::{io, path::PathBuf, time::Duration};

use clap::Args;
use ferret_app::{Observations, present_images, programs_hash};
use ferret_engine::{FinishedRun, RunOptions, progress::Progress};
use ferret_events::Nanos;
use ferret_reports::{Verdict, summarize_stacks};
use ferret_scenario::{Repro, Scenario, duration};
use ferret_search::explain::Narrator;
use ferret_virtual_time::Reuse;

use crate::{
    error::{CommandError, CommandResult, argument::ArgumentError, usage::UsageError},
    exit_status::Exit,
    files::{build_id::build_id, paths::Selection, programs::ProgramFile, reading::read_text},
    runner::{
        broker::{self, BrokerOption, UpgradeOption},
        interrupt::Interrupt,
        run_thread::{simulate_and_time, simulate_on_new_thread},
        simulate::{RunRequest, Simulate},
        stacks::add_stacks,
    },
    terminal::{
        application::stack_lines,
        failure::failure,
        invalid::require_valid,
        outcome::{self, Listing, verdict_name},
        streams::{MessageFormat, Streams},
    },
};

const EXAMPLES: &str = "\
Examples:
  ferret replay orders-17.repro.toml
      Reruns it and checks for the same violation and trace hash. If the code or the file has
      changed, reports the change and whether the violation still occurs.
  ferret replay orders-17.repro.toml --node n2
      Also prints all events of n2: the entries that it appended, synced, acknowledged and applied.
  ferret replay orders-17.repro.toml --log --until 14.2s
      Also prints the brokers' logs, up to that virtual time.
  ferret replay orders-17.repro.toml --node n2 --log --until 14.2s
      Prints the events and the log of one node.
  ferret replay orders-17.repro.toml --broker rabbitmq
      Uses the installed RabbitMQ, even if the file is for another version or for Warren.
  ferret replay out/differences/1-ack-becomes-nack-quorum.toml
      Runs a program from `ferret gate --against` on both releases, and prints what still differs.

Exit codes: 100 violated again · 0 fixed: the run passes on another build or broker ·
104 the run passes, but the file was edited or names no build, or only the same version of RabbitMQ
was under test · 103 the same build produced a different run ·
the run's own code if the build or the file changed and the run fails for another reason ·
5 interrupted · 2, 3, 4 as in `ferret run`";

/// Replay a reproducer from `ferret shrink`, or a difference from `ferret gate --against`
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret replay --help` for examples and exit codes.")]
pub(crate) struct ReplayArgs {
    /// The reproducer
    #[arg(value_name = "FILE")]
    path: PathBuf,

    /// Stop at this virtual time and print the preceding events; the run gets no verdict
    #[arg(long, value_name = "TIME", value_parser = virtual_time)]
    until: Option<Duration>,

    /// Print all events of this node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,

    /// Print the brokers' logs; with `--node`, only that node's log
    #[arg(long)]
    log: bool,

    #[command(flatten)]
    broker: BrokerOption,

    #[command(flatten)]
    upgrade: UpgradeOption,
}

fn virtual_time(text: &str) -> Result<Duration, ArgumentError> {
    duration(text).map_err(|error| ArgumentError::VirtualTime { what: error.label, help: error.help })
}

/// The number of events printed before the `--until` time if `--node` is not given.
const LAST_EVENTS: usize = 30;

pub(crate) fn replay(
    args: &ReplayArgs,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    if let Some(parsed) = read_text(&args.path).ok().and_then(|text| ProgramFile::parse(&text)) {
        if args.until.is_some()
            || args.node.is_some()
            || args.log
            || args.broker.broker.is_some()
            || args.upgrade.is_given()
        {
            return Err(UsageError::OptionWithProgram.into());
        }
        let (file, steps) = parsed.map_err(|error| CommandError::InvalidProgram { path: args.path.clone(), error })?;
        return program::replay_program(&args.path, &file.against, &steps, simulate, interrupt, streams);
    }

    let mut selection = Selection::read(std::slice::from_ref(&args.path));
    require_valid(&selection, MessageFormat::Human, streams)?;
    let [written] = &selection.scenarios.clone()[..] else {
        return Err(CommandError::NotOneScenario(args.path.clone()));
    };
    let repro = written.repro.as_ref().ok_or_else(|| UsageError::NotReproducer(args.path.clone()))?;
    args.upgrade.select(&mut selection);
    args.broker.select(&mut selection);
    require_valid(&selection, MessageFormat::Human, streams)?;
    args.broker.prepare(&mut selection.scenarios[0], simulate)?;
    let scenario = &selection.scenarios[0];
    let cluster = scenario.cluster;
    if let Some(node) = &args.node
        && !cluster.node_ids().chain(cluster.spare_ids()).any(|known| known.to_string() == *node)
    {
        let last = cluster.nodes + cluster.spares;
        return Err(UsageError::UnknownNode { node: node.clone(), last }.into());
    }
    broker::announce_boot([scenario], streams)?;
    let options = RunOptions { until: args.until, log: args.log, ..RunOptions::default() };
    let request = RunRequest::new(scenario, scenario.run.seeds.from).with_options(options);
    let progress = Progress::default();
    let mut simulated = simulate_and_time(simulate, request, interrupt, &progress).simulated;
    print_events(args, &simulated, streams)?;
    let reached = progress.virtual_time();
    if interrupt.asked() {
        writeln!(streams.out, "interrupted at {:.3} s; nothing is judged", reached.as_secs_f64())?;
        return Ok(Exit::Incomplete);
    }
    if crate::memory::runs::is_out_of_memory(&simulated.record) {
        return Err(crate::error::CommandError::OutOfMemory);
    }
    // A run that crashed, or finished before the `--until` time, is complete and gets a verdict.
    let whole = simulated.record.verdict() == Verdict::Internal || simulated.record.panicked();
    if !whole && args.until.is_some_and(|until| reached >= until) {
        writeln!(streams.out, "stopped at {:.3} s, as asked; nothing is judged", reached.as_secs_f64())?;
        return Ok(Exit::Pass);
    }
    add_stacks(simulate, request, &mut simulated, interrupt);
    let reuse = if scenario.uses_rabbitmq() { Reuse::Nothing } else { request.reuse };
    let run_again = || simulate_on_new_thread(simulate, RunRequest { reuse, ..request }, interrupt).record.trace_hash;
    let is_unchanged = || repro.build == build_id() && !repro.was_edited(&written.text);
    let trace = &simulated.record.trace_hash;
    let change = match &scenario.application.programs_hash {
        _ if scenario.broker != written.broker => Some(OutsideChange::Broker {
            then: broker::describe(&written.broker),
            now: broker::describe(&scenario.broker),
        }),
        _ if let Some(change) = changed_image(scenario) => Some(change),
        Some(hash) if *hash != programs_hash(scenario) => Some(OutsideChange::Code),
        // The hash covers neither libraries nor the environment. A change there gives a new trace that repeats.
        Some(_) if *trace != repro.trace && is_unchanged() && run_again() == *trace => Some(OutsideChange::Environment),
        // Only a new boot shows that the new trace does not depend on chance.
        None if scenario.uses_rabbitmq() && *trace != repro.trace && is_unchanged() && run_again() == *trace => {
            Some(OutsideChange::Machine)
        }
        _ => None,
    };
    report_outcome(repro, &written.text, change.as_ref(), &simulated, streams)
}

fn changed_image(scenario: &Scenario) -> Option<OutsideChange> {
    present_images(scenario).into_iter().find_map(|(name, image)| {
        let then = scenario.application.image_ids.get(name).filter(|then| **then != image.id)?;
        Some(OutsideChange::Image { name: name.to_owned(), then: then.clone() })
    })
}

/// A change outside the reproducer and outside Ferret, which explains another trace.
#[derive(PartialEq)]
enum OutsideChange {
    Broker { then: String, now: String },
    Image { name: String, then: String },
    Code,
    Environment,
    Machine,
}

impl OutsideChange {
    fn describe(&self) -> String {
        match self {
            Self::Broker { then, now } => format!("the file is for {then}, but this run is on {now}"),
            Self::Image { name, then } => format!("the image {name} has changed since; its id was {then}"),
            Self::Code => "the application's code has changed since".to_owned(),
            Self::Environment => "the application's libraries, files or environment have changed since".to_owned(),
            Self::Machine => "the machine or the installation of RabbitMQ has changed since".to_owned(),
        }
    }
}

/// Prints the requested events and log lines in time order.
fn print_events(
    args: &ReplayArgs,
    simulated: &FinishedRun<Option<Observations>>,
    streams: &mut Streams<'_>,
) -> io::Result<()> {
    let narrator = Narrator::new(&simulated.history);
    let mut lines: Vec<(Nanos, String)> = Vec::new();
    let shows_last_events = args.until.is_some() && !args.log;
    if args.node.is_some() || shows_last_events {
        let all = narrator.events().filter(|event| args.node.as_ref().is_none_or(|node| event.who == *node));
        let events: Vec<_> = all.collect();
        let skip = if args.node.is_some() { 0 } else { events.len().saturating_sub(LAST_EVENTS) };
        lines.extend(
            events
                .into_iter()
                .skip(skip)
                .map(|event| (Nanos(event.at_ns), format!("{:<8}  {}", event.who, event.what))),
        );
    }
    for line in simulated.log.iter().filter(|_| args.log) {
        let machine = simulated.machines.get(line.machine.0 as usize).map_or("?", String::as_str);
        if args.node.as_ref().is_none_or(|node| machine == node) {
            lines.push((line.at, format!("{machine:<8}  {:<5} {}", line.level, line.text)));
        }
    }
    lines.sort_by_key(|(at, _)| *at);
    for (at, line) in lines {
        writeln!(streams.out, "{:>12.6} s  {line}", at.seconds())?;
    }
    Ok(())
}

fn report_outcome(
    repro: &Repro,
    text: &str,
    outside_change: Option<&OutsideChange>,
    simulated: &FinishedRun<Option<Observations>>,
    streams: &mut Streams<'_>,
) -> CommandResult {
    let record = &simulated.record;
    let style = streams.out_style;
    let same_trace = record.trace_hash == repro.trace;
    // If either build id is unknown, the builds cannot be compared.
    let unknown = [repro.build.as_str(), build_id()].iter().any(|build| matches!(*build, "" | "unknown"));
    let same_build = repro.build == build_id();
    let edited = repro.was_edited(text);
    let still_violated = record.violated().any(|result| result.name == repro.violates);
    if let Some(broker) = record.broker_label() {
        writeln!(streams.out, "on {broker}")?;
    }
    writeln!(streams.out, "{}", outcome::run_line(record, record.scenario.name.len(), style))?;
    write!(streams.out, "{}", failure(record, "", false, style))?;
    let stacks = simulated.observations.as_ref().map_or(&[][..], |it| &it.application.stacks);
    write!(streams.out, "{}", stack_lines(&summarize_stacks(record, stacks), "  ", true))?;
    write!(streams.out, "{}", outcome::warnings([record], Listing::Brief, style))?;
    let name = &repro.violates;
    let mut changes = Vec::from_iter(outside_change.map(OutsideChange::describe));
    // Neither another machine nor another build of Ferret can fix a bug of RabbitMQ.
    let has_same_rabbitmq = record.simulated_rabbitmq().is_some()
        && simulated.observations.is_none()
        && outside_change.is_none_or(|change| *change == OutsideChange::Machine);
    if edited {
        changes.push("the file was edited since it was written".to_owned());
    }
    if unknown {
        changes.push("the code may have changed since (the file's [repro] names no build)".to_owned());
    } else if !same_build {
        changes.push(format!("the code has changed since (build {} then, {} now)", repro.build, build_id()));
    }
    let changed = changes.join(", and ");
    let (text, exit) = match (same_trace, still_violated) {
        (true, true) => {
            let although = match outside_change {
                _ if edited => ", although the file was edited since it was written".to_owned(),
                Some(change @ OutsideChange::Image { .. }) => format!(", although {}", change.describe()),
                _ => String::new(),
            };
            let text = format!(
                "reproduced to the byte: {name} is violated again, with the trace hash {}{although}",
                repro.trace
            );
            (style.bad(&text), Exit::Violated)
        }
        (false, true) if !changed.is_empty() => {
            let text = format!("{changed}: another trace, but {name} is still violated");
            (style.bad(&text), Exit::Violated)
        }
        (_, false) if unknown && record.verdict() == Verdict::Pass => {
            let text = format!(
                "{changed}: {name} is not violated, but this does not prove a fix; shrink the failing seed again"
            );
            (style.warning(&text), Exit::Vacuous)
        }
        // The edit may have removed the trigger of the violation.
        (_, false) if edited && record.verdict() == Verdict::Pass => {
            let text = format!(
                "{changed}: {name} is not violated, but this does not prove a fix; if the edit is intended, give \
                 the file to `ferret run`"
            );
            (style.warning(&text), Exit::Vacuous)
        }
        (_, false) if has_same_rabbitmq && !changed.is_empty() && record.verdict() == Verdict::Pass => {
            let text = format!(
                "{changed}: {name} is not violated, but this does not prove a fix, because RabbitMQ's version is the \
                 same; try other seeds with `ferret run`"
            );
            (style.warning(&text), Exit::Vacuous)
        }
        (_, false) if !changed.is_empty() && record.verdict() == Verdict::Pass => {
            (style.good(&format!("{changed}: {name} is not violated any more")), Exit::Pass)
        }
        // The run failed for another reason, and may not have reached the original violation.
        (_, false) if !changed.is_empty() => {
            let word = verdict_name(record.verdict());
            let text = format!("{changed}: {name} was not reproduced, but the run did not pass: {word}");
            (style.bad(&text), record.verdict().into())
        }
        _ => {
            // Older reproducers have no text hash, so edits cannot be detected.
            let or = if repro.text_hash.is_empty() { ", or the file was edited" } else { "" };
            let text = format!(
                "not deterministic{or}: the same build gave the trace hash {}, not {}, and {name} is {}violated",
                record.trace_hash,
                repro.trace,
                if still_violated { "" } else { "not " }
            );
            (style.bad(&text), record.verdict().max(Verdict::NotDeterministic).into())
        }
    };
    writeln!(streams.out, "{text}")?;
    Ok(exit)
}
