//! The released forms of [`Event`], [`EventKind`] and [`History`], which `ferret-history` exports.
//!
//! They are defined here because released methods of shared types, such as the recorder, take and return them. Ferret's
//! own code does not use this module.

mod event;
mod history;
mod pruned;
mod recorder;

use warren_platform::GroupMembers;

pub use self::{
    event::{Event, EventKind},
    history::History,
    pruned::PrunedEvents,
};
use crate::ClusterView;

#[doc(hidden)]
impl ClusterView {
    #[deprecated = "renamed to `update_from_status`"]
    pub fn told(&mut self, groups: &[GroupMembers]) {
        self.update_from_status(groups)
    }
}
