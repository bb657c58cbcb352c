//! Spring AMQP.

/// The header with the class of a message.
pub const TYPE_HEADER: &str = "__TypeId__";
