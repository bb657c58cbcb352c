//! Errors of metadata operations, with their AMQP reply codes.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Arguments, Named, Value, split};

/// A refusal that becomes a channel or connection error at the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{code} - {text}")]
pub struct Refusal {
    pub code: RefusalCode,
    /// The reply text, without the name of the reply code.
    pub text: String,
}

/// The AMQP reply codes that metadata can give (AMQP 0-9-1, 1.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RefusalCode {
    /// 403, closes the channel.
    AccessRefused,
    /// 404, closes the channel.
    NotFound,
    /// 406, closes the channel.
    PreconditionFailed,
    /// 503, closes the connection.
    CommandInvalid,
    /// 405, closes the channel.
    ResourceLocked,
}

impl fmt::Display for RefusalCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::AccessRefused => "ACCESS_REFUSED",
            Self::NotFound => "NOT_FOUND",
            Self::PreconditionFailed => "PRECONDITION_FAILED",
            Self::CommandInvalid => "COMMAND_INVALID",
            Self::ResourceLocked => "RESOURCE_LOCKED",
        })
    }
}

impl Refusal {
    fn new(code: RefusalCode, text: impl Into<String>) -> Self {
        Self { code, text: text.into() }
    }

    pub fn access_refused(text: impl Into<String>) -> Self {
        Self::new(RefusalCode::AccessRefused, text)
    }

    pub fn precondition_failed(text: impl Into<String>) -> Self {
        Self::new(RefusalCode::PreconditionFailed, text)
    }

    pub(crate) fn command_invalid(text: impl Into<String>) -> Self {
        Self::new(RefusalCode::CommandInvalid, text)
    }

    pub fn no_queue(name: &str) -> Self {
        Self::new(RefusalCode::NotFound, format!("no queue {}", Named(name)))
    }

    pub fn no_exchange(name: &str) -> Self {
        Self::new(RefusalCode::NotFound, format!("no exchange {}", Named(name)))
    }

    /// Returns the 405 error for a queue that is exclusive to another connection.
    pub fn locked(name: &str) -> Self {
        let text = format!(
            "cannot obtain exclusive access to locked queue {}. It could be originally declared on \
             another connection or the exclusive property value does not match that of the original declaration.",
            Named(name)
        );
        Self::new(RefusalCode::ResourceLocked, text)
    }

    /// Returns the 406 error for a redeclaration with a different value for `argument`.
    pub fn inequivalent(
        argument: &str,
        what: &str,
        name: &str,
        received: impl fmt::Display,
        current: impl fmt::Display,
    ) -> Self {
        Self::precondition_failed(format!(
            "inequivalent arg '{argument}' for {what} {}: received '{received}' but current is \
             '{current}'",
            Named(name)
        ))
    }

    /// Compares one argument of a redeclaration with its current value.
    ///
    /// # Errors
    /// Returns 406 if the values differ or only one is set.
    pub fn compare_argument(
        argument: &str,
        what: &str,
        name: &str,
        received: &Arguments,
        current: &Arguments,
    ) -> Result<(), Self> {
        let received = received.get(argument);
        let current = current.get(argument);
        if received == current {
            return Ok(());
        }
        let same_kind = received.map(Value::kind) == current.map(Value::kind);
        let describe = |value: Option<&Value>| match value {
            None => "none".to_owned(),
            Some(value) => {
                // Strip the virtual host prefix from exchange names.
                let shown = value.as_text().map_or_else(|| value.to_string(), |text| split(text).1.to_owned());
                if same_kind { format!("'{shown}'") } else { format!("the value '{shown}' of type '{}'", value.kind()) }
            }
        };
        Err(Self::precondition_failed(format!(
            "inequivalent arg '{argument}' for {what} {}: received {} but current is {}",
            Named(name),
            describe(received),
            describe(current)
        )))
    }
}
