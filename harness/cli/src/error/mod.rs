//! The errors that end a command before it has a verdict, with their messages and exit codes.

pub(crate) mod argument;
pub(crate) mod usage;

use std::{io, path::PathBuf};

use ferret_app::compose::InitError;
use ferret_live::{LiveError, LoadError, NodeError};
use ferret_reports::Verdict;
use ferret_scenario::text::visible::error_lines;
use serde_json::json;

use self::usage::UsageError;
use crate::{
    commands::{demo::StageError, gate::inputs::ReadBaselineError, live::brokers::BrokerError, merge::MergeFailure},
    exit_status::Exit,
    files::{
        paths::NoMatch, programs::ProgramFileError, run_folder::LoadRunError, stored_runs::StoredRunsError, writing,
    },
    runner::{broker::Refusal, loader::RepeatError, simulation::CannotSimulate, sweep::TooManyRuns},
    terminal::{
        escape::Shown,
        outcome::verdict_name,
        streams::{MessageFormat, Streams},
    },
};

pub(crate) type CommandResult = Result<Exit, CommandError>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    #[error(transparent)]
    Usage(#[from] UsageError),
    #[error(transparent)]
    LoadRun(#[from] LoadRunError),
    #[error("{error}; {remedy}. The results so far are printed above; the result files are incomplete")]
    ResultsNotWritten { error: io::Error, remedy: &'static str },
    #[error(transparent)]
    Load(LoadError),
    #[error(transparent)]
    Image(#[from] ferret_app::images::Error),

    /// The errors have been printed with their source lines, so this one is not printed.
    #[error("an input file is invalid")]
    InvalidInput,
    #[error("{} is not a valid baseline: {error}", path.shown())]
    InvalidBaseline { path: PathBuf, error: ReadBaselineError },
    #[error("{} is not a valid program: {error}", path.shown())]
    InvalidProgram { path: PathBuf, error: ProgramFileError },
    #[error("{}: {error}", policy.shown())]
    PolicyTooLarge { policy: PathBuf, error: TooManyRuns },
    #[error(transparent)]
    InvalidProject(#[from] InitError),
    #[error("nothing was written, because the scenario would not be valid: {}", problems.join("; "))]
    NotConvertible { problems: Vec<String> },

    #[error("no scenario found: there is no .toml file below the given folders")]
    NothingFound,
    #[error(transparent)]
    NoMatch(#[from] NoMatch),
    #[error("{} is not one scenario; name one file", .0.shown())]
    NotOneScenario(PathBuf),

    #[error(transparent)]
    StoredRuns(#[from] StoredRunsError),
    #[error("not merged: {0}")]
    NotMerged(#[from] MergeFailure),
    #[error("interrupted; nothing was written")]
    Interrupted,
    #[error("the run ran out of memory, and nothing was written: give it more, or lower its load")]
    OutOfMemory,
    #[error(transparent)]
    LoadInterrupted(LoadError),

    #[error("{} ended with \"{}\": only a passing run can be saved as a baseline", run.shown(), verdict_name(*verdict))]
    FailedBaselineRun { run: PathBuf, verdict: Verdict },
    #[error("{error}; run it again, and use the new run: {replay}")]
    NotRepeated { error: RepeatError, replay: String },

    #[error(transparent)]
    Live(#[from] LiveError),
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("the demo went wrong: {0}")]
    Demo(#[from] StageError),
    #[error("{}{}", .0, format_remedy(.0))]
    Io(#[from] io::Error),
}

impl CommandError {
    pub(crate) fn exit(&self) -> Exit {
        match self {
            Self::Usage(_) | Self::LoadRun(_) | Self::ResultsNotWritten { .. } | Self::Load(_) => Exit::Usage,
            Self::InvalidInput | Self::InvalidBaseline { .. } | Self::PolicyTooLarge { .. } => Exit::InvalidInput,
            Self::InvalidProject(_) | Self::NotConvertible { .. } | Self::InvalidProgram { .. } => Exit::InvalidInput,
            Self::NothingFound | Self::NoMatch(_) | Self::NotOneScenario(_) => Exit::NothingSelected,
            Self::StoredRuns(_) | Self::NotMerged(_) | Self::Interrupted | Self::LoadInterrupted(_) => Exit::Incomplete,
            Self::OutOfMemory => Exit::Incomplete,
            Self::Image(error) if matches!(error.problem(), ferret_app::images::Problem::Interrupted) => {
                Exit::Incomplete
            }
            Self::Image(_) => Exit::Usage,
            Self::FailedBaselineRun { verdict, .. } => Exit::from(*verdict),
            Self::NotRepeated { .. } => Exit::NotDeterministic,
            // The user can fix a missing command, an unwritable folder or a full disk.
            Self::Live(LiveError::Io { .. }) => Exit::Usage,
            Self::Live(LiveError::Conflict(conflict)) if conflict.is_of_setup() => Exit::InvalidInput,
            Self::Live(LiveError::Conflict(_)) => Exit::Undecided,
            Self::Io(error) if writing::remedy(error).is_some() => Exit::Usage,
            Self::Live(_) | Self::Node(_) | Self::Demo(_) | Self::Io(_) => Exit::Internal,
        }
    }

    /// Prints the error and returns its exit code. If a stream fails, that failure decides the code.
    pub(crate) fn report(self, format: MessageFormat, streams: &mut Streams<'_>) -> Exit {
        let printed = match self {
            Self::InvalidInput => Ok(()),
            // This error is about the format itself.
            Self::Usage(UsageError::AnnotateWithJson) => print_error(&self.to_string(), MessageFormat::Human, streams),
            _ => print_error(&self.to_string(), format, streams),
        };
        match printed {
            Err(error) if !matches!(self, Self::Io(_)) => Self::Io(error).report(format, streams),
            _ => self.exit(),
        }
    }
}

impl From<BrokerError> for CommandError {
    fn from(error: BrokerError) -> Self {
        match error {
            BrokerError::Io(error) => Self::Io(error),
            error => UsageError::Broker(error).into(),
        }
    }
}

impl From<CannotSimulate> for CommandError {
    fn from(error: CannotSimulate) -> Self {
        Refusal::from(error).into()
    }
}

impl From<Refusal> for CommandError {
    fn from(error: Refusal) -> Self {
        UsageError::CannotSimulate(error).into()
    }
}

fn format_remedy(error: &io::Error) -> String {
    writing::remedy(error).map(|remedy| format!("; {remedy}")).unwrap_or_default()
}

/// Prints `message` on standard error and, in JSON mode, as an object on standard output.
pub(crate) fn print_error(message: &str, format: MessageFormat, streams: &mut Streams<'_>) -> io::Result<()> {
    let message = error_lines(message);
    writeln!(streams.err, "ferret: {message}")?;
    print_json_error(&message, format, streams)
}

/// Prints only the JSON error object, if in JSON mode. The caller prints the human-readable message.
pub(crate) fn print_json_error(message: &str, format: MessageFormat, streams: &mut Streams<'_>) -> io::Result<()> {
    match format {
        MessageFormat::Human => Ok(()),
        MessageFormat::Json => writeln!(streams.out, "{}", json!({ "verdict": "refused", "explanation": message })),
    }
}
