//! The parts of a run's page that only an application has: the checks, the log and the stacks.
//!
//! The page embeds their input as JSON. The script draws the lanes of the processes from it, and the page can be
//! rendered again for another verdict.

mod checks;
mod log;
mod stacks;

use maud::{Markup, PreEscaped, html};
use serde::{Deserialize, Serialize};

pub(super) use self::{
    checks::{Check, checks},
    log::log,
    stacks::{stack_summary, stacks},
};
use crate::{ApplicationRecord, escape::json_in_script};

/// Untrusted text cannot forge this tag, because `<` is always escaped.
const DATA_TAG: &str = "<script type=\"application/json\" id=application>";

#[derive(Serialize, Deserialize)]
pub(super) struct Application {
    pub(super) record: ApplicationRecord,
    /// The usual correction for a failure at this run's failure point. Only an exploration knows it.
    pub(super) remedy: Option<String>,
}

impl Application {
    pub(super) fn embed(&self) -> Markup {
        html! { (PreEscaped(DATA_TAG)) (json_in_script(&serde_json::json!(self))) (PreEscaped("</script>")) }
    }

    /// Reads the data that [`Self::embed`] wrote. Returns `Ok(None)` for the page of a run without an application.
    pub(super) fn embedded_in(page: &str) -> serde_json::Result<Option<Self>> {
        let json = page.split_once(DATA_TAG).and_then(|(_, rest)| rest.split('<').next());
        json.map(|json| serde_json::from_slice(json.as_bytes())).transpose()
    }
}
