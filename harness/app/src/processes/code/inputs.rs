//! The settings, lock files, data files and variables on which the runs of an application depend.
//!
//! Files come from two sources. A search by name finds lock files, which no run opens, and the usual settings, which a
//! live run opens unobserved. The supervisor reports every other file that a simulated run has opened or looked for.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Difference, checkout::Checkout};

/// A hash of the value of each variable that is set and holds no secret.
pub(super) type VariableHashes = BTreeMap<String, String>;

/// The absolute paths that the processes of one run have used. A live run does not see them.
#[derive(Clone, Debug, Default)]
pub struct UsedFiles {
    /// Includes paths that did not exist.
    pub read: Arc<BTreeSet<PathBuf>>,
    pub changed: Arc<BTreeSet<PathBuf>>,
}

/// The inputs of an application besides its code. Files are named by their paths from the working directory.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct Inputs {
    /// A hash of each variable that the scenario or the code refers to, if it is set and holds no secret.
    variables: VariableHashes,
    /// All lock files and settings that have a usual name.
    settings: BTreeMap<String, FileVersion>,
    /// The other files that a run has opened or looked for.
    read: BTreeMap<String, FileVersion>,
    /// The files that a run has written. They are not compared.
    written: BTreeSet<String>,
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct FileVersion {
    /// A hash of the contents without their secrets. Absent if there is no such file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash: Option<String>,
    /// Whether another checkout of the same commit may lack the file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
    /// A hash of each variable that the file refers to, if it is set and holds no secret.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: VariableHashes,
}

impl Inputs {
    pub fn new(variables: VariableHashes, settings: BTreeMap<String, FileVersion>) -> Self {
        Self { variables, settings, ..Self::default() }
    }

    /// Adds the files of a run that has just ended. A file keeps the version that it had after its first use.
    pub fn add_run(&mut self, checkout: &Checkout, used: &UsedFiles) {
        let changed: BTreeSet<String> = used.changed.iter().filter_map(|path| checkout.input_name(path)).collect();
        for name in &changed {
            let Some(before) = self.settings.get_mut(name).or(self.read.get_mut(name)) else { continue };
            // A tool may open a lock file for writing, and leave it as it is.
            if before.hash.is_some() && before.hash == checkout.version_of(name).hash {
                before.optional = true;
            } else {
                self.written.insert(name.clone());
            }
        }
        let unknown: Vec<String> = changed.into_iter().filter(|name| !self.has(name)).collect();
        self.written.extend(unknown);

        for name in used.read.iter().filter_map(|path| checkout.input_name(path)) {
            if !self.has(&name) && !self.written.contains(&name) && checkout.may_record(&name) {
                self.read.insert(name.clone(), checkout.version_of(&name));
            }
        }
    }

    fn has(&self, name: &str) -> bool {
        self.settings.contains_key(name) || self.read.contains_key(name)
    }

    /// Adds the present versions of the files that the runs of `earlier` have read.
    pub fn read_again(&mut self, checkout: &Checkout, earlier: &Self) {
        self.read.extend(earlier.read.keys().map(|name| (name.clone(), checkout.version_of(name))));
    }

    pub fn difference(&self, other: &Self) -> Option<Difference> {
        let missing = FileVersion::default();
        let settings = self.settings.keys().chain(other.settings.keys()).map(|name| {
            (name, self.settings.get(name).unwrap_or(&missing), other.settings.get(name).unwrap_or(&missing))
        });
        // The runs of two shards can read different files.
        let read = self.read.iter().filter_map(|(name, ours)| Some((name, ours, other.read.get(name)?)));

        for (name, ours, theirs) in settings.chain(read) {
            // If a run has looked for an optional file, that file must not appear later.
            let is_new = ours.hash.is_none() && !self.read.contains_key(name);
            let may_be_missing = ours.optional && theirs.hash.is_none() || theirs.optional && is_new;
            if may_be_missing || self.written.contains(name) || other.written.contains(name) {
                continue;
            }
            if ours.hash != theirs.hash {
                return Some(Difference::File(name.clone()));
            }
            if let Some(difference) = changed_variable(&ours.variables, &theirs.variables) {
                return Some(difference);
            }
        }
        changed_variable(&self.variables, &other.variables)
    }

    /// Adds the files that only `other` has.
    pub fn complete_with(&mut self, other: &Self) {
        for (ours, theirs) in [(&mut self.settings, &other.settings), (&mut self.read, &other.read)] {
            for (name, version) in theirs {
                if ours.get(name).is_none_or(|known| known.hash.is_none()) {
                    ours.insert(name.clone(), version.clone());
                }
            }
        }
        self.written.extend(other.written.iter().cloned());
    }
}

fn changed_variable(ours: &VariableHashes, theirs: &VariableHashes) -> Option<Difference> {
    let name = ours.keys().chain(theirs.keys()).find(|name| ours.get(*name) != theirs.get(*name))?;
    Some(Difference::Variable(name.clone()))
}
