//! A built-in scenario with the settings of a policy has a path of its own, so that any command can replay its runs.
//!
//! `ci/gate.toml#builtin:smoke:one-way-cut.toml` is `builtin:smoke/one-way-cut.toml` with the settings of
//! `ci/gate.toml`. The part after `#` has no slash, so the files that the policy names are relative to this path too.

use std::{
    io,
    path::{Path, PathBuf},
};

use ferret_model::{
    OverrideError, Overrides, Problem, ScenarioFiles,
    failures::{self, FailurePlan},
};
use ferret_search::internal::parse_policy;

use super::{builtin, paths::read_source};

const SEPARATOR: &str = "#builtin:";

/// Plans the table of queues and failures, if `paths` asks for it.
pub(crate) fn plan(
    policy: &Path,
    overrides: &Overrides,
    paths: &[PathBuf],
) -> Result<Option<FailurePlan>, OverrideError> {
    let has_table = paths.iter().any(|path| path == Path::new(failures::FOLDER));
    has_table.then(|| overrides.failure_plan(|file| read_source(&policy.with_file_name(file)))).transpose()
}

/// Replaces each built-in scenario or folder among `paths` with the scenarios that have the settings of `policy`.
pub(crate) fn paths(policy: &Path, paths: &[PathBuf], plan: Option<&FailurePlan>) -> Vec<PathBuf> {
    let with_policy = |file: &PathBuf| format!("{}#{}", policy.display(), file.to_string_lossy().replace('/', ":"));
    let mut replaced = Vec::new();
    for path in paths {
        if let Some(plan) = plan.filter(|_| path == Path::new(failures::FOLDER)) {
            let files = plan.scenarios.iter().map(|scenario| path.join(format!("{}.toml", scenario.name)));
            replaced.extend(files.map(|file| PathBuf::from(with_policy(&file))));
            continue;
        }
        match builtin::files(path) {
            Some(Ok(files)) => replaced.extend(files.iter().map(with_policy).map(PathBuf::from)),
            _ => replaced.push(path.clone()),
        }
    }
    replaced
}

pub(crate) fn is_overridden(path: &Path) -> bool {
    path.to_string_lossy().contains(SEPARATOR)
}

/// Returns the scenario's text, or `None` if `path` is an ordinary one.
pub(super) fn read(path: &Path) -> Option<io::Result<String>> {
    let (policy, scenario) = path.to_str()?.rsplit_once(SEPARATOR)?;
    Some(apply(Path::new(policy), &format!("builtin:{}", scenario.replace(':', "/"))))
}

fn apply(policy: &Path, scenario: &str) -> io::Result<String> {
    let invalid = |problems: Vec<Problem>| {
        let first = &problems[0];
        io::Error::other(format!("{}:{}: {}", first.path(), first.line(), first.message))
    };
    let text = builtin::policy(policy).unwrap_or_else(|| read_source(policy))?;
    let overrides = parse_policy(&policy.to_string_lossy(), &text).map_err(invalid)?.overrides;
    let read = |file: &Path| read_source(&policy.with_file_name(file));

    if let Some(name) = scenario.strip_prefix(failures::FOLDER) {
        let plan = overrides.failure_plan(read).map_err(io::Error::other)?;
        let planned = plan.scenarios.iter().find(|planned| format!("/{}.toml", planned.name) == name);
        let planned = planned.ok_or_else(|| io::Error::other("the definitions no longer give this scenario"))?;
        return Ok(overrides.apply_to_planned(planned));
    }

    let files = ScenarioFiles::read(scenario, read_source(Path::new(scenario))?, read_source).map_err(invalid)?;
    overrides.apply(&files.merged_text(), read).map_err(io::Error::other)
}
