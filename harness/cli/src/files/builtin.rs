//! Scenarios embedded in the binary, for use without a source checkout. `builtin:smoke` names a folder, and
//! `builtin:smoke/one-way-cut.toml` a file.
//!
//! They require the prefix and are never a fallback for a missing path. A CI job with a wrong path must fail, not pass
//! by running other scenarios.

use std::{
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::OnceLock,
};

use ferret_search::gate;

use super::{cluster_options, overridden::is_overridden};

const PREFIX: &str = "builtin:";

/// The path (relative to `scenarios/`) and text of each built-in scenario, sorted by path.
static SCENARIOS: OnceLock<Vec<(&str, &str)>> = OnceLock::new();
/// The path and text of each built-in policy.
static POLICIES: OnceLock<Vec<(&str, &str)>> = OnceLock::new();

/// Registers the built-in scenarios, each as a path relative to `scenarios/` and its text. Call this once before
/// running the command line; otherwise there are no built-in scenarios.
pub fn register_builtin_scenarios(files: impl IntoIterator<Item = (&'static str, &'static str)>) {
    // The migration is not valid without the definitions beside it, so users copy its folder.
    let files =
        files.into_iter().filter(|(path, _)| path.ends_with(".toml") && !path.starts_with("rabbitmq/migration/"));
    let (policies, mut scenarios): (Vec<_>, Vec<_>) = files.partition(|(path, _)| gate::is_policy(Path::new(path)));
    scenarios.sort();
    // Ignore a second registration, because the first set of scenarios may be in use.
    let _ = SCENARIOS.set(scenarios);
    let _ = POLICIES.set(policies);
}

fn scenarios() -> &'static [(&'static str, &'static str)] {
    SCENARIOS.get().map_or(&[], Vec::as_slice)
}

/// Returns `path` without its `builtin:` prefix, or `None` if it has no such prefix.
fn strip_builtin_prefix(path: &Path) -> Option<&str> {
    path.to_str()?.strip_prefix(PREFIX).map(|inner| inner.trim_end_matches('/'))
}

pub(crate) fn is_builtin(path: &Path) -> bool {
    strip_builtin_prefix(path).is_some() || is_overridden(path)
}

/// Returns the text of the built-in scenario at `path`, if there is one.
pub(crate) fn text(path: &Path) -> Option<&'static str> {
    let inner = strip_builtin_prefix(path)?;
    scenarios().iter().find(|(path, _)| *path == inner).map(|(_, text)| *text)
}

/// Returns the text of the policy `gate.toml` in a built-in folder, or `None` if `path` has no `builtin:` prefix.
pub(crate) fn policy(path: &Path) -> Option<io::Result<String>> {
    if let Some(text) = cluster_options::policy_text(path) {
        return Some(Ok(text));
    }
    let inner = strip_builtin_prefix(path)?;
    let is_named = |file: &str| file == inner || file.strip_suffix("/gate.toml") == Some(inner);
    let found = POLICIES.get().into_iter().flatten().find(|(file, _)| is_named(file));
    let unknown = || {
        let available = format!("{PREFIX}rabbitmq, {PREFIX}rabbitmq/jepsen");
        io::Error::new(ErrorKind::NotFound, format!("no such built-in policy; available: {available}"))
    };
    Some(found.map(|(_, text)| (*text).to_owned()).ok_or_else(unknown))
}

/// Lists the built-in scenarios at or below `path`. Returns `None` if `path` has no `builtin:` prefix.
pub(crate) fn files(path: &Path) -> Option<io::Result<Vec<PathBuf>>> {
    if is_overridden(path) || text(path).is_some() {
        return Some(Ok(vec![path.to_owned()]));
    }
    let inner = strip_builtin_prefix(path)?;
    let is_selected = |file: &str| {
        let rest = file.strip_prefix(inner);
        inner.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let files = scenarios().iter().filter(|(file, _)| is_selected(file));
    let files: Vec<PathBuf> = files.map(|(file, _)| PathBuf::from(format!("{PREFIX}{file}"))).collect();
    Some(if files.is_empty() { Err(not_found_error(inner)) } else { Ok(files) })
}

/// Builds the error for an unknown built-in path. It lists the files of the named folder, or all folders if that folder
/// is unknown.
fn not_found_error(wanted: &str) -> io::Error {
    let folder = wanted.split_once('/').map(|(folder, _)| format!("{folder}/"));
    let within = |path: &&str| folder.as_ref().is_some_and(|folder| path.starts_with(folder));
    let mut known: Vec<&str> = scenarios().iter().map(|(path, _)| *path).filter(within).collect();
    if known.is_empty() {
        known = scenarios().iter().filter_map(|(path, _)| path.split('/').next()).collect();
        known.dedup();
    }
    let known: Vec<String> = known.iter().map(|path| format!("{PREFIX}{path}")).collect();
    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    io::Error::new(ErrorKind::NotFound, format!("no such built-in scenario; available: {known}"))
}

/// Returns the `builtin:` equivalent of a path in `scenarios/`, if any, to suggest when the path does not exist.
pub(crate) fn equivalent_path(path: &Path) -> Option<String> {
    let inner = path.to_str()?.trim_start_matches("./").strip_prefix("scenarios")?.trim_matches('/');
    let own = PathBuf::from(format!("{PREFIX}{inner}"));
    files(&own)?.is_ok().then(|| own.display().to_string())
}
