//! The bugs that a hunt can plant: those that are compiled into Warren, and patches for a copy of RabbitMQ.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use clap::builder::{PossibleValuesParser, TypedValueParser};
use ferret_scenario::Scenario;
use ferret_virtual_time::{PATCHES, Patch, plant};
use warren::platform::Sabotage;

use crate::{
    error::CommandError,
    runner::broker::{self, Refusal},
    terminal::{escape::Shown, streams::Streams},
};

/// The copies outlast the command, because its replay commands name them.
const COPIES_FOLDER: &str = "target/ferret-planted";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    Sabotage(Sabotage),
    Patch(&'static Patch),
}

impl Bug {
    pub(super) fn of_warren() -> impl Iterator<Item = Self> {
        Sabotage::ALL.into_iter().map(Self::Sabotage)
    }

    pub(super) fn of_rabbitmq() -> impl Iterator<Item = Self> {
        [Self::Sabotage(Sabotage::SkipSync)].into_iter().chain(PATCHES.iter().map(Self::Patch))
    }

    pub(super) fn parser() -> impl TypedValueParser<Value = Self> {
        let all = || Self::of_warren().chain(PATCHES.iter().map(Self::Patch));
        PossibleValuesParser::new(all().map(Self::name))
            .map(move |name| all().find(|bug| bug.name() == name).expect("clap has checked the name"))
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Sabotage(bug) => bug.name(),
            Self::Patch(patch) => patch.name,
        }
    }

    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::Sabotage(bug) => bug.describe(),
            Self::Patch(patch) => patch.description,
        }
    }

    /// Returns the invariants that are expected to detect the bug. Any may detect a patch.
    pub(super) fn caught_by(self) -> &'static [&'static str] {
        match self {
            Self::Sabotage(bug) => bug.caught_by(),
            Self::Patch(_) => &[],
        }
    }

    /// Fails if a run of `scenario` would not have the bug.
    pub(super) fn check(self, scenario: &Scenario) -> Result<(), Refusal> {
        match self {
            Self::Sabotage(bug) => broker::check_sabotage(scenario, Some(bug)),
            Self::Patch(_) if scenario.uses_rabbitmq() && !scenario.has_processes() => Ok(()),
            Self::Patch(patch) => Err(Refusal::Patch { path: scenario.path.clone(), bug: patch.name }),
        }
    }
}

/// Makes a copy of RabbitMQ for each patch among `bugs`. Returns the `RABBITMQ_HOME` of each, by the name of its bug.
pub(super) fn plant_patches(
    bugs: &[Bug],
    streams: &mut Streams<'_>,
) -> Result<BTreeMap<&'static str, PathBuf>, CommandError> {
    let mut homes = BTreeMap::new();
    for bug in bugs {
        let Bug::Patch(patch) = bug else { continue };
        let folder = Path::new(COPIES_FOLDER).join(patch.name);
        writeln!(streams.err, "planting a bug in a copy of RabbitMQ: {}", folder.shown())?;

        // An earlier copy may be of another installation.
        if folder.exists() {
            std::fs::remove_dir_all(&folder)?;
        }
        homes.insert(patch.name, plant(patch, &folder).map_err(Refusal::from)?);
    }
    Ok(homes)
}
