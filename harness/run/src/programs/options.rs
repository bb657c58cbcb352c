//! The options that each step can have. A misspelt one would be ignored on both releases, which would then agree.

use serde_json::Value as Json;

use crate::programs::Verb;

/// The values of an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Values {
    /// Only `true`. A step without the flag has the opposite.
    Flag,
    /// A whole number up to this limit, which is that of its AMQP field or bounds its cost.
    UpTo(u64),
    /// The broker gets the value, and may refuse it.
    Any,
}

impl Values {
    pub(crate) fn contains(self, value: &Json) -> bool {
        match self {
            Self::Flag => value == true,
            Self::UpTo(limit) => value.as_u64().is_some_and(|number| number <= limit),
            Self::Any => true,
        }
    }
}

/// Returns `None` if a step with this verb does not have the option.
pub(crate) fn values_of(verb: Verb, option: &str) -> Option<Values> {
    use Values::{Any, Flag, UpTo};
    use Verb::*;

    let is_argument = option.starts_with("x-");
    let is_settlement = matches!(verb, Ack | Nack | Reject);
    let is_binding = matches!(verb, Bind | Unbind | BindExchange | UnbindExchange);
    Some(match (verb, option) {
        (_, "concurrent") => Flag,
        (DeclareQueue | DeleteQueue | Purge | DeclareExchange | DeleteExchange | Consume | Cancel, "nowait") => Flag,
        (Bind | BindExchange | UnbindExchange, "nowait") => Flag,

        (Connect, "user" | "password") => Any,
        (Connect, "frame-max") => UpTo(u32::MAX.into()),
        (Connect, "without-capabilities") | (Flow, "active") | (Recover, "without-requeue") => Flag,

        (DeclareQueue | DeclareExchange, "passive" | "transient" | "auto-delete") => Flag,
        (DeclareQueue, "exclusive" | "server-named") | (DeclareExchange, "internal") => Flag,
        (DeclareQueue, "custom") | (DeclareExchange, "type" | "alternate-exchange") => Any,
        (DeclareQueue | DeclareExchange | Consume, _) if is_argument => Any,
        (DeleteQueue, "if-empty") | (DeleteQueue | DeleteExchange, "if-unused") => Flag,
        // A binding of a headers exchange has any name as an argument.
        _ if is_binding => Any,

        (Publish, "mandatory" | "immediate" | "transient" | "unconfirmed") => Flag,
        (Publish, "count") => UpTo(10_000),
        (Publish, "gap-ms") => UpTo(100),
        (Publish, "bytes") => UpTo(200 << 20),
        (Publish, "priority") => UpTo(u8::MAX.into()),
        (Publish, "id" | "timestamp") => UpTo(u64::MAX),
        (Publish, "exchange" | "expiration" | "type" | "reply-to" | "content-type" | "content-encoding") => Any,
        (Publish, "correlation-id" | "message-id" | "user-id" | "app-id") => Any,
        (Publish, _) if option.starts_with("header.") => Any,

        (Get | Consume, "auto-ack") | (Consume, "exclusive" | "no-local" | "same-tag") => Flag,
        (Consume | Qos, "global") => Flag,
        (Consume | Qos, "prefetch") => UpTo(u16::MAX.into()),
        (_, "multiple" | "newest" | "requeue") if is_settlement => Flag,
        (_, "tag") if is_settlement => UpTo(u64::MAX),

        (Wait, "ms") => UpTo(3_600_000),
        (Kill, "until-given-up") => Flag,
        (_, "node") if verb == Kill || verb.is_tool() => UpTo(u8::MAX.into()),
        (_, "without-output") if verb.is_tool() => Flag,
        _ if verb == Set || verb.is_tool() => Any,
        _ => return None,
    })
}
