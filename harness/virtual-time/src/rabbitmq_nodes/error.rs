//! The reasons why RabbitMQ nodes cannot boot or be set up.

use ferret_engine::Halt;
use ferret_sim::SimError;
use warren_platform::NodeId;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the simulation failed: {0}")]
    Simulation(SimError),
    /// `reason` contains none of the file's secrets.
    #[error("cannot load `[cluster] definitions`: {reason}")]
    Definitions { reason: String },
    #[error("RabbitMQ did not start on {node}.{} From its log:\n{}", configuration_hint(log), log.join("\n"))]
    NodeFailed { node: NodeId, log: Vec<String> },
    #[error("the RabbitMQ nodes did not form one cluster. From the last node's log:\n{}", log.join("\n"))]
    NoCluster { log: Vec<String> },
    #[error("RabbitMQ refused the policies for the scenario's queues: {reason}")]
    Policies { reason: String },
    #[error(
        "RabbitMQ {version} cannot start with the feature flag `{flag}` disabled. In `disabled-feature-flags`, it \
         accepts: {}", if optional.is_empty() { "no flag".to_owned() } else { optional.join(", ") }
    )]
    FeatureFlag { flag: String, version: String, optional: Vec<String> },
    #[error(
        "other feature flags need `{flag}`, so RabbitMQ has enabled it. Add them to `disabled-feature-flags`: {}",
        dependents.join(", ")
    )]
    NeededFeatureFlag { flag: String, dependents: Vec<String> },
    #[error("the node failed at the questions: {reason}")]
    Survey { reason: String },
    #[error("a node cannot run the commands of its `escript/rabbitmqctl`: {reason}")]
    Tools { reason: String },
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
