//! Items for Ferret's own crates. This module is not a stable interface.

pub use crate::{
    client::{Client, ClientError, Received},
    cluster_definitions::{TestDefinitions, mask_secrets, remove_secrets, skipped_entries},
    host::Sleep,
    passwords::{Secrets, UnmaskError, mask_copy, unmask_copy},
    services::{
        code::CodeVersion,
        programs::{ProgramError, check_programs},
    },
    standalone::{Accounting, StandaloneRecorder},
    topology::PolicyWatch,
};
