//! Parses one line. A line that could be a failed assertion is never ignored: it is understood, or it is an error.

use serde_json::{Map, Value};

const KEY: &str = "antithesis_assert";

pub struct Assertion {
    pub kind: Kind,
    pub message: String,
    /// The value of the condition. `None` if the line only declares the assertion.
    pub condition: Option<bool>,
    pub location: Location,
    pub details: Value,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Always,
    AlwaysOrUnreachable,
    Unreachable,
    /// *Reachable* is a `sometimes` whose condition is always true.
    Sometimes,
}

/// Each part is empty or 0 if it is unknown.
pub struct Location {
    pub file: String,
    pub line: u64,
    pub function: String,
}

#[derive(Debug, thiserror::Error)]
pub enum LineError {
    #[error("it is not a JSON object ({0})")]
    Syntax(#[from] serde_json::Error),
    #[error("an assertion must be the value of `{KEY}`")]
    WrongKey,
    #[error("`message` must be a string")]
    NoMessage,
    #[error("`assert_type` must be `always`, `sometimes` or `reachability`")]
    UnknownType,
    #[error("`{0}` must be `true` or `false`")]
    NotBoolean(&'static str),
}

/// Returns `None` for the SDKs' other lines, such as their version, guidance and events.
pub fn parse(bytes: &[u8]) -> Result<Option<Assertion>, LineError> {
    if bytes.trim_ascii().is_empty() {
        return Ok(None);
    }
    let mut object: Map<String, Value> = serde_json::from_slice(bytes)?;
    let Some(mut fields) = object.remove(KEY) else {
        let has_type = |value: &Value| value.get("assert_type").is_some();
        let is_misplaced = object.contains_key("assert_type") || object.values().any(has_type);
        return if is_misplaced { Err(LineError::WrongKey) } else { Ok(None) };
    };
    let flag = |name: &'static str, default: Option<bool>| {
        fields.get(name).map_or(default, Value::as_bool).ok_or(LineError::NotBoolean(name))
    };
    let is_hit = flag("hit", Some(true))?;
    let condition = || is_hit.then(|| flag("condition", None)).transpose();
    let (kind, condition) = match fields["assert_type"].as_str() {
        Some("always") if flag("must_hit", Some(true))? => (Kind::Always, condition()?),
        Some("always") => (Kind::AlwaysOrUnreachable, condition()?),
        Some("sometimes") => (Kind::Sometimes, condition()?),
        Some("reachability") if flag("must_hit", None)? => (Kind::Sometimes, is_hit.then_some(true)),
        Some("reachability") => (Kind::Unreachable, is_hit.then_some(false)),
        _ => return Err(LineError::UnknownType),
    };
    let message = fields["message"].as_str().ok_or(LineError::NoMessage)?.to_owned();
    let text = |name: &str| fields["location"][name].as_str().unwrap_or_default().to_owned();
    let line = fields["location"]["begin_line"].as_u64().unwrap_or(0);
    let location = Location { file: text("file"), line, function: text("function") };
    let details = fields.get_mut("details").map(Value::take).unwrap_or_default();
    Ok(Some(Assertion { kind, message, condition, location, details }))
}
