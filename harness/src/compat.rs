//! Deprecated names of renamed public items, so that programs written against an earlier release still compile.

pub(crate) mod cli {
    #[deprecated = "renamed"]
    pub use crate::cli::register_builtin_scenarios as bring_scenarios;
}
