//! Closes the network of a run, and reports the ways in which the run has touched the machine.

mod allowed;
mod announcer;
mod findings;

pub(crate) use self::{
    allowed::allowed_servers,
    findings::{add_isolation, add_written_files},
};
pub use self::{
    announcer::{ALLOW_OVERLAYS, Announcer},
    findings::OUTSIDE,
};
