//! The exchange types of AMQP 0-9-1.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Refusal;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExchangeKind {
    /// Routes to bindings whose key equals the message's routing key.
    Direct,
    /// Routes to all bindings.
    Fanout,
    /// Routes to bindings whose pattern matches the routing key.
    Topic,
    /// Routes to bindings whose arguments match the message's headers.
    Headers,
}

impl ExchangeKind {
    pub const ALL: [Self; 4] = [Self::Direct, Self::Fanout, Self::Topic, Self::Headers];

    pub fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Fanout => "fanout",
            Self::Topic => "topic",
            Self::Headers => "headers",
        }
    }

    /// Parses the name of an exchange type.
    ///
    /// # Errors
    /// Returns 503 for an unknown type.
    pub fn from_name(name: &str) -> Result<Self, Refusal> {
        let known = Self::ALL.into_iter().find(|kind| kind.name() == name);
        known.ok_or_else(|| Refusal::command_invalid(format!("unknown exchange type '{name}'")))
    }
}

impl fmt::Display for ExchangeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
