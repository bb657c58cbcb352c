//! `ferret explain`: describes the events that led to a failure, or the lifecycle of one message.

use std::path::PathBuf;

use clap::Args;
use ferret_events::Nanos;
use ferret_reports::NodeLine;
use ferret_search::explain::{Lifecycle, Narrator, Replica, Story};

use crate::{
    error::{CommandResult, usage::UsageError},
    exit_status::Exit,
    files::run_folder::RunFolder,
    runner::{broker::BrokerOption, hold::HoldArg, interrupt::Interrupt, loader::Loader, simulate::Simulate},
    terminal::{
        streams::Streams,
        style::{Style, wrapped},
    },
};

const EXAMPLES: &str = "\
Examples:
  ferret explain target/ferret/latest
      Explains the worst run: the violated invariant, the lifecycle of the affected messages
      across clients, log, replicas and disks, and the faults that mattered.
  ferret explain target/ferret/latest/leader-power-loss/seed-1 --message pub-1/417
      Shows the lifecycle of one message, even in a passing run.

RUN is a folder written by `ferret run`, with run.json and history.jsonl.gz, or a parent folder.
For a parent folder, its only run or its worst failing run is explained. If it has several runs
and all pass, they are listed so that you can choose one. RUN may also be a reproducer, which is
then run. A run that kept no history is simulated again. For RabbitMQ in virtual time, the
warnings, errors and elections in the nodes' logs around the failure are printed too.

Exit codes: 0 explained · 2 no such run or message, or several runs that all pass ·
  3 invalid reproducer · 103 this build does not reproduce a run without history";

/// Log lines are shown until this long after the last event of a story, because nodes detect a fault late.
const LOG_MARGIN_NS: u64 = 5_000_000_000;
const LOG_LINES_MAX: usize = 40;

/// Explain a failure, message by message
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret explain --help` for examples and exit codes.")]
pub(crate) struct ExplainArgs {
    /// The run's folder, or a reproducer
    #[arg(value_name = "RUN", default_value = "target/ferret/latest")]
    run: PathBuf,

    /// Show the lifecycle of this message, such as `pub-1/417`
    #[arg(long, value_name = "MESSAGE")]
    message: Option<String>,

    #[command(flatten)]
    broker: BrokerOption,

    #[command(flatten)]
    hold: HoldArg,
}

pub(crate) fn explain(
    args: &ExplainArgs,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    let excerpt = |run: &RunFolder| run.excerpt(args.hold.events(), args.message.as_deref());
    let run = Loader { simulate, interrupt, packets: false }.load(&args.run, None, args.broker, excerpt, streams)?;
    let narrator = Narrator::new(&run.history);
    let message = args.message.as_deref().map(|text| narrator.message(text));
    let message = message.transpose().map_err(UsageError::UnknownMessage)?;
    let mut story = Story::explain(&narrator, &run.record, message.as_ref());
    let of_builtin_clients = run.record.figures.as_ref().and_then(|figures| figures.account.as_ref());
    let account = run.observations.as_ref().map(|it| &it.ledger).or(of_builtin_clients);
    let fates = account.map_or(&[][..], |account| &account.messages);
    let mut of_story = Vec::new();
    for life in &story.lives {
        let name = life.name.to_string();
        let retry = format!("{name} (attempt ");
        of_story.extend(fates.iter().filter(|fate| fate.message == name || fate.message.starts_with(&retry)));
    }
    story.prose.extend(of_story.into_iter().map(|fate| format!("In the end, {} {}.", fate.message, fate.detail)));
    write!(streams.out, "{}", format_story(&story, streams.out_style))?;
    write!(streams.out, "{}", format_node_logs(&story, &run.node_logs))?;
    writeln!(streams.out, "replay: {}", run.record.replay)?;
    Ok(Exit::Pass)
}

fn format_story(story: &Story, style: Style) -> String {
    let mut text = style.bad(&wrapped("", &story.headline, style.width)) + "\n";
    for paragraph in &story.prose {
        text += &format!("\n{}\n", wrapped("", paragraph, style.width));
    }
    for life in &story.lives {
        text += &lifecycle_table(life);
        text += &replica_table(life);
    }
    if let Some(broken) = &story.broken
        && !broken.witness.is_empty()
    {
        text += &format!("\nthe witness of {}\n", broken.name);
        for event in &broken.witness {
            text += &line(event.at_ns, &event.who, &event.what);
        }
    }
    for other in &story.also_explained {
        text += &format!("\n{}\n", wrapped("also violated: ", other, style.width));
    }
    text + "\n"
}

/// Formats the notable log lines from the time of the story's faults, messages and witness.
fn format_node_logs(story: &Story, logs: &[NodeLine]) -> String {
    if story.broken.is_none() && story.lives.is_empty() {
        return String::new();
    }
    let of_faults = story.faults.iter().flat_map(|fault| [fault.began_ns, fault.ended_ns]).flatten();
    let of_messages = story.lives.iter().flat_map(|life| &life.events).map(|event| event.at_ns);
    let of_witness = story.broken.iter().flat_map(|result| result.deeds()).map(|event| event.at_ns);
    let times: Vec<u64> = of_faults.chain(of_messages).chain(of_witness).collect();
    // The lines of the boot have time 0.
    let from = times.iter().min().map_or(1, |first| (*first).max(1));
    let until = times.iter().max().map_or(u64::MAX, |last| last.saturating_add(LOG_MARGIN_NS));
    let near: Vec<&NodeLine> = logs.iter().filter(|it| (from..=until).contains(&it.at_ns) && it.is_notable()).collect();
    if near.is_empty() {
        return String::new();
    }
    let mut text = "warnings, errors and elections in the logs of the nodes\n".to_owned();
    for entry in near.iter().take(LOG_LINES_MAX) {
        text += &line(entry.at_ns, &entry.node, &format!("{} {}", entry.level, entry.summary()));
    }
    if near.len() > LOG_LINES_MAX {
        text += &format!("  and {} more; the run's folder has all lines in nodes/\n", near.len() - LOG_LINES_MAX);
    }
    text + "\n"
}

fn line(at_ns: u64, who: &str, what: &str) -> String {
    format!("  {:>12.6} s  {who:<8}  {what}\n", at_ns as f64 / 1e9)
}

/// Formats the client and queue events of one message as a table.
fn lifecycle_table(life: &Lifecycle) -> String {
    let mut text = format!("\n{}: clients and queue\n", life.name);
    for event in &life.events {
        text += &line(event.at_ns, &event.who, &event.what);
    }
    text
}

/// Formats the replication of a message's log entry, with a row per step and a column per node.
fn replica_table(life: &Lifecycle) -> String {
    let Some(entry) = life.carrier.entry() else { return String::new() };
    let mut text = format!("\n{}: entry {} on each node\n", life.name, entry.index.0);
    let cell = |at: Option<Nanos>| at.map_or("-".to_owned(), |at| format!("{:.6}", at.seconds()));
    let heads: Vec<String> = life
        .replicas
        .iter()
        .map(|replica| if replica.led { format!("{} (leader)", replica.node) } else { replica.node.to_string() })
        .collect();
    let mut row = |name: &str, cells: Vec<String>| {
        let cells: Vec<String> = cells.iter().map(|cell| format!("{cell:>14}")).collect();
        text += format!("  {name:<22}{}", cells.join("")).trim_end();
        text += "\n";
    };
    row("", heads);
    let replicas = &life.replicas;
    row("appended", replicas.iter().map(|replica| cell(replica.appended)).collect());
    row("reported durable", replicas.iter().map(|replica| cell(replica.durable)).collect());
    row("acknowledged", replicas.iter().map(|replica| cell(replica.promised)).collect());
    row("committed", replicas.iter().map(|replica| cell(replica.committed)).collect());
    row("applied", replicas.iter().map(|replica| cell(replica.applied)).collect());
    let fates = |replica: &Replica| -> Vec<_> {
        replica.fates.iter().map(|(at, fate)| (*at, replica.node, fate.clone())).collect()
    };
    let mut fates: Vec<_> = replicas.iter().flat_map(fates).collect();
    fates.sort_by_key(|(at, node, _)| (*at, *node));
    for (at, node, fate) in fates {
        text += &line(at.0, &node.to_string(), &fate);
    }
    text
}
