//! `ferret check`: validates scenario and policy files without running them.

use std::{io, path::PathBuf};

use clap::Args;
use ferret_reports::Verdict;
use warren_types::text::quoted;

use crate::{
    cli::{
        commands::gate::inputs::{ErrorOutput, read_policy},
        exit,
        files::paths::Selection,
        terminal::{
            escape::Shown,
            invalid::{NOTHING_FOUND, pluralize, report_invalid},
            refusal::refuse,
            streams::{MessageFormat, Streams},
            style::wrapped,
        },
    },
    gate,
    scenario::{Scenario, findings::Severity},
    visible,
};

const EXAMPLES: &str = "\
Examples:
  ferret check my.toml
  ferret check scenarios          every .toml file below the folder

Each error is shown with its line and how to fix it, up to 20 per file.
Settings that can lose messages, such as classic queues and automatic acks, get a warning.
Exit codes: 0 all are valid; 3 some are not, or a folder has none; 4 no scenario was found at all;
100 every run would fail, by a finding that `[expect] findings` sets to \"fail\".";

/// Validate scenario files and gate policies without running them
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CheckArgs {
    /// Scenario files, policies (`gate.toml`, `NAME.gate.toml`), or folders to search for scenarios
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
}

pub(crate) fn check(args: &CheckArgs, streams: &mut Streams<'_>) -> io::Result<u8> {
    let (policies, paths): (Vec<PathBuf>, Vec<PathBuf>) =
        args.paths.iter().cloned().partition(|path| path.is_file() && gate::is_policy(path));
    let mut valid = true;
    for path in &policies {
        let audience = ErrorOutput { format: MessageFormat::Human, annotate: false };
        match read_policy(path, audience, streams)? {
            Ok(_) => {
                writeln!(streams.out, "{}  {}  a policy for `ferret gate`", streams.out_style.good("ok"), path.shown())?
            }
            Err(_) => valid = false,
        }
    }
    if paths.is_empty() {
        return Ok(if valid { exit::PASS } else { exit::INVALID_SCENARIO });
    }
    let selection = Selection::read_for_any_clients(&paths);
    if selection.is_empty() {
        return refuse(NOTHING_FOUND, exit::NOTHING_SELECTED, MessageFormat::Human, streams);
    }
    let mut code = exit::PASS;
    for scenario in &selection.scenarios {
        let (risks, fails) = describe_risks(scenario, streams.out_style.width);
        if fails {
            code = Verdict::Violated.exit_code();
        }
        let steps = pluralize(scenario.steps.len() as u64, "step");
        let nodes = pluralize(scenario.cluster.nodes, "node");
        writeln!(
            streams.out,
            "{}  {}  {nodes}, {steps}, {:?}",
            if fails { streams.out_style.bad("fails") } else { streams.out_style.good("ok") },
            scenario.path,
            scenario.run.duration
        )?;
        if scenario.needs_application() {
            writeln!(
                streams.out,
                "    note: it needs an application: ferret live {} -- COMMAND",
                quoted(&scenario.path)
            )?;
        }
        write!(streams.out, "{risks}")?;
        for lost in scenario.lost_letters() {
            writeln!(streams.out, "    note: {}", visible::escape_line(&lost))?;
        }
    }
    report_invalid(&selection, streams)?;
    Ok(if valid && selection.is_valid() { code } else { exit::INVALID_SCENARIO })
}

/// Returns a paragraph for each setting that can lose messages, and whether any such setting would fail every run.
fn describe_risks(scenario: &Scenario, width: usize) -> (String, bool) {
    let severities = scenario.severities();
    let (mut text, mut any_fails) = (String::new(), false);
    for risk in scenario.risks() {
        let is_strict = severities.get(risk.finding) == Some(&Severity::Fail);
        let fails = is_strict && risk.is_certain;
        any_fails |= fails;
        let outlook = if is_strict && !fails { " A run in which this happens fails." } else { "" };
        let line = format!("{}: {}{outlook}", risk.finding, visible::escape_line(&risk.explanation));
        text += &wrapped(if fails { "    failure: " } else { "    warning: " }, &line, width);
        text.push('\n');
    }
    (text, any_fails)
}
