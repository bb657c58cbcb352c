//! The reasons why an image cannot be used.
//!
//! No error quotes a response body, a URL, a credential file or the output of a credential helper. Each of them can
//! hold a password.

use std::{
    fmt::{self, Write},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

pub(crate) type Result<T, E = Problem> = std::result::Result<T, E>;

/// A problem, and the name of the image that has it.
#[derive(Debug, thiserror::Error)]
pub struct Error {
    image: Option<String>,
    problem: Box<Problem>,
}

impl Error {
    pub fn problem(&self) -> &Problem {
        &self.problem
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self { image: None, problem: Box::new(problem) }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match &self.image {
            Some(image) => format!("image `{image}`: {}", self.problem),
            None => self.problem.to_string(),
        };

        // A name inside an image can contain terminal commands.
        for character in text.chars() {
            if character.is_control() {
                write!(formatter, "{}", character.escape_default())?;
            } else {
                formatter.write_char(character)?;
            }
        }
        Ok(())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Problem {
    #[error("the name is not valid: {0}. Write a name such as `postgres:17`, or a path that begins with `.` or `/`")]
    InvalidName(&'static str),
    #[error("cannot read {}: {error}", path.display())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("it has neither manifest.json nor index.json. Create an archive with `docker save` or `podman save`")]
    NotAnImage,
    #[error("the path holds several images ({}). Choose one with `PATH:NAME`", list(names))]
    SeveralImages { names: Vec<String> },
    #[error("the path holds no image of that name. It has: {}", list(names))]
    NotInArchive { names: Vec<String> },
    #[error("the image has no name of its own. Give it one with `--tag NAME`")]
    Unnamed,
    #[error(
        "it is built for {}, but this machine needs {needed}. Build or pull it with `--platform {needed}`",
        list(found)
    )]
    WrongPlatform { found: Vec<String>, needed: String },
    #[error("Ferret does not support {0}. Build the image again with a current Docker, Podman or Buildah")]
    Unsupported(&'static str),

    #[error("it is damaged: {0}. Build, save or push it again")]
    Damaged(io::Error),
    #[error("it is incomplete: {0} is missing. Build, save or push it again")]
    MissingPart(String),
    #[error("its {document} is not valid at line {line}, column {column}. Build, save or push it again")]
    InvalidDocument { document: &'static str, line: usize, column: usize },
    #[error("it is damaged: the content of {expected} has the digest {found}. Build, save or push it again")]
    WrongDigest { expected: String, found: String },
    #[error("the entry `{}` is refused, because {reason}. Check where the image comes from", path.display())]
    RefusedEntry { path: PathBuf, reason: &'static str },
    #[error("it exceeds the limit of {limit} {unit}. Use a smaller image")]
    TooLarge { limit: u64, unit: &'static str },
    #[error("its STOPSIGNAL `{0}` is not a signal. Correct it in the Dockerfile")]
    UnknownSignal(String),
    #[error("the image's {file} has no entry `{name}`. Use a name from that file, or a number")]
    UnknownAccount { file: &'static str, name: String },

    #[error("`{command}` failed: {reason}")]
    Engine { command: String, reason: String },
    #[error("{problem}. Before that, {earlier}")]
    AfterFailure { problem: Box<Problem>, earlier: Box<Problem> },
    #[error(
        "FERRET_IMAGE_PULL=never forbids downloading it. Build or pull it with Docker or Podman, or import it with \
         `ferret images add PATH`"
    )]
    PullForbidden,
    #[error("FERRET_IMAGE_PULL is `{0}`. Set it to `never` or `missing`")]
    InvalidPullPolicy(String),
    #[error("FERRET_IMAGE_ENGINE is `{0}`. Set it to `docker`, `podman` or `none`")]
    InvalidEngine(String),
    #[error("{registry} does not have it. Check the name and the tag. If it is your own, run `docker compose build`")]
    NotFound { registry: String },
    #[error(
        "{registry} does not have it, or requires a login. If it is your own, run `docker compose build`. Otherwise \
         check the name, or run `docker login {registry}`"
    )]
    LoginRequired { registry: String },
    #[error(
        "{registry} refused the login from {}, or does not have the image. Check the name, or run \
         `docker login {registry}`. If the image is your own, run `docker compose build`", file.display()
    )]
    LoginRefused { registry: String, file: PathBuf },
    #[error("{} could not be read as a file of credentials", .0.display())]
    InvalidCredentials(PathBuf),
    #[error("the credential helper `{0}` was missing or failed")]
    CredentialHelper(String),
    #[error("{registry} limits the rate of downloads (HTTP 429). Try again later, or run `docker login {registry}`")]
    RateLimited { registry: String, retry_after: Option<Duration> },
    #[error("{registry} answered with HTTP status {status}. Try again, or use `docker pull`")]
    Status { registry: String, status: u16 },
    #[error("the download from {host} failed: {reason}. Check the network and HTTPS_PROXY, and try again")]
    Network { host: String, reason: String },
    #[error(
        "the TLS connection to {host} failed: {reason}. If it has a private authority or a self-signed certificate, \
         save that certificate as ~/.docker/certs.d/{registry}/ca.crt"
    )]
    Tls { host: String, registry: String, reason: String },
    #[error("the registry sent {0}. Try `docker pull`")]
    Protocol(&'static str),

    #[error("there is no folder for the image cache, because HOME is not set. Set FERRET_IMAGES to a folder")]
    NoCacheFolder,
    #[error(
        "cannot use {} for images: {error}. Run `ferret images prune --all`, or set FERRET_IMAGES to another folder",
        path.display()
    )]
    Cache { path: PathBuf, error: io::Error },
    #[error("the image cache {} belongs to another user. Set FERRET_IMAGES to a folder of your own", .0.display())]
    ForeignCache(PathBuf),
    #[error("it is not in Ferret's cache. See `ferret images list`")]
    NotCached,
    #[error("interrupted")]
    Interrupted,
}

impl Problem {
    pub(crate) fn of_image(self, name: &str) -> Error {
        // An invalid name can be a URL with a password.
        let image = match name.rsplit_once('@') {
            Some((_, rest)) if matches!(self, Self::InvalidName(_)) => format!("***@{rest}"),
            _ => name.to_owned(),
        };
        Error { image: Some(image), problem: Box::new(self) }
    }

    /// Adds an earlier failure that may be the real cause.
    pub(crate) fn after(self, earlier: Option<Self>) -> Self {
        match earlier {
            Some(earlier) if !matches!(self, Self::Interrupted) => {
                Self::AfterFailure { problem: Box::new(self), earlier: Box::new(earlier) }
            }
            _ => self,
        }
    }

    /// Converts an error from reading an image. Our own readers wrap a `Problem` in it.
    pub(crate) fn from_read(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(Self::Damaged)
    }

    pub(crate) fn damaged(reason: &'static str) -> Self {
        Self::Damaged(io::Error::other(reason))
    }

    pub(crate) fn refused(path: &Path, reason: &'static str) -> Self {
        Self::RefusedEntry { path: path.to_owned(), reason }
    }
}

/// Adds the path to a failed file operation.
pub(crate) trait WithPath<T> {
    fn in_cache(self, path: &Path) -> Result<T>;
    fn reading(self, path: &Path) -> Result<T>;
}

impl<T, E: Into<io::Error>> WithPath<T> for Result<T, E> {
    fn in_cache(self, path: &Path) -> Result<T> {
        self.map_err(|error| Problem::Cache { path: path.to_owned(), error: error.into() })
    }

    fn reading(self, path: &Path) -> Result<T> {
        self.map_err(|error| Problem::Unreadable { path: path.to_owned(), error: error.into() })
    }
}

fn list(names: &[String]) -> String {
    if names.is_empty() { "no names".to_owned() } else { names.join(", ") }
}
