//! Finds the older installation that `[cluster] from` names, and checks that RabbitMQ supports the upgrade.

use std::path::{Path, PathBuf};

use ferret_events::releases::{Behavior, Series, UPGRADE_STOP, Version};
use ferret_rabbitmq::installation;
use ferret_scenario::{Action, Scenario};

use super::{Installation, InstallationError};

/// Why a cluster cannot be upgraded as the scenario says.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpgradeError {
    #[error("RabbitMQ does not support a downgrade, as from {from} to {to}. `from` must name the older version")]
    Downgrade { from: String, to: String },
    #[error(
        "RabbitMQ does not support a rolling upgrade from {from} to {to}, because {to} requires feature flags that \
         {from} does not have. Upgrade to {}.{} first, and enable all feature flags there", next.0, next.1
    )]
    SkippedSeries { from: String, to: String, next: Series },
    #[error(
        "no step upgrades a node, so the run would test only RabbitMQ {0}. Add a `rolling-restart`, or a runbook that \
         stops each node"
    )]
    NoStep(String),
}

impl Installation {
    /// Finds the installation that `name` stands for. A relative path refers to `folder`.
    pub(super) fn named(name: &str, folder: &Path) -> Result<Self, InstallationError> {
        let path = folder.join(name);
        if let Some(server) = start_script(&path) {
            return Self::with_script(server);
        }

        if !is_image(&path, name) {
            return Err(InstallationError::UnknownRelease(name.to_owned()));
        }
        Self::in_image(name, folder)
    }

    pub fn release(&self) -> Version {
        Version::parse(&self.version)
    }

    /// Returns the scenario as the nodes of this installation run it. See [`Scenario::on_releases`].
    pub fn adapt(&self, scenario: &Scenario) -> Scenario {
        scenario.on_releases(self.initial().release(), self.release())
    }
}

/// Without a tag, a mistyped path would be looked up in a registry.
fn is_image(path: &Path, name: &str) -> bool {
    let is_archive = path.is_file() && path.extension().is_none_or(|extension| extension != "json");
    is_archive || path.join("oci-layout").is_file() || (!path.exists() && name.contains([':', '@']))
}

/// `path` can be the script, the folder with `sbin`, or the prefix of a package.
fn start_script(path: &Path) -> Option<PathBuf> {
    if path.is_file() {
        return path.ends_with("rabbitmq-server").then(|| path.to_owned());
    }
    installation::in_home(path)
}

/// Checks the path against RabbitMQ's table of upgrades. The nodes themselves refuse a path that is newer than that.
pub(super) fn check_path(from: &str, to: &str) -> Result<(), UpgradeError> {
    let older = Version::parse(from);
    let newer = Version::parse(to);
    if newer < older {
        return Err(UpgradeError::Downgrade { from: from.to_owned(), to: to.to_owned() });
    }
    if older.series() < UPGRADE_STOP && newer.has(Behavior::NeedsUpgradeStop) {
        return Err(UpgradeError::SkippedSeries { from: from.to_owned(), to: to.to_owned(), next: UPGRADE_STOP });
    }
    Ok(())
}

/// Returns whether a node can get the current version in a run of `scenario`.
pub(super) fn can_upgrade(scenario: &Scenario) -> bool {
    let upgrades = |action: &Action<_>| {
        matches!(action, Action::RollingRestart { .. } | Action::Runbook { .. } | Action::Operate { .. })
    };
    scenario.swarm.is_some() || scenario.steps.iter().any(|step| upgrades(&step.action))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_supported_paths_are_accepted() {
        for (from, to) in [("3.13.7", "4.2.5"), ("4.0.5", "4.1.3"), ("4.2.5", "4.3.0"), ("4.2.5", "4.2.10")] {
            assert_eq!(check_path(from, to), Ok(()), "{from} to {to}");
        }
        assert!(matches!(check_path("4.1.3", "4.3.6"), Err(UpgradeError::SkippedSeries { next: (4, 2), .. })));
        assert!(matches!(check_path("4.2.10", "4.2.5"), Err(UpgradeError::Downgrade { .. })));
    }

    #[test]
    fn a_name_without_a_tag_is_no_image() {
        let error = Installation::named("old/rabbitmq", Path::new("/nowhere")).expect_err("it does not exist");
        assert!(matches!(error, InstallationError::UnknownRelease(_)), "{error}");
    }
}
