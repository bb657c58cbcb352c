//! Tests of the ledger and the findings: scripted conversations, and generated applications on a real Warren node.

mod fates;
mod findings;
mod generated;
mod incidents;
mod policies;
pub(crate) mod script;
mod verdicts;
