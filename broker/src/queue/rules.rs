//! Queue settings derived from arguments: TTLs, length and delivery limits, priorities, dead-lettering and single
//! active consumer.

use crate::routing::{Arguments, QueueSpec, SINGLE_ACTIVE, Value};

/// A queue's effective settings, from its declared arguments and policies. All replicas start with the same settings,
/// and changes go through the queue's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The queue is not replicated, and gives weaker guarantees for unacked messages.
    pub transient: bool,
    /// The queue is deleted when its last consumer leaves.
    pub auto_delete: bool,
    /// The queue is deleted after being unused for this many milliseconds.
    pub expires: Option<u64>,
    /// The message TTL in milliseconds.
    pub ttl: Option<u64>,
    /// The maximum number of ready messages. `bytes_max` limits the total size of their bodies.
    pub length_max: Option<u64>,
    pub bytes_max: Option<u64>,
    pub overflow: Overflow,
    /// A message that is requeued more than this many times is dropped or dead-lettered.
    pub delivery_limit: Option<u32>,
    /// The highest priority that messages can have here.
    pub priority_max: u8,
    /// Only the oldest consumer receives messages.
    pub single_active: bool,
    pub dead_letters: Option<DeadLetters>,
}

/// The behaviour of a queue when a publish would exceed its length limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overflow {
    /// Discard the oldest message.
    #[default]
    DropHead,
    /// Reject the new message.
    Reject,
    /// Reject the new message and dead-letter it.
    RejectToDeadLetters,
}

/// A queue's dead-letter target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetters {
    pub exchange: String,
    /// If set, replaces the message's original routing keys.
    pub routing_key: Option<String>,
    /// The queue belongs to a delayed exchange, so expired messages are due for routing and are not real dead letters.
    pub waited: bool,
}

impl Rules {
    /// Returns the rules for new `arguments`, keeping the `transient` and `auto_delete` flags.
    pub(crate) fn with_arguments(&self, arguments: &Arguments) -> Self {
        let spec = QueueSpec { auto_delete: self.auto_delete, arguments: arguments.clone(), ..QueueSpec::default() };
        Self { transient: self.transient, ..Self::from(&spec) }
    }

    /// Returns whether the queue holds the messages of a delayed exchange until they are due. Policies cannot change
    /// this.
    pub(crate) fn is_delay_queue(&self) -> bool {
        self.dead_letters.as_ref().is_some_and(|to| to.waited)
    }

    /// Returns whether the queue rejects publishes when it is full.
    pub(crate) fn may_reject_publish(&self) -> bool {
        self.overflow != Overflow::DropHead && (self.length_max.is_some() || self.bytes_max.is_some())
    }

    /// Returns whether the queue can delete itself, through auto-delete or `x-expires`.
    pub(crate) fn may_delete_itself(&self) -> bool {
        self.auto_delete || self.expires.is_some()
    }
}

impl From<&QueueSpec> for Rules {
    fn from(spec: &QueueSpec) -> Self {
        if let Some(exchange) = spec.waits_for().map(str::to_owned) {
            let to = DeadLetters { exchange, routing_key: None, waited: true };
            return Self { dead_letters: Some(to), ..Self::default() };
        }
        let QueueSpec { auto_delete, arguments, .. } = spec;
        let number = |name: &str| arguments.get(name).and_then(Value::as_integer).and_then(|n| u64::try_from(n).ok());
        let text = |name: &str| arguments.get(name).and_then(Value::as_text).map(str::to_owned);
        let dead_letters = text("x-dead-letter-exchange").map(|exchange| DeadLetters {
            exchange,
            routing_key: text("x-dead-letter-routing-key"),
            waited: false,
        });
        Self {
            transient: !spec.is_replicated(),
            auto_delete: *auto_delete,
            expires: number("x-expires"),
            ttl: number("x-message-ttl"),
            length_max: number("x-max-length"),
            bytes_max: number("x-max-length-bytes"),
            overflow: match text("x-overflow").as_deref() {
                Some("reject-publish") => Overflow::Reject,
                Some("reject-publish-dlx") => Overflow::RejectToDeadLetters,
                _ => Overflow::DropHead,
            },
            delivery_limit: number("x-delivery-limit").map(|limit| u32::try_from(limit).unwrap_or(u32::MAX)),
            priority_max: number("x-max-priority").map_or(0, |most| u8::try_from(most).unwrap_or(u8::MAX)),
            single_active: arguments.get(SINGLE_ACTIVE) == Some(&Value::Bool(true)),
            dead_letters,
        }
    }
}
