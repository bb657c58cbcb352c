//! The cluster's metadata as a pure state machine: exchanges, queues, bindings, and where a message goes.
//!
//! Every node applies the same commands in the same order and reaches the same state, so routing is a local read.
//! Nothing here knows of Raft, sockets, disks or time.

mod access;
mod command;
mod delay;
mod delivery_limit;
mod exchange;
mod formats;
mod headers;
mod pattern;
mod placement;
mod policy;
mod queue;
mod queue_arguments;
mod queue_type;
mod quorum_defaults;
mod route;
mod snapshot;
mod state;
mod topic;
mod trie;

pub(crate) use access::equal_in_constant_time;
pub use access::{Access, User};
pub(crate) use access::{AccessChange, Hashing, Permission, Right, TopicPermission};
pub(crate) use command::MetaEffect;
pub use command::{MetaCommand, MetaOperation, MetaOutcome};
pub(crate) use delay::{DELAY, delay_queue, pending_delay};
pub use exchange::{ALTERNATE_EXCHANGE, Binding, Destination, Exchange, ExchangeKind, ExchangeSpec};
pub(crate) use headers::check as check_binding_arguments;
pub(crate) use pattern::{MatchBudget, is_found};
pub(crate) use placement::DEFAULT_GROUP_SIZE;
pub(crate) use placement::place_avoiding;
pub use placement::{Placement, place};
pub(crate) use policy::PolicyKey;
pub use policy::{AppliesTo, Policies, Policy};
pub(crate) use queue::SINGLE_ACTIVE;
pub(crate) use queue::{GROUP_SIZE, QueueRecord};
pub use queue::{Home, QueueSpec};
pub(crate) use queue_arguments::{CONSUMER_TIMEOUT, TIME_MAX, argument_error, is_known_argument};
pub(crate) use queue_type::QUEUE_TYPE;
pub use queue_type::QueueType;
pub use state::MetaState;
use warren_protocol::vhost;
pub use warren_protocol::{Arguments, Named, ROOT, Refusal, Value, full_name, split};
pub(crate) use warren_protocol::{FullName, RefusalCode};
