//! Runs the user's application, in any language, and accounts for every message. A [`Host`] provides the cluster, the
//! clock and the processes, so the same code serves live runs and the simulation.
//!
//! `processes` starts the application with the settings of `ferret_scenario::environment`. Its connections pass through
//! `proxy`, which records them. When the application is quiet, `run` runs the user's checks and drains the
//! queues. `ferret_analysis::ledger` gives every publish a fate, and `ferret_analysis::findings` judges the fates.
//! `assertions` judges the lines that the application has written about itself.
//!
//! The calls between two processes and the recording form the run's `flow`, which `comparison` holds against that of a
//! run without faults.

mod assertions;
mod comparison;
pub mod compose;
mod exploration;
#[cfg(test)]
mod findings_tests;
mod flow;
mod host;
mod hosts;
mod image_loader;
pub mod images;
mod processes;
pub mod proxy;
mod result_files;
mod run;
mod secrets;
pub mod services;
mod stacks;
mod standalone;
mod tls;

pub use crate::proxy::{
    client::{Client, ClientError, Received},
    links::{Abort, Link, LinkStream, Links},
    machine::Sleep,
};
pub use ferret_analysis::ledger::topology::PolicyWatch;
pub use ferret_scenario::environment::{
    Environment,
    cluster_definitions::{
        ClusterLogin, DeclaredDefinitions, TestDefinitions, mask_secrets, remove_secrets, skipped_entries,
    },
    passwords::{MaskedStream, Origin, Secrets, mask_copy, mask_scenario, mask_scenario_line, unmask_copy},
};

pub use crate::proxy::amqp::withheld::WithheldMessage;
pub use crate::result_files::ResultFile;

pub use crate::proxy::machine::{Child, Network, Signal, Stream};
pub use crate::{
    assertions::{ASSERTION_PREFIX, AssertionOutput, Gap, Written},
    comparison::{
        Baseline, LiveBaseline, compare_runs, compares_data, effects_severity, is_failure_of_load, needs_reference,
        wake_ups::is_delayed_by_silence,
    },
    host::{Host, LostWrites},
    hosts::{AMQP_PORTS, HostTable, Resolver, node_address},
    image_loader::{load_image, present_images, set_image_loader},
    processes::{
        code::{CodeVersion, Difference},
        launcher::CONTAINER_VARIABLE,
        programs::{ProgramError, check_programs, program_problems, programs_hash},
    },
    run::{Idleness, NotCompared, Observations, ProcessCost, RunCost, RunData, StoredData},
    secrets::{mask_packets, secrets_of},
    stacks::{StackPoint, points_of_failure},
    standalone::StandaloneRecorder,
    tls::{add_tls_variables, uses_tls},
};
pub use ferret_analysis::findings::{Ending, were};
pub use ferret_analysis::ledger::recording::Process;
pub use ferret_scenario::environment::{
    Variables,
    passwords::{mask_command, mask_passwords, mask_urls_in},
};

pub use crate::{
    host::{Launch, OutputSink, amqp_variables},
    processes::programs::find_program,
    run::{AppRun, Attached},
};
