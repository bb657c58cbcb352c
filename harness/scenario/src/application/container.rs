//! The settings of a process that runs from a container image.

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
};

/// The script behind an SQL check of such a process. Each container has it.
pub const QUERY_SCRIPT: &str = "/.ferret-query";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Container {
    /// The group of processes. Each of them has its own container.
    pub process: String,
    pub image: String,
    /// These three replace the image's own.
    pub entrypoint: Option<Vec<String>>,
    pub user: Option<String>,
    pub folder: Option<String>,
    pub volumes: Vec<Volume>,
    /// For each file to create, the variable of the command that has its contents. That variable is not exported.
    pub files: BTreeMap<PathBuf, String>,
    /// Whether the image's health check decides when the process is ready.
    pub uses_health_check: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    pub source: VolumeSource,
    pub target: PathBuf,
    pub is_read_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeSource {
    /// Relative to the application's folder. It may begin with `~`.
    Path(PathBuf),
    Named(String),
    Anonymous,
    /// It is empty at each start of the process.
    Tmpfs,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error("expected TARGET, SOURCE:TARGET or SOURCE:TARGET:ro")]
    Form,
    #[error("the path in the container must be absolute, and outside /dev, /proc and /sys")]
    Target,
    #[error("a source is the name of a volume, or a path that begins with `.`, `/` or `~`")]
    Source,
}

/// Options of Docker that have no effect here.
const IGNORED_OPTIONS: [&str; 7] = ["rw", "z", "Z", "cached", "delegated", "consistent", "nocopy"];

impl Volume {
    /// Returns the source, if that is a path of the machine.
    pub fn path(&self) -> Option<&Path> {
        if let VolumeSource::Path(path) = &self.source { Some(path) } else { None }
    }

    /// Parses the short syntax of Compose.
    pub(crate) fn parse(text: &str) -> Result<Self, VolumeError> {
        let mut parts = text.splitn(3, ':');
        let first = parts.next().unwrap_or_default();
        let Some(target) = parts.next() else {
            return Ok(Self { source: VolumeSource::Anonymous, target: parse_target(first)?, is_read_only: false });
        };

        let options = Vec::from_iter(parts.flat_map(|options| options.split(',')));
        if options.iter().any(|option| *option != "ro" && !IGNORED_OPTIONS.contains(option)) {
            return Err(VolumeError::Form);
        }

        let source = if first.starts_with(['.', '/', '~']) {
            VolumeSource::Path(first.into())
        } else if first == "tmpfs" {
            VolumeSource::Tmpfs
        } else if first.is_empty() || first.contains(['/', '$']) {
            return Err(VolumeError::Source);
        } else {
            VolumeSource::Named(first.to_owned())
        };
        Ok(Self { source, target: parse_target(target)?, is_read_only: options.contains(&"ro") })
    }
}

impl fmt::Display for Volume {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            VolumeSource::Path(path) => write!(formatter, "{}:", path.display())?,
            VolumeSource::Named(name) => write!(formatter, "{name}:")?,
            VolumeSource::Tmpfs => write!(formatter, "tmpfs:")?,
            VolumeSource::Anonymous => {}
        }
        write!(formatter, "{}{}", self.target.display(), if self.is_read_only { ":ro" } else { "" })
    }
}

/// Returns whether the contents of a container's file are masked. Compose puts its secrets into `/run/secrets`.
pub fn is_secret_file(target: &Path) -> bool {
    let has_secret_name = target.file_name().is_some_and(|name| super::is_secret_name(&name.to_string_lossy()));
    target.starts_with("/run/secrets") || (target.is_absolute() && has_secret_name)
}

/// Checks a path at which a container gets a volume or a file.
pub(crate) fn parse_target(text: &str) -> Result<PathBuf, VolumeError> {
    let path = PathBuf::from(text);
    let is_of_kernel = ["/dev", "/proc", "/sys"].iter().any(|folder| path.starts_with(folder));
    if path.is_relative() || path.file_name().is_none() || is_of_kernel || text.contains('\0') {
        return Err(VolumeError::Target);
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_has_the_short_syntax_of_compose() {
        let source = |text| Volume::parse(text).map(|volume| volume.source);
        assert_eq!(source("./src:/app:ro,z"), Ok(VolumeSource::Path("./src".into())));
        assert_eq!(source("data:/data"), Ok(VolumeSource::Named("data".into())));
        assert_eq!(source("/app/node_modules"), Ok(VolumeSource::Anonymous));

        assert_eq!(source("src/api:/app"), Err(VolumeError::Source));
        assert_eq!(source("./src"), Err(VolumeError::Target));
        assert_eq!(source(".:/"), Err(VolumeError::Target));
        assert_eq!(source("data:/dev/shm"), Err(VolumeError::Target));
        assert_eq!(source(".:/app:readonly"), Err(VolumeError::Form));
    }
}
