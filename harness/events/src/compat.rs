//! Deprecated names of renamed public items, so that programs written against an earlier release still compile.

use warren_platform::GroupMembers;

use crate::ClusterView;

pub(crate) mod root {
    #[deprecated = "renamed"]
    pub use crate::PrunedEvents as Forgotten;
}

#[doc(hidden)]
impl ClusterView {
    #[deprecated = "renamed to `update_from_status`"]
    pub fn told(&mut self, groups: &[GroupMembers]) {
        self.update_from_status(groups)
    }
}
