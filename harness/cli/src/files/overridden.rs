//! A built-in scenario with the settings of a policy has a path of its own, so that any command can replay its runs.
//!
//! `ci/gate.toml#builtin:smoke:one-way-cut.toml` is `builtin:smoke/one-way-cut.toml` with the settings of
//! `ci/gate.toml`. The part after `#` has no slash, so the files that the policy names are relative to this path too.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError, atomic::AtomicBool},
};

use ferret_scenario::{
    Overrides, Problem, ScenarioFiles, TableFiles,
    failures::{self, FailurePlan},
};
use ferret_search::parse_policy;

use super::{builtin, paths::read_source};
use crate::runner::{simulation::Simulator, table_plan::TablePlanner};

const SEPARATOR: &str = "#builtin:";
/// The name of the table's scenario that has only the nodes. No failure has this name.
const NODES_SCENARIO: &str = "nodes";

/// The latest plan of a table. Each of its scenarios is read by its path, and a plan needs a boot of RabbitMQ.
static LATEST_PLAN: Mutex<Option<KnownPlan>> = Mutex::new(None);

struct KnownPlan {
    overrides: Overrides,
    files: TableFiles,
    plan: Arc<FailurePlan>,
}

pub(crate) fn has_table(paths: &[PathBuf]) -> bool {
    paths.iter().any(|path| path == Path::new(failures::FOLDER))
}

/// Returns the path of the scenario whose nodes answer the questions about the definitions of `policy`.
pub(crate) fn nodes_path(policy: &Path) -> PathBuf {
    table_path(policy, NODES_SCENARIO)
}

/// Returns the path of the table's scenario with this name.
pub(crate) fn table_path(policy: &Path, name: &str) -> PathBuf {
    with_policy(policy, &Path::new(failures::FOLDER).join(format!("{name}.toml")))
}

/// Makes the scenarios of `plan` readable by their paths without another boot.
pub(crate) fn remember_plan(overrides: &Overrides, files: TableFiles, plan: FailurePlan) -> Arc<FailurePlan> {
    let plan = Arc::new(plan);
    let known = KnownPlan { overrides: overrides.clone(), files, plan: Arc::clone(&plan) };
    *LATEST_PLAN.lock().unwrap_or_else(PoisonError::into_inner) = Some(known);
    plan
}

fn with_policy(policy: &Path, file: &Path) -> PathBuf {
    format!("{}#{}", policy.display(), file.to_string_lossy().replace('/', ":")).into()
}

/// Replaces each built-in scenario or folder among `paths` with the scenarios that have the settings of `policy`.
pub(crate) fn paths(policy: &Path, paths: &[PathBuf], plan: Option<&FailurePlan>) -> Vec<PathBuf> {
    let mut replaced = Vec::new();
    for path in paths {
        if let Some(plan) = plan.filter(|_| path == Path::new(failures::FOLDER)) {
            replaced.extend(plan.scenarios.iter().map(|scenario| table_path(policy, &scenario.name)));
            continue;
        }
        match builtin::files(path) {
            Some(Ok(files)) => replaced.extend(files.iter().map(|file| with_policy(policy, file))),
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
    let text = builtin::policy(policy).unwrap_or_else(|| read_source(policy))?;
    let overrides = parse_policy(&policy.to_string_lossy(), &text).map_err(invalid)?.overrides;
    let read = |file: &Path| read_source(&policy.with_file_name(file));

    if let Some(name) = scenario.strip_prefix(failures::FOLDER) {
        let files = overrides.table_files(read).map_err(io::Error::other)?;
        let name = name.trim_start_matches('/').trim_end_matches(".toml");
        if name == NODES_SCENARIO {
            let inquiry = overrides.inquiry(&files).map_err(io::Error::other)?;
            return Ok(overrides.apply_to_planned(&inquiry.nodes_scenario, None));
        }

        let plan = plan_for_replay(policy, &overrides, files)?;
        let planned = plan.scenario_named(name);
        let planned = planned.ok_or_else(|| io::Error::other("the definitions no longer give this scenario"))?;
        return Ok(overrides.apply_to_planned(&planned.text, plan.node_files.as_ref()));
    }

    let files = ScenarioFiles::read(scenario, read_source(Path::new(scenario))?, read_source).map_err(invalid)?;
    overrides.apply(&files.merged_text(), read).map_err(io::Error::other)
}

/// Returns the plan that this command has made, or else asks RabbitMQ.
fn plan_for_replay(policy: &Path, overrides: &Overrides, files: TableFiles) -> io::Result<Arc<FailurePlan>> {
    if let Some(known) = LATEST_PLAN.lock().unwrap_or_else(PoisonError::into_inner).as_ref()
        && known.overrides == *overrides
        && known.files == files
    {
        return Ok(Arc::clone(&known.plan));
    }

    let planner =
        TablePlanner { policy, overrides, simulate: &Simulator::without_snapshots(), stop: &AtomicBool::new(false) };
    let plan = planner.plan(&files, &mut |_| {}).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(remember_plan(overrides, files, plan))
}

fn invalid(problems: Vec<Problem>) -> io::Error {
    let first = &problems[0];
    io::Error::other(format!("{}:{}: {}", first.path(), first.line(), first.message))
}
