//! The sequential models that a history can be checked against, and their operations.

use serde_json::Value;

use super::{
    history::{Format, Operation, Outcome},
    micro_operations,
};

/// A sequential model to check a history against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModelKind {
    Queue,
    /// A queue in which a dequeue may return any queued value.
    UnorderedQueue,
    Register,
    CasRegister,
    MultiRegister,
    /// A lock that only its holder can release.
    Mutex,
    /// A lock that any process can release, as in Knossos.
    UnownedMutex,
    KeyValue,
    Counter,
    Set,
    /// Lists that transactions append to and read, as in Elle.
    ListAppend,
}

impl ModelKind {
    pub const ALL: [Self; 11] = [
        Self::Queue,
        Self::UnorderedQueue,
        Self::Register,
        Self::CasRegister,
        Self::MultiRegister,
        Self::Mutex,
        Self::UnownedMutex,
        Self::KeyValue,
        Self::Counter,
        Self::Set,
        Self::ListAppend,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::UnorderedQueue => "unordered-queue",
            Self::Register => "register",
            Self::CasRegister => "cas-register",
            Self::MultiRegister => "multi-register",
            Self::Mutex => "mutex",
            Self::UnownedMutex => "unowned-mutex",
            Self::KeyValue => "key-value",
            Self::Counter => "counter",
            Self::Set => "set",
            Self::ListAppend => "list-append",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|model| model.name() == name)
    }

    /// Returns the operations that this model supports.
    pub(crate) fn verbs(self) -> &'static [Verb] {
        use Verb::*;
        match self {
            Self::Queue | Self::UnorderedQueue => &[Enqueue, Dequeue, Drain],
            Self::Register => &[Read, Write],
            Self::CasRegister => &[Read, Write, Cas],
            Self::MultiRegister | Self::ListAppend => &[Txn],
            Self::Mutex | Self::UnownedMutex => &[Acquire, Release],
            Self::KeyValue => &[Get, Put, Append, Delete, Cas, Read, Write],
            Self::Counter | Self::Set => &[Add, Read],
        }
    }

    /// Returns whether this model has a configurable initial value.
    pub fn has_initial(self) -> bool {
        let no_choice = matches!(self, Self::Mutex | Self::UnownedMutex | Self::Set | Self::ListAppend);
        !no_choice && !self.is_queue()
    }

    pub(super) fn is_queue(self) -> bool {
        matches!(self, Self::Queue | Self::UnorderedQueue)
    }

    /// Returns the default initial value of this model.
    pub(super) fn initial(self, format: Format) -> Value {
        match self {
            Self::Counter => 0.into(),
            Self::KeyValue if format == Format::Porcupine => "".into(),
            _ => Value::Null,
        }
    }

    /// Returns the simplest model that supports all `operations`. Falls back to a model that supports the first
    /// operation.
    pub(super) fn infer(operations: &[Operation], format: Format) -> Self {
        let order = [Self::Register, Self::CasRegister, Self::KeyValue, Self::Queue, Self::Mutex, Self::MultiRegister];
        let order = order.into_iter().chain([Self::Counter]);
        let fits = |model: &Self| operations.iter().all(|operation| model.verbs().contains(&operation.verb));
        let has_first = |model: &Self| operations.first().is_none_or(|first| model.verbs().contains(&first.verb));
        let simplest = order.clone().find(fits).or_else(|| order.clone().find(has_first)).unwrap_or(Self::Register);
        let any = |is: fn(&Operation) -> bool| operations.iter().any(is);
        match simplest {
            // The holder cannot be tracked, because a crashed Jepsen process continues under a new number.
            Self::Mutex if format != Format::Jsonl => Self::UnownedMutex,
            Self::MultiRegister
                if any(|operation| micro_operations::has_lists(&operation.value))
                    && !any(|operation| micro_operations::writes(&operation.value)) =>
            {
                Self::ListAppend
            }
            // A history with only reads that return lists is a set to which nothing was added yet.
            Self::Register if !any(|one| one.verb != Verb::Read) && any(|one| one.value.is_array()) => Self::Set,
            Self::Counter
                if any(|one| one.verb == Verb::Read && one.outcome == Outcome::Ok && one.value.is_array()) =>
            {
                Self::Set
            }
            Self::Counter if any(|one| one.verb == Verb::Add && !one.value.is_i64()) => Self::Set,
            other => other,
        }
    }
}

/// The type of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verb {
    Read,
    Write,
    Cas,
    Get,
    Put,
    Append,
    Delete,
    Enqueue,
    Dequeue,
    /// Dequeues until the queue is empty.
    Drain,
    Acquire,
    Release,
    /// Adds an amount to a counter or an element to a set.
    Add,
    /// Reads and writes of several registers or lists at once.
    Txn,
}

impl Verb {
    pub const ALL: [Self; 14] = [
        Self::Read,
        Self::Write,
        Self::Cas,
        Self::Get,
        Self::Put,
        Self::Append,
        Self::Delete,
        Self::Enqueue,
        Self::Dequeue,
        Self::Drain,
        Self::Acquire,
        Self::Release,
        Self::Add,
        Self::Txn,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Cas => "cas",
            Self::Get => "get",
            Self::Put => "put",
            Self::Append => "append",
            Self::Delete => "delete",
            Self::Enqueue => "enqueue",
            Self::Dequeue => "dequeue",
            Self::Drain => "drain",
            Self::Acquire => "acquire",
            Self::Release => "release",
            Self::Add => "add",
            Self::Txn => "txn",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|verb| verb.name() == name)
    }

    /// Returns whether the operation's value is its argument.
    pub(super) fn has_argument(self) -> bool {
        matches!(self, Self::Write | Self::Cas | Self::Put | Self::Append | Self::Enqueue | Self::Add | Self::Txn)
    }

    /// Returns whether the operation's value is its result.
    pub(super) fn has_result(self) -> bool {
        matches!(self, Self::Read | Self::Get | Self::Dequeue | Self::Drain)
    }
}
