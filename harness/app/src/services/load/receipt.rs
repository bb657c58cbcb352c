//! The record that the HTTP load prints for each accepted request. Ferret removes it from the load's output.

use serde::{Deserialize, Serialize};

/// The record separator of JSON text sequences (RFC 7464).
const PREFIX: &str = "\x1e";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Receipt {
    pub number: u64,
    /// The attempts that failed, and that the server cannot recognise as the same request.
    pub uncertain_attempts: usize,
    /// Whether an earlier attempt may have taken effect.
    pub is_repeated: bool,
    /// The start of the response's body.
    pub answer: String,
}

impl Receipt {
    pub fn from_line(line: &[u8]) -> Option<Self> {
        serde_json::from_slice(line.strip_prefix(PREFIX.as_bytes())?).ok()
    }

    pub(super) fn to_line(&self) -> String {
        format!("{PREFIX}{}\n", serde_json::json!(self))
    }
}
