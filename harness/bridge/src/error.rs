//! The reasons why a run with supervised programs cannot start or continue.

use std::{io, time::Duration};

use ferret_engine::Halt;
use ferret_run::internal::ReleaseError;
use ferret_sim::SimError;
use warren_platform::NodeId;

use crate::support::SupportError;

/// Why a run could not continue. [`Self::Simulation`] is a bug in Ferret or Warren. The others leave the run undecided.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the simulation failed: {0}")]
    Simulation(SimError),
    #[error(transparent)]
    Release(#[from] ReleaseError),
    #[error(transparent)]
    Unsupported(#[from] SupportError),
    #[error("cannot create FERRET_DATA: {0}")]
    DataFolder(io::Error),
    #[error("cannot create AMQPS_CA: {0}")]
    Authority(io::Error),
    #[error("cannot open a port: {0}")]
    Port(io::Error),
    /// The supervisor could not start, or has stopped.
    #[error("{reason}")]
    Supervisor { reason: String },
    /// The run is repeated from its start.
    #[error("the processes did not continue as in an earlier run")]
    Diverged,
    /// `reason` contains none of the file's secrets.
    #[error("cannot load `[cluster] definitions`: {reason}")]
    Definitions { reason: String },
    #[error("{node} did not accept clients within {timeout:?}, so the application cannot be judged")]
    NodeNotReady { node: NodeId, timeout: Duration },
    #[error("RabbitMQ did not start on {node}.{} From its log:\n{}", configuration_hint(log), log.join("\n"))]
    NodeFailed { node: NodeId, log: Vec<String> },
    #[error("the RabbitMQ nodes did not form one cluster. From the last node's log:\n{}", log.join("\n"))]
    NoCluster { log: Vec<String> },
    #[error("RabbitMQ refused the policies for the scenario's queues: {reason}")]
    Policies { reason: String },
}

fn configuration_hint(log: &[String]) -> &'static str {
    let names_configuration = |line: &String| line.contains("prepare_configuration") || line.contains("rabbitmq.conf");
    if log.iter().any(names_configuration) { " Check `rabbitmq-conf` under `[cluster]`." } else { "" }
}

pub(crate) fn simulation_error(halt: Halt<SimError>) -> Halt<Error> {
    match halt {
        Halt::Interrupted => Halt::Interrupted,
        Halt::Failed(error) => Error::Simulation(error).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boot_that_fails_at_its_configuration_names_the_key() {
        let message = |line: &str| Error::NodeFailed { node: NodeId(1), log: vec![line.to_owned()] }.to_string();
        assert!(message("Error during startup: {error,failed_to_prepare_configuration}").contains("`rabbitmq-conf`"));
        assert!(!message("Error during startup: {error,eio}").contains("`rabbitmq-conf`"));
    }
}
