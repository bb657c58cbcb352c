//! The exchange types of AMQP 0-9-1.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Refusal;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExchangeKind {
    /// To what is bound with exactly the message's routing key.
    Direct,
    /// To everything that is bound.
    Fanout,
    /// To what is bound with a pattern that the routing key matches.
    Topic,
    /// To what is bound with arguments that the message's headers match.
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

    /// # Errors
    /// 503 for a type that does not exist here, saying which do.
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
