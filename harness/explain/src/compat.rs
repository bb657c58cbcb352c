//! Deprecated names of renamed public items, so that programs written against an earlier release still compile.

pub(crate) mod root {
    #[deprecated = "renamed"]
    pub use crate::Lifecycle as Life;
}

pub(crate) mod life {
    #[deprecated = "renamed"]
    pub use crate::life::{EntryLookup as Carrier, Lifecycle as Life, PublishAttempt as Try};
}
