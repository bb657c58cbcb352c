//! Deprecated names of renamed public items, so that programs written against an earlier release still compile.

pub(crate) mod released;

use crate::faults::Nemesis;

pub(crate) mod faults {
    #[deprecated = "renamed"]
    pub use crate::faults::{CatalogueEntry as Listed, PublisherControls as Conducts, TRIGGERS as BEGINNINGS};
}

pub(crate) mod root {
    #[deprecated = "renamed"]
    pub use crate::{RawRun as Played, evaluate_history as judged, register_releases as bring_releases};
}

#[doc(hidden)]
impl Nemesis {
    #[deprecated = "renamed to `poll_admin_replies`"]
    pub fn hear(&mut self) {
        self.poll_admin_replies()
    }
}
