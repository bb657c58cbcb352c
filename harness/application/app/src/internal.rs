//! Items for Ferret's own crates. This module is not a stable interface.

pub use ferret_environment::{
    Environment, EnvironmentError,
    cluster_definitions::{
        ClusterLogin, DeclaredDefinitions, TestDefinitions, mask_secrets, remove_secrets, skipped_entries,
    },
    passwords::{
        MaskedStream, Origin, Secrets, UnmaskError, mask_copy, mask_scenario, mask_scenario_line, unmask_copy,
    },
};
pub use ferret_ledger::topology::PolicyWatch;
pub use ferret_proxy::{
    client::{Client, ClientError, Received},
    links::{Abort, Link, LinkStream, Links},
    machine::Sleep,
};

pub use crate::result_files::ResultFile;
pub use ferret_proxy::proxy::withheld::WithheldMessage;

pub use crate::{
    assertions::{ASSERTION_PREFIX, AssertionOutput, Gap, Written},
    comparison::{
        Baseline, compare_runs, compares_data, effects_severity, is_failure_of_load, needs_reference,
        wake_ups::is_delayed_by_silence, written_queues,
    },
    host::{Host, LostWrites},
    hosts::{AMQP_PORTS, HostTable, Resolver, node_address},
    images::{load_image, present_images, set_image_loader},
    processes::{
        code::{CodeVersion, Difference, UsedFiles},
        launcher::CONTAINER_VARIABLE,
        programs::{ProgramError, check_programs, program_problems, programs_hash},
    },
    run::{Idleness, Judged, NotCompared, Observations, ProcessCost, RunCost, RunData, StoredData},
    secrets::{mask_packets, secrets_of},
    stacks::{StackPoint, points_of_failure},
    standalone::{Accounting, StandaloneRecorder},
    tls::{add_tls_variables, uses_tls},
};
