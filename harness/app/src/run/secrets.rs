//! Completes the secrets of a run with what the run itself has shown.

use std::{collections::BTreeSet, path::PathBuf};

use ferret_engine::FinishedRun;
use ferret_scenario::{
    application::Role,
    environment::{
        Variables,
        passwords::{Origin, Secrets, mask_scenario},
    },
};

use super::{AppRun, Attached};
use crate::{
    Observations,
    secrets::{mask_compressed_bodies, mask_results, without_public_values},
};

impl AppRun<'_> {
    /// Adds the tokens of the files that the processes have opened, and those in the variables of their images.
    pub fn add_secrets(&mut self, files: BTreeSet<PathBuf>, of_images: &[Variables]) {
        let mut secrets = self.secrets.clone().with_files(files);
        for variables in of_images {
            secrets = secrets.with_variables(variables);
        }
        self.secrets = secrets;
    }

    /// Masks the application's secrets in `judged`. A host calls this if it has added to the results.
    pub fn mask_secrets(&self, judged: &mut FinishedRun<Observations>) {
        mask_compressed_bodies(&self.recorder.read(), &mut judged.packets);
        mask_results(&self.known_secrets(), judged);
    }

    pub(super) fn known_secrets(&self) -> Secrets {
        let loads = self.services.instances.iter().filter(|it| it.spec.role == Role::Load);
        let loads = BTreeSet::from_iter(loads.map(|it| it.owner.name.as_str()));
        let calls = &self.links.log.borrow().calls;
        without_public_values(&self.secrets, &self.recorder.read(), calls, |process| loads.contains(process))
    }

    /// Returns a function that masks a text which names a table, a file or a server. It is the same in all runs of the
    /// scenario, so their names can be compared.
    pub fn masker(&self) -> impl Fn(&str) -> String + use<> {
        let text = mask_scenario(&self.scenario.text, &self.scenario.application);
        let secrets = self.services.launcher.secrets.without_words_of(text).except(|_, it| it == Origin::Phrase);
        move |text| secrets.mask_values(text)
    }
}

/// Returns the command after `--`.
pub(super) fn attached_words(attached: Option<&Attached<'_>>) -> Vec<String> {
    attached.iter().flat_map(|it| it.command).map(|word| word.to_string_lossy().into_owned()).collect()
}
