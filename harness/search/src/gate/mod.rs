//! Whether many runs together are good enough: a policy in a file, one verdict.
//!
//! The way of a policy: [`file`] is its shape, [`policy`] checks it; the command line makes the runs; [`judge`] holds
//! them against the policy, [`comparison`] against the [`baseline`] of an earlier program. What this knows nothing of:
//! terminals, threads, and how runs are made.

pub use ferret_scenario::is_policy;

pub mod baseline;
pub mod comparison;
mod file;
pub mod judge;
pub mod policy;
mod rank_sum;

pub use baseline::{Baseline, Tolerance};
pub use policy::Policy;

/// The JSON schema of policy files.
pub fn schema() -> schemars::Schema {
    let mut schema = schemars::schema_for!(file::File);
    schema.insert("title".to_owned(), "Ferret gate policy".into());
    schema
}
