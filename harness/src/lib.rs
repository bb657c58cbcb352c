//! Ferret: fault injection for RabbitMQ applications and Warren clusters.
//!
//! This crate has the command line, and re-exports Ferret's other crates as modules. [`run`] runs a [`scenario`] in a
//! simulated world ([`sim`]), and [`live`] runs it on real processes. Clients ([`workload`]) and [`faults`] write a
//! [`history`], on which [`check`] checks the invariants. [`gate`] gives one verdict for many runs.

pub mod cli;
mod compat;

pub use ferret_app as app;
pub use ferret_bridge as bridge;
pub use ferret_check as check;
pub use ferret_explain as explain;
pub use ferret_explain::export;
pub use ferret_history as history;
pub use ferret_judge as judge;
pub use ferret_live as live;
pub use ferret_live::load;
pub use ferret_run as run;
pub use ferret_run::{faults, progress};
pub use ferret_scenario as scenario;
pub use ferret_search as search;
pub use ferret_search::gate;
pub use ferret_sim as sim;
use ferret_text::visible;
pub use ferret_workload as workload;
