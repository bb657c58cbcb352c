//! Gates: evaluate a set of runs against a policy file and produce one verdict.
//!
//! [`file`] defines the policy format and [`policy`] validates it. The command line executes the runs. [`judge`]
//! evaluates them against the policy, and [`comparison`] against the [`baseline`] of an earlier build. This module does
//! not depend on terminals, threads or how runs are executed.

pub use ferret_scenario::is_policy;

pub mod baseline;
pub(crate) mod baseline_syntax;
pub(crate) mod checks;
pub mod comparison;
pub mod edits;
pub mod entry;
mod failure_keys;
mod file;
pub(crate) mod known_causes;
pub(crate) mod measure;
pub mod policy;
pub(crate) mod queue_table;
mod rank_sum;
mod samples;
mod shares;
pub(crate) mod table_baseline;
mod tail;
pub(crate) mod units;

pub use baseline::{Baseline, Tolerance};
pub use policy::Policy;

/// The JSON schema of policy files.
pub fn schema() -> schemars::Schema {
    let mut schema = schemars::schema_for!(file::File);
    schema.insert("title".to_owned(), "Ferret gate policy".into());
    schema
}
