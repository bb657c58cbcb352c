//! A queue as the metadata knows it: what was declared, and where it lives.

use serde::{Deserialize, Serialize};

use super::{Arguments, Named, Placement, Refusal, Value, means_something, wrong_argument};
use crate::{platform::GroupId, session::Session};

/// How many voters a queue is to have.
pub const GROUP_SIZE: &str = "x-quorum-initial-group-size";

/// One consumer is served at a time.
pub(crate) const SINGLE_ACTIVE: &str = "x-single-active-consumer";

/// Arguments whose difference makes a redeclaration another queue. The queue's type is none: what a queue is like
/// follows from its flags.
const COMPARED: [&str; 12] = [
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

/// What a declaration says about a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSpec {
    pub durable: bool,
    /// For the connection that declares it, and no longer there than it.
    pub exclusive: bool,
    /// It goes after its last consumer.
    pub auto_delete: bool,
    pub arguments: Arguments,
}

impl Default for QueueSpec {
    /// A durable queue for everybody.
    fn default() -> Self {
        Self { durable: true, exclusive: false, auto_delete: false, arguments: Arguments::new() }
    }
}

impl QueueSpec {
    /// # Errors
    /// 406 for the first difference, in RabbitMQ's words.
    pub fn equivalent(&self, name: &str, current: &Self) -> Result<(), Refusal> {
        let flags =
            [("durable", self.durable, current.durable), ("auto_delete", self.auto_delete, current.auto_delete)];
        if let Some((flag, received, current)) = flags.into_iter().find(|(_, received, current)| received != current) {
            return Err(Refusal::inequivalent(flag, "queue", name, received, current));
        }
        let declared = current.declared_arguments();
        COMPARED
            .into_iter()
            .try_for_each(|argument| Refusal::compare_argument(argument, "queue", name, &self.arguments, &declared))
    }

    /// # Errors
    /// 406 for whatever a queue cannot be here, in RabbitMQ's words.
    pub fn check(&self, name: &str) -> Result<(), Refusal> {
        let wrong = |argument: &str, why: &str| {
            let text = format!("invalid arg '{argument}' for queue {}: {why}", Named(name));
            Err(Refusal::precondition_failed(text))
        };
        for (argument, value) in self.arguments.iter().filter(|(argument, _)| means_something(argument)) {
            if let Some(why) = wrong_argument(argument, value) {
                return wrong(argument, &why);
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

    /// How many voters were asked for.
    pub fn group_size(&self) -> Option<u32> {
        self.arguments.get(GROUP_SIZE).and_then(Value::as_integer).and_then(|size| u32::try_from(size).ok())
    }

    /// Whether the queue outlives its connection and its node: then it has a log and replicas.
    pub fn is_replicated(&self) -> bool {
        self.durable && !self.exclusive
    }
}

/// Whether a declaration asks for a quorum queue by name.
pub(super) fn is_quorum(declared: &Arguments) -> bool {
    declared.get("x-queue-type").and_then(Value::as_text) == Some("quorum")
}

/// Where a queue lives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Home {
    /// On every node, as a Raft group. Whom the group was *founded* with: where its log begins. Who its members are
    /// now, its log says.
    Replicated(Placement),
    /// On the node of `session`, without a log, and gone with it.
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
    /// The run of a node that the queue lives and goes with; `None` for a replicated one.
    pub fn session(&self) -> Option<Session> {
        match &self.home {
            Home::Replicated(_) => None,
            Home::Node { session, .. } => Some(*session),
        }
    }

    /// # Errors
    /// 405 if the queue is exclusive to another connection than `connection` of `session`; in RabbitMQ's words.
    pub fn check_access(&self, name: &str, session: Session, connection: u64) -> Result<(), Refusal> {
        match self.home {
            Home::Node { session: of, connection: Some(owner) } if (of, owner) != (session, connection) => {
                Err(Refusal::locked(name))
            }
            _ => Ok(()),
        }
    }
}
