//! Parses the command line, wraps the output streams, and calls the subcommand.

use std::{ffi::OsString, io::Write, path::Path};

use clap::{Arg, Command, CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind};
use ferret_scenario::text::{WithoutCommands, visible::error_lines};

use crate::{
    commands::{
        baseline, bench, check, completions, demo, diff, doctor, explain, explore, export, faults, gate, hunt, images,
        init, judge, live, load, man, merge, new, replay, run, schema, serve, shrink,
    },
    exit_status::Exit,
    files::{build_id, paths::DEFAULT_SCENARIO},
    memory, option_limits,
    overview::with_overview,
    runner::{interrupt::Interrupt, simulate::Simulate},
    terminal::{
        escape::Printable,
        streams::{MessageFormat, Streams},
        style::Style,
    },
};

const ABOUT: &str = "Tests whether RabbitMQ or your services lose messages when nodes, networks or disks fail.";

#[derive(Debug, Parser)]
#[command(name = "ferret", version, about = ABOUT, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    verb: CliCommand,
}

#[derive(Debug, Subcommand)]
enum CliCommand {
    Demo(demo::DemoArgs),
    Doctor(doctor::DoctorArgs),
    Init(init::InitArgs),
    New(new::NewArgs),
    Run(run::RunArgs),
    Explore(explore::ExploreArgs),
    Shrink(shrink::ShrinkArgs),
    Replay(replay::ReplayArgs),
    Explain(explain::ExplainArgs),
    Diff(diff::DiffArgs),
    Export(export::ExportArgs),
    Serve(serve::ServeArgs),
    Hunt(hunt::HuntArgs),
    Gate(gate::GateArgs),
    Live(live::LiveArgs),
    Load(load::LoadArgs),
    Baseline(baseline::BaselineArgs),
    Merge(merge::MergeArgs),
    Check(check::CheckArgs),
    Faults(faults::FaultsArgs),
    Judge(judge::JudgeArgs),
    Images(images::ImagesArgs),
    Schema(schema::SchemaArgs),
    Bench(bench::BenchArgs),
    Completions(completions::CompletionsArgs),
    Man(man::ManArgs),
    #[command(hide = true)]
    Node(live::NodeArgs),
}

/// Returns the definition of the command line.
pub(super) fn command() -> Command {
    with_overview(Cli::command())
}

/// Runs the command line `args` (the program's name first) and returns the exit code.
///
/// `interrupt` signals that the user wants to stop. `simulate` runs the scenarios.
pub fn execute(
    args: impl IntoIterator<Item = OsString>,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> Exit {
    let cli = match parse(args) {
        Ok(cli) => cli,
        // Handle `--version` here, so that the slow build id is computed only when needed.
        Err(error) if error.kind() == ErrorKind::DisplayVersion => {
            // Ignore errors: if the stream is closed, they cannot be reported.
            let _ = writeln!(streams.out, "{}", build_id::version());
            return Exit::Pass;
        }
        Err(error) => {
            let (target, style): (&mut dyn Write, Style) =
                if error.use_stderr() { (streams.err, streams.err_style) } else { (streams.out, streams.out_style) };
            let render = || if style.colour { error.render().ansi().to_string() } else { error.render().to_string() };
            // An error quotes the argument, which can be a URL, or any other text.
            let text = if error.use_stderr() { safe_usage_error(&error, render) } else { render() };
            // Ignore errors: if the stream is closed, they cannot be reported.
            let _ = write!(WithoutCommands::text(target), "{text}");
            return if error.use_stderr() { Exit::Usage } else { Exit::Pass };
        }
    };
    // Input files are untrusted. Escape control characters in human-readable output, even if it goes to a pipe or a CI
    // log. Machine-readable output is left unchanged.
    let Streams { out, err, out_style, err_style, progress } = streams;
    let out_style = *out_style;
    let err_style = *err_style;
    let progress = *progress;
    let printable =
        |stream| if err_style.colour || progress { Printable::new(stream) } else { Printable::plain(stream) };
    let mut err = WithoutCommands::text(printable(&mut **err));
    let format = match &cli.verb {
        CliCommand::Run(args) => args.format(),
        CliCommand::Gate(args) => args.format(),
        CliCommand::Hunt(args) => args.format(),
        CliCommand::Explore(args) => args.message_format,
        CliCommand::Judge(args) if !args.is_human_readable() => MessageFormat::Json,
        _ => MessageFormat::Human,
    };
    // These commands print file formats, which must not be altered.
    let prints_file = matches!(cli.verb, CliCommand::Export(_) | CliCommand::Schema(_) | CliCommand::Completions(_));
    let mut escaped_out;
    let out: &mut dyn Write = if prints_file || format == MessageFormat::Json {
        &mut **out
    } else {
        escaped_out = if out_style.colour { Printable::new(&mut **out) } else { Printable::plain(&mut **out) };
        &mut escaped_out
    };
    let mut filtered_out;
    let out: &mut dyn Write = if prints_file {
        out
    } else {
        filtered_out =
            if format == MessageFormat::Json { WithoutCommands::json(out) } else { WithoutCommands::text(out) };
        &mut filtered_out
    };
    let streams = &mut Streams { out, err: &mut err, out_style, err_style, progress };
    if matches!(cli.verb, CliCommand::Judge(_) | CliCommand::Live(_) | CliCommand::Load(_)) {
        memory::interrupt_at_shortage(interrupt);
    }
    interrupt.set_exits_at_once(matches!(
        cli.verb,
        CliCommand::Baseline(_)
            | CliCommand::Check(_)
            | CliCommand::Init(_)
            | CliCommand::Merge(_)
            | CliCommand::New(_)
    ));

    let result = match cli.verb {
        CliCommand::Demo(args) => {
            let call = |line, streams: &mut Streams<'_>| execute(line, simulate, interrupt, streams);
            demo::demo(&args, &call, interrupt, streams)
        }
        CliCommand::Doctor(args) => doctor::doctor(&args, streams),
        CliCommand::Init(args) => init::init(&args, streams),
        CliCommand::New(args) => new::new(&args, streams),
        CliCommand::Run(args) => run::run(&args, simulate, interrupt, streams),
        CliCommand::Explore(args) => explore::explore(&args, simulate, interrupt, streams),
        CliCommand::Shrink(args) => shrink::shrink(&args, simulate, interrupt, streams),
        CliCommand::Replay(args) => replay::replay(&args, simulate, interrupt, streams),
        CliCommand::Explain(args) => explain::explain(&args, simulate, interrupt, streams),
        CliCommand::Diff(args) => diff::diff(&args, simulate, interrupt, streams),
        CliCommand::Export(args) => export::export(&args, simulate, interrupt, streams),
        CliCommand::Serve(args) => serve::serve(&args, interrupt, streams),
        CliCommand::Hunt(args) => hunt::hunt(&args, simulate, interrupt, streams),
        CliCommand::Gate(args) => gate::gate(&args, simulate, interrupt, streams),
        CliCommand::Baseline(args) => baseline::baseline(&args, streams),
        CliCommand::Live(args) => {
            let find_seed =
                |scenario: &_, record: &_| live::find_reproducing_seed(simulate, scenario, record, interrupt);
            live::live(&args, &find_seed, interrupt, streams)
        }
        CliCommand::Load(args) => load::load(&args, interrupt, streams),
        CliCommand::Node(args) => live::node(args),
        CliCommand::Merge(args) => merge::merge(&args, streams),
        CliCommand::Check(args) => check::check(&args, simulate, streams),
        CliCommand::Faults(_) => faults::faults(streams),
        CliCommand::Judge(args) => judge::judge(&args, interrupt, streams),
        CliCommand::Images(args) => images::images(&args, interrupt, streams),
        CliCommand::Schema(args) => schema::schema(&args, streams),
        CliCommand::Completions(args) => completions::completions(&args, command(), streams),
        CliCommand::Man(args) => man::man(&args, command(), streams),
        CliCommand::Bench(args) => bench::bench(&args, simulate, interrupt, streams),
    };
    for note in simulate.end_command() {
        // Ignore errors: if the stream is closed, they cannot be reported.
        let _ = writeln!(streams.err, "note: {note}");
    }
    match result.unwrap_or_else(|error| error.report(format, streams)) {
        // Some commands ignore a run without a result, such as a control run of a hunt.
        Exit::Pass if memory::runs::has_unfinished() => Exit::Incomplete,
        exit => exit,
    }
}

/// Returns the text of an error in the arguments. It has no colours if an argument must be escaped or shortened.
fn safe_usage_error(error: &clap::Error, styled: impl Fn() -> String) -> String {
    let plain = ferret_live::mask_urls_in(&error.render().to_string());
    let safe = error_lines(&plain);
    if safe == plain { ferret_live::mask_urls_in(&styled()) } else { safe }
}

/// Parses the command line. If the current folder has the default scenario, the commands that take one need no path.
fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Cli, clap::Error> {
    const VERBS: [&str; 5] = ["run", "explore", "check", "shrink", "live"];
    let with_default = |argument: Arg| match argument.get_id().as_str() {
        "path" | "paths" => argument.required(false).default_value(DEFAULT_SCENARIO),
        _ => argument,
    };
    let mut command = command();
    if Path::new(DEFAULT_SCENARIO).is_file() {
        let takes_scenario = |verb: &Command| VERBS.contains(&verb.get_name());
        command =
            command.mut_subcommands(|verb| if takes_scenario(&verb) { verb.mut_args(with_default) } else { verb });
    }
    let matches = command.try_get_matches_from_mut(args)?;
    option_limits::check(&mut command, &matches)?;
    Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
}
