//! The reasons why a run with supervised programs cannot start or continue.

use std::{io, time::Duration};

use ferret_engine::Halt;
use ferret_run::ReleaseError;
use ferret_sim::SimError;
use warren_platform::NodeId;

use crate::{rabbitmq_nodes::Error as NodeError, support::SupportError};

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
    #[error("cannot resolve `{name}` of `outside`: {source}. Correct the name, or remove it")]
    UnknownHost { name: String, source: io::Error },
    #[error("the run saw {path} after another run had changed it. {remedy}")]
    FileOfOtherRun { path: String, remedy: String },
    #[error(
        "the run violated {invariant} when it continued from a snapshot, but not from a cold start. Either the \
         application is not deterministic, or the snapshot has lost some of its state. Run it with FERRET_NO_SNAPSHOTS=1"
    )]
    Unconfirmed { invariant: String },
    /// `reason` contains none of the file's secrets.
    #[error("cannot load `[cluster] definitions`: {reason}")]
    Definitions { reason: String },
    #[error("{node} did not accept clients within {timeout:?}, so the application cannot be judged")]
    NodeNotReady { node: NodeId, timeout: Duration },
    #[error("{helper} has sent or taken messages, so the built-in clients cannot be judged. Remove `connect-through`")]
    HelperWithMessages { helper: String },
    #[error("the cluster cannot create a virtual host: {reason}")]
    NoVirtualHost { reason: String },
    #[error(transparent)]
    RabbitMq(NodeError),
}

impl From<NodeError> for Error {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::Simulation(error) => Self::Simulation(error),
            other => Self::RabbitMq(other),
        }
    }
}

pub(crate) fn simulation_error(halt: Halt<SimError>) -> Halt<Error> {
    match halt {
        Halt::Interrupted => Halt::Interrupted,
        Halt::Failed(error) => Error::Simulation(error).into(),
    }
}

pub(crate) fn node_error(halt: Halt<NodeError>) -> Halt<Error> {
    match halt {
        Halt::Interrupted => Halt::Interrupted,
        Halt::Failed(error) => Halt::Failed(error.into()),
    }
}
