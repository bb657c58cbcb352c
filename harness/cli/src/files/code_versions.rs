//! The versions of the applications with which a sweep's runs were made. `merge` and `gate --from` compare them.

use std::collections::BTreeMap;

use ferret_app::{CodeVersion, Difference, Observations};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::terminal::escape::Shown;

/// By the name of the scenario's result folder. A scenario without commands has no entry.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CodeVersions(BTreeMap<String, CodeVersion>);

/// Two parts of a sweep ran different code for the scenario in `folder`.
#[derive(Debug, thiserror::Error)]
#[error("{} of {} differs", what.shown(), folder.shown())]
pub(crate) struct CodeDiffers {
    what: String,
    folder: String,
}

impl CodeVersions {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn get(&self, folder: &str) -> Option<&CodeVersion> {
        self.0.get(folder)
    }

    pub(crate) fn insert(&mut self, folder: &str, version: Option<CodeVersion>) {
        self.0.extend(version.map(|version| (folder.to_owned(), version)));
    }

    /// Records the files that a run of the application in `folder` has read.
    pub(crate) fn add_run(&mut self, folder: &str, observations: Option<&Observations>) {
        if let Some((version, observations)) = self.0.get_mut(folder).zip(observations) {
            version.add_run(&observations.used_files);
        }
    }

    /// Returns an input that is known to have changed since the runs in `folder` were made.
    pub(crate) fn change(&self, folder: &str, current: Option<&CodeVersion>) -> Option<Difference> {
        current?.change_since(self.get(folder)?)
    }

    /// Adds the versions of another part of the sweep.
    ///
    /// # Errors
    /// Names the first difference.
    pub(crate) fn join(&mut self, part: &Self) -> Result<(), CodeDiffers> {
        for (folder, version) in &part.0 {
            let known = self.0.entry(folder.clone()).or_insert_with(|| version.clone());
            if let Some(difference) = known.difference(version) {
                return Err(CodeDiffers { what: difference.to_string(), folder: folder.clone() });
            }
            known.complete_with(version);
        }
        Ok(())
    }
}
