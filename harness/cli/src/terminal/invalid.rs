//! Reports invalid and unreadable scenario files, as text and as JSON.

use std::{
    io,
    path::{Path, PathBuf},
};

use ferret_record::counted;
use ferret_scenario::{Problem, is_unrelated_file, text::problem::PROBLEMS_MAX};
use ferret_search::{gate, regressions};
use serde_json::{Value, json};
use warren_protocol::text::quoted;

use crate::{
    error::CommandError,
    files::{paths::Selection, reading::read_text},
    terminal::{
        escape::Shown,
        problem::render_problem,
        streams::{MessageFormat, Streams},
    },
};

/// The maximum number of errors shown per file. A lower limit applies to a file that does not look like a scenario.
const SHOWN_MAX: usize = 20;

const SHOWN_NON_SCENARIO_MAX: usize = 3;

/// Prints the errors of all unusable files to standard error.
pub(crate) fn report_invalid(selection: &Selection, streams: &mut Streams<'_>) -> io::Result<()> {
    for (path, error) in &selection.unreadable {
        writeln!(streams.err, "{}  {}: {error}", streams.err_style.bad("unreadable"), path.shown())?;
    }
    for path in &selection.empty {
        let what = "there is no scenario in this folder, nor below it; name another, or leave it out";
        writeln!(streams.err, "{}  {}: {what}", streams.err_style.bad("empty"), path.shown())?;
    }
    for path in &selection.orphaned_seed_files {
        let scenario = regressions::scenario_of(path);
        let what = format!("its seeds are never run: there is no {}; rename it, or remove it", scenario.shown());
        writeln!(streams.err, "{}  {}: {what}", streams.err_style.bad("stray"), path.shown())?;
    }
    for (path, problems) in &selection.invalid {
        if gate::is_policy(path) {
            let what = format!("this is a gate's policy, not a scenario: ferret gate {}", path.shown());
            writeln!(streams.err, "{}  {}: {what}", streams.err_style.bad("invalid"), path.shown())?;
            continue;
        }
        if is_definitions_file(path) {
            let what = format!(
                "these are RabbitMQ's definitions, not a scenario. To test their queues, run: ferret gate \
                 builtin:rabbitmq --definitions {}",
                quoted(&path.shown())
            );
            writeln!(streams.err, "{}  {}: {what}", streams.err_style.bad("invalid"), path.shown())?;
            continue;
        }
        let not_a_scenario = is_unrelated_file(problems);
        let shown = if not_a_scenario { SHOWN_NON_SCENARIO_MAX } else { SHOWN_MAX };
        for problem in problems.iter().take(shown) {
            writeln!(streams.err, "{}", render_problem(problem, streams.err_style))?;
        }
        let mut mistakes = counted(problems.len() as u64, "mistake");
        if problems.len() >= PROBLEMS_MAX {
            mistakes = format!("at least {mistakes}");
        }
        if problems.len() > shown {
            mistakes += &format!(", of which {} more are not shown", problems.len() - shown);
        }
        if not_a_scenario {
            mistakes += "; this does not look like a scenario at all, which is a TOML file with `version`, `name`, \
                         `[run]`, `[cluster]` and `[[queues]]`";
        }
        writeln!(streams.err, "{}  {}: {mistakes}", streams.err_style.bad("invalid"), path.shown())?;
    }
    Ok(())
}

fn is_definitions_file(path: &Path) -> bool {
    let Ok(text) = read_text(path) else { return false };
    let Ok(file) = serde_json::from_str::<Value>(&text) else { return false };
    ["queues", "exchanges", "vhosts"].iter().any(|key| file[key].is_array())
}

/// Prints the errors like [`report_invalid`]. In JSON mode, also prints one object per file to standard output.
pub(crate) fn report_invalid_as(
    selection: &Selection,
    format: MessageFormat,
    streams: &mut Streams<'_>,
) -> io::Result<()> {
    report_invalid(selection, streams)?;
    match format {
        MessageFormat::Human => Ok(()),
        MessageFormat::Json => {
            invalid_messages(selection).iter().try_for_each(|object| writeln!(streams.out, "{object}"))
        }
    }
}

/// Fails unless every file of the selection is a valid scenario. Prints the errors of the others.
pub(crate) fn require_valid(
    selection: &Selection,
    format: MessageFormat,
    streams: &mut Streams<'_>,
) -> Result<(), CommandError> {
    if selection.is_valid() {
        return Ok(());
    }
    report_invalid_as(selection, format, streams)?;
    Err(CommandError::InvalidInput)
}

fn invalid_messages(selection: &Selection) -> Vec<Value> {
    let unread =
        |path: &PathBuf, why: String| json!({ "scenario": path.shown(), "verdict": "unreadable", "explanation": why });
    let unreadable = selection.unreadable.iter().map(|(path, error)| unread(path, error.to_string()));
    let empty = selection.empty.iter().map(|path| unread(path, "there is no scenario in this folder".to_owned()));
    let stray = selection
        .orphaned_seed_files
        .iter()
        .map(|path| unread(path, "the scenario of these seeds is missing".to_owned()));
    let invalid = selection.invalid.iter().map(|(path, problems)| {
        let mut messages = problem_messages(problems);
        // A problem can be in a file that the scenario extends.
        let in_base = messages.iter_mut().zip(problems).filter(|(_, problem)| problem.path() != path.shown());
        in_base.for_each(|(message, problem)| message["file"] = problem.path().into());
        json!({ "scenario": path.shown(), "verdict": "invalid", "problems": messages })
    });
    unreadable.chain(empty).chain(stray).chain(invalid).collect()
}

/// Converts a file's errors to JSON objects.
pub(crate) fn problem_messages(problems: &[Problem]) -> Vec<Value> {
    let to_json =
        |problem: &Problem| json!({ "line": problem.line(), "message": problem.message, "help": problem.help });
    problems.iter().map(to_json).collect()
}
