//! Tests of the ledger and the findings: scripted conversations between clients and a broker.

mod differences;
mod fates;
mod findings;
mod incidents;
mod policies;
mod remedies;
pub mod script;
mod verdicts;
