//! The reasons why no scenario can be written. No message has a value from a file, because values may be secrets.

use std::{
    io,
    path::{Path, PathBuf},
};

use ferret_scenario::text::{
    invisible::Invisible,
    variables::{EnvFileErrorKind, TemplateError},
    visible::error_line,
};
use warren_protocol::text::NotText;

use crate::compose::files::read_text;

#[derive(Debug, thiserror::Error)]
#[error("{}", self.message())]
pub struct InitError {
    pub path: PathBuf,
    /// The 1-based line, if the error has one.
    pub line: Option<usize>,
    pub kind: ErrorKind,
    /// A character in that line, which may be the cause.
    pub invisible: Option<Invisible>,
}

#[derive(Debug, thiserror::Error)]
pub enum ErrorKind {
    #[error(
        "this folder has no compose.yaml, docker-compose.yml or Procfile; name one, as in `ferret init \
         deploy/compose.yaml`, or start from an example: `ferret new shop --template services`"
    )]
    NothingFound,
    #[error("cannot read it: {0}")]
    Unreadable(io::Error),
    #[error("this is not a regular file; name a text file")]
    NotFile,
    #[error("{0}")]
    NotText(NotText),
    #[error("{0}, which is more than Ferret reads; check that this is the right file, or name a smaller one")]
    TooLarge(&'static str),
    #[error("this is not valid YAML: {0}")]
    Yaml(String),
    #[error("the key `{0}` occurs twice; remove one")]
    DuplicateKey(String),
    #[error("expected {0} here; `docker compose config` checks the whole file")]
    Expected(&'static str),
    #[error("there are no `services`; in a file of Compose's version 1, indent everything below a line `services:`")]
    NoServices,
    #[error("there is no service `{name}`; {suggestion}")]
    UnknownService { name: String, suggestion: String },
    #[error("no service has the profile `{name}`; {suggestion}")]
    UnknownProfile { name: String, suggestion: String },
    #[error("the service `{0}` has neither `image` nor `build`; add one, or name the file that has it with -f")]
    NoImage(String),
    #[error("`{0}` forms a cycle; remove one of its links")]
    Cycle(&'static str),
    #[error("the Dockerfile has no stage `{0}`; correct `target` in the Compose file")]
    UnknownStage(String),
    #[error("a command has a quote that is not closed")]
    UnclosedQuote,
    #[error("expected `name: command`, as in `web: gunicorn shop.wsgi`")]
    NotProcess,
    #[error("-f and --profile are for Compose files; leave them out")]
    OptionOfCompose,
    #[error(transparent)]
    Template(TemplateError),
    #[error(transparent)]
    EnvFile(EnvFileErrorKind),
}

impl InitError {
    pub(crate) fn new(path: &Path, kind: ErrorKind) -> Self {
        Self { path: path.to_owned(), line: None, kind, invisible: None }
    }

    pub(crate) fn at(path: &Path, line: usize, kind: ErrorKind) -> Self {
        Self { path: path.to_owned(), line: Some(line), kind, invisible: None }
    }

    /// Looks for an invisible character in the error's line.
    pub(crate) fn find_invisible(&self) -> Option<Invisible> {
        // The error of an environment file names it already.
        if matches!(self.kind, ErrorKind::EnvFile(_)) {
            return None;
        }
        let line = self.line?;
        Invisible::in_line(&read_text(&self.path).ok()?, line)
    }

    fn message(&self) -> String {
        let line = self.line.map(|line| format!(":{line}")).unwrap_or_default();
        let invisible = Invisible::clause(self.invisible);
        error_line(&format!("{}{line}: {}{invisible}", self.path.display(), self.kind))
    }
}
