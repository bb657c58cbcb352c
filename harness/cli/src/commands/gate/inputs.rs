//! Loads a gate's policy, scenarios and baseline. Errors are reported as text and, on request, as JSON or GitHub
//! annotations.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicBool},
};

use ferret_reports::{FileError, render_file_errors};
use ferret_scenario::{
    Overrides, Problem,
    failures::FailurePlan,
    text::{visible::escape_line, write_own_commands},
};
use ferret_search::{
    BaselineError, ParsedPolicy,
    gate::{Baseline, Policy},
    parse_baseline, parse_policy,
};
use ferret_virtual_time::SurveyError;
use serde_json::json;

use crate::{
    error::CommandError,
    files::{
        builtin, overridden,
        paths::{NoMatch, Selection, read_source},
        reading::read_text,
    },
    runner::{
        simulate::Simulate,
        table_plan::{TablePlanError, TablePlanner},
    },
    terminal::{
        escape::Shown,
        invalid::{problem_messages, report_invalid_as},
        problem::render_problem,
        streams::{MessageFormat, Streams},
    },
};

/// Selects the machine-readable formats in which input errors are reported, in addition to standard error.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ErrorOutput {
    pub(crate) format: MessageFormat,
    /// Whether to print GitHub annotations.
    pub(crate) annotate: bool,
}

impl ErrorOutput {
    /// Reports errors only on standard error.
    pub(crate) const PLAIN: Self = Self { format: MessageFormat::Human, annotate: false };

    pub(super) fn annotate(self, errors: &[FileError], streams: &mut Streams<'_>) -> io::Result<()> {
        if self.annotate { write_own_commands(streams.out, &render_file_errors(errors)) } else { Ok(()) }
    }
}

/// Reads and validates a policy. On failure, also prints the errors.
pub(crate) fn read_policy(
    path: &Path,
    error_output: ErrorOutput,
    streams: &mut Streams<'_>,
) -> Result<ParsedPolicy, CommandError> {
    let text = match builtin::policy(path).unwrap_or_else(|| read_text(path)) {
        Ok(text) => text,
        Err(error) => {
            writeln!(streams.err, "ferret: {}: {error}", path.shown())?;
            return Err(report_unreadable(path, &error.to_string(), error_output, streams)?);
        }
    };
    match parse_policy(&path.to_string_lossy(), &text) {
        Ok(parsed) => {
            for threshold in &parsed.policy.thresholds {
                if let Some(warning) = threshold.what.reversal() {
                    writeln!(streams.err, "warning: {}:{}: {}", path.shown(), threshold.line, escape_line(&warning))?;
                }
            }
            Ok(parsed)
        }
        Err(problems) => {
            for problem in &problems {
                writeln!(streams.err, "{}", render_problem(problem, streams.err_style))?;
            }
            error_output.annotate(&line_errors("Invalid policy", path, &problems), streams)?;
            if error_output.format == MessageFormat::Json {
                let problems = problem_messages(&problems);
                let object = json!({ "policy": path.shown(), "verdict": "invalid", "problems": problems });
                writeln!(streams.out, "{object}")?;
            }
            Err(CommandError::InvalidInput)
        }
    }
}

/// Gives the built-in scenarios of a policy its settings. If it has a table of queues and failures, this asks RabbitMQ
/// about the definitions, and returns the plan.
pub(crate) fn apply_overrides(
    parsed: &mut ParsedPolicy,
    simulate: &dyn Simulate,
    stop: &AtomicBool,
    error_output: ErrorOutput,
    streams: &mut Streams<'_>,
) -> Result<Option<Arc<FailurePlan>>, CommandError> {
    let path = PathBuf::from(&parsed.policy.path);
    let mut plan = None;
    if overridden::has_table(&parsed.policy.scenarios) {
        plan = Some(plan_table(&path, &parsed.overrides, simulate, stop, error_output, streams)?);
    }
    if parsed.overrides != Overrides::default() {
        parsed.policy.scenarios = overridden::paths(&path, &parsed.policy.scenarios, plan.as_deref());
    }
    Ok(plan)
}

fn plan_table(
    policy: &Path,
    overrides: &Overrides,
    simulate: &dyn Simulate,
    stop: &AtomicBool,
    error_output: ErrorOutput,
    streams: &mut Streams<'_>,
) -> Result<Arc<FailurePlan>, CommandError> {
    let refuse = |why: String, streams: &mut Streams<'_>| {
        let reported = writeln!(streams.err, "ferret: {}", escape_line(&why));
        reported.and_then(|()| report_unreadable(policy, &why, error_output, streams)).unwrap_or_else(CommandError::Io)
    };

    let files = overrides.table_files(|file| read_source(&policy.with_file_name(file)));
    let files = files.map_err(|error| refuse(error.to_string(), streams))?;
    overrides.inquiry(&files).map_err(|error| refuse(error.to_string(), streams))?;

    // This shows each mistake in the settings with its line.
    select_all(&[overridden::nodes_path(policy)], error_output, streams)?;

    // A closed stream is reported when the result is printed.
    let mut announce =
        |version: &str| _ = writeln!(streams.err, "asking RabbitMQ {version} about {}", escape_line(&files.path));
    match (TablePlanner { policy, overrides, simulate, stop }).plan(&files, &mut announce) {
        Ok(plan) => Ok(overridden::remember_plan(overrides, files, plan)),
        Err(TablePlanError::Survey { error: SurveyError::Interrupted, .. }) => Err(CommandError::Interrupted),
        Err(TablePlanError::Machine(refusal)) => Err(refusal.into()),
        Err(error) => Err(refuse(error.to_string(), streams)),
    }
}

/// Reports a policy that cannot be used in the formats for programs, and returns the command's error.
fn report_unreadable(
    path: &Path,
    why: &str,
    error_output: ErrorOutput,
    streams: &mut Streams<'_>,
) -> io::Result<CommandError> {
    error_output.annotate(&[file_error("Unreadable policy", path, why)], streams)?;
    if error_output.format == MessageFormat::Json {
        let object = json!({ "policy": path.shown(), "verdict": "unreadable", "explanation": why });
        writeln!(streams.out, "{object}")?;
    }
    Ok(CommandError::InvalidInput)
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadBaselineError {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error(transparent)]
    Invalid(#[from] BaselineError),
}

/// Reads and validates a baseline.
pub(crate) fn read_baseline(
    path: &Path,
    error_output: ErrorOutput,
    streams: &mut Streams<'_>,
) -> Result<Baseline, CommandError> {
    let read = || Ok(parse_baseline(&read_text(path)?)?);
    read().or_else(|error: ReadBaselineError| {
        error_output.annotate(&[file_error("No baseline", path, &error.to_string())], streams)?;
        Err(CommandError::InvalidBaseline { path: path.to_owned(), error })
    })
}

/// Loads the policy's scenarios and applies its filter. Fails if any is invalid or none matches.
pub(crate) fn select(
    policy: &Policy,
    error_output: ErrorOutput,
    streams: &mut Streams<'_>,
) -> Result<Selection, CommandError> {
    let paths = &policy.scenarios;
    if paths.is_empty() {
        return Ok(Selection::default());
    }
    let mut selection = select_all(paths, error_output, streams)?;
    if let Some((text, filter)) = &policy.filter {
        selection.apply_filter(filter, streams.err)?;
        if selection.is_empty() {
            return Err(NoMatch::new(text, paths).into());
        }
    }
    Ok(selection)
}

/// Loads the scenarios at `paths`. Fails if any is invalid or none is found.
pub(crate) fn select_all(
    paths: &[PathBuf],
    error_output: ErrorOutput,
    streams: &mut Streams<'_>,
) -> Result<Selection, CommandError> {
    let mut selection = Selection::read(paths);
    // An error in a file of the policy's `[cluster]` is the same for each built-in scenario.
    selection.unreadable.dedup_by(|(path, error), (_, earlier)| {
        overridden::is_overridden(path) && error.to_string() == earlier.to_string()
    });
    validate(selection, error_output, streams)
}

/// Fails if the selection is empty or invalid, and prints the errors of invalid files.
pub(super) fn validate(
    selection: Selection,
    error_output: ErrorOutput,
    streams: &mut Streams<'_>,
) -> Result<Selection, CommandError> {
    if selection.is_empty() {
        return Err(CommandError::NothingFound);
    }
    if !selection.is_valid() {
        report_invalid_as(&selection, error_output.format, streams)?;
        let unreadable = selection.unreadable.iter();
        let mut errors: Vec<FileError> =
            unreadable.map(|(path, error)| file_error("Unreadable scenario", path, &error.to_string())).collect();
        errors.extend(
            selection.invalid.iter().flat_map(|(path, problems)| line_errors("Invalid scenario", path, problems)),
        );
        error_output.annotate(&errors, streams)?;
        return Err(CommandError::InvalidInput);
    }
    Ok(selection)
}

fn file_error(title: &str, path: &Path, message: &str) -> FileError {
    FileError {
        file: path.to_string_lossy().into_owned(),
        line: 1,
        title: title.to_owned(),
        message: message.to_owned(),
    }
}

fn line_errors(title: &str, path: &Path, problems: &[Problem]) -> Vec<FileError> {
    let error = |problem: &Problem| FileError {
        file: problem.path().to_owned(),
        line: u32::try_from(problem.line()).unwrap_or(u32::MAX),
        ..file_error(title, path, &[&problem.message, problem.help.as_deref().unwrap_or_default()].join("\n"))
    };
    problems.iter().map(error).collect()
}
