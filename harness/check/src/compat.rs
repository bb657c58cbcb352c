//! Deprecated names of renamed public items, so that programs written against an earlier release still compile.

pub(crate) mod root {
    #[deprecated = "renamed"]
    pub use crate::pruned_history as left_of;
}
