//! A queue's metadata: its declaration and the nodes that host it.

use serde::{Deserialize, Serialize};

use super::{Arguments, Named, Placement, Refusal, Value, argument_error, is_known_argument};
use crate::{platform::GroupId, session::Session};

/// The argument that sets a queue's initial number of voters.
pub const GROUP_SIZE: &str = "x-quorum-initial-group-size";

/// The argument that enables single-active-consumer mode.
pub(crate) const SINGLE_ACTIVE: &str = "x-single-active-consumer";

/// The arguments that must match when a queue is redeclared. `x-queue-type` is not compared, because the queue's flags
/// determine how it is stored.
const EQUIVALENCE_ARGUMENTS: [&str; 12] = [
    GROUP_SIZE,
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
    "x-delivery-limit",
    "x-expires",
    "x-max-length",
    "x-max-length-bytes",
    "x-max-priority",
    "x-message-ttl",
    "x-overflow",
    SINGLE_ACTIVE,
    "x-dead-letter-strategy",
];

/// The declared properties of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSpec {
    pub durable: bool,
    /// Only the declaring connection can use the queue, which is deleted when that connection closes.
    pub exclusive: bool,
    /// The queue is deleted when its last consumer leaves.
    pub auto_delete: bool,
    pub arguments: Arguments,
}

impl Default for QueueSpec {
    /// Returns the spec of a durable, non-exclusive queue without arguments.
    fn default() -> Self {
        Self { durable: true, exclusive: false, auto_delete: false, arguments: Arguments::new() }
    }
}

impl QueueSpec {
    /// Checks that this redeclaration is equivalent to `current`.
    ///
    /// # Errors
    /// Returns 406 with RabbitMQ's text for the first difference.
    pub(crate) fn equivalent(&self, name: &str, current: &Self) -> Result<(), Refusal> {
        let flags =
            [("durable", self.durable, current.durable), ("auto_delete", self.auto_delete, current.auto_delete)];
        if let Some((flag, received, current)) = flags.into_iter().find(|(_, received, current)| received != current) {
            return Err(Refusal::inequivalent(flag, "queue", name, received, current));
        }
        let declared = current.declared_arguments();
        EQUIVALENCE_ARGUMENTS
            .into_iter()
            .try_for_each(|argument| Refusal::compare_argument(argument, "queue", name, &self.arguments, &declared))
    }

    /// Validates the declaration.
    ///
    /// # Errors
    /// Returns 406 with RabbitMQ's text for an invalid or unsupported argument or flag.
    pub(crate) fn check(&self, name: &str) -> Result<(), Refusal> {
        let wrong = |argument: &str, reason: &str| {
            let text = format!("invalid arg '{argument}' for queue {}: {reason}", Named(name));
            Err(Refusal::precondition_failed(text))
        };
        for (argument, value) in self.arguments.iter().filter(|(argument, _)| is_known_argument(argument)) {
            if let Some(reason) = argument_error(argument, value) {
                return wrong(argument, &reason);
            }
        }
        if self.arguments.contains_key("x-dead-letter-routing-key")
            && !self.arguments.contains_key("x-dead-letter-exchange")
        {
            return wrong("x-dead-letter-routing-key", "routing_key_but_no_dlx_defined");
        }
        let quorum = is_quorum(&self.arguments);
        let flags =
            [(!self.durable, "non-durable"), (self.exclusive, "exclusive-owner"), (self.auto_delete, "auto-delete")];
        match flags.into_iter().find(|(set, _)| *set && quorum) {
            Some((_, property)) => {
                let text = format!("invalid property '{property}' for queue {}", Named(name));
                Err(Refusal::precondition_failed(text))
            }
            None => Ok(()),
        }
    }

    /// Returns the declared number of voters, if any.
    pub fn group_size(&self) -> Option<u32> {
        self.arguments.get(GROUP_SIZE).and_then(Value::as_integer).and_then(|size| u32::try_from(size).ok())
    }

    /// Returns whether the queue has a Raft log and replicas. This is true for durable, non-exclusive queues.
    pub fn is_replicated(&self) -> bool {
        self.durable && !self.exclusive
    }
}

/// Returns whether the arguments set `x-queue-type` to `quorum`.
pub(super) fn is_quorum(declared: &Arguments) -> bool {
    declared.get("x-queue-type").and_then(Value::as_text) == Some("quorum")
}

/// The nodes that host a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Home {
    /// Replicated on every node as a Raft group. The placement is the *initial* membership; the group's log has the
    /// current membership.
    Replicated(Placement),
    /// Hosted only on the node of `session`, without a log. The queue is deleted when the session ends.
    Node {
        session: Session,
        /// The connection that the queue is exclusive to.
        connection: Option<u64>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueRecord {
    pub group: GroupId,
    pub spec: QueueSpec,
    pub home: Home,
}

impl QueueRecord {
    /// Returns the session that hosts a transient queue, or `None` for a replicated queue.
    pub fn session(&self) -> Option<Session> {
        match &self.home {
            Home::Replicated(_) => None,
            Home::Node { session, .. } => Some(*session),
        }
    }

    /// Checks that `connection` of `session` may use the queue.
    ///
    /// # Errors
    /// Returns 405 with RabbitMQ's text if the queue is exclusive to another connection.
    pub(crate) fn check_access(&self, name: &str, session: Session, connection: u64) -> Result<(), Refusal> {
        match self.home {
            Home::Node { session: of, connection: Some(owner) } if (of, owner) != (session, connection) => {
                Err(Refusal::locked(name))
            }
            _ => Ok(()),
        }
    }
}
