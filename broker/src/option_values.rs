//! Parsers for the values of command-line options.

use std::time::Duration;

use warren::{amqp::CONTENTS_MAX_LEAST, platform::NodeId};

#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidValue {
    #[error("expected a node name: n1, n2, n3, …")]
    NodeName,
    #[error("expected a duration such as 500ms, 10s, 30min or 2h")]
    Duration,
    #[error("expected a size such as 2GiB or 500MB")]
    Size,
    #[error("{bytes} bytes is too small: use a size such as 4GiB or 500MB")]
    TooLittleMemory { bytes: u64 },
    #[error("expected NODE=HOST:PORT, as in n1=127.0.0.1:25672")]
    Peer,
    #[error("'{0}' is not HOST:PORT, as in 127.0.0.1:5672")]
    Address(String),
}

pub(crate) fn node_id(text: &str) -> Result<NodeId, InvalidValue> {
    text.strip_prefix('n')
        .and_then(|number| number.parse().ok())
        .filter(|number| *number > 0)
        .map(NodeId)
        .ok_or(InvalidValue::NodeName)
}

pub(crate) fn duration(text: &str) -> Result<Duration, InvalidValue> {
    warren_protocol::quantity::duration(text).map_err(|_| InvalidValue::Duration)
}

pub(crate) fn size(text: &str) -> Result<u64, InvalidValue> {
    let (number, unit) = text.split_at(text.find(|character: char| !character.is_ascii_digit()).unwrap_or(text.len()));
    let factor: u64 = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "kib" | "k" => 1 << 10,
        "mib" | "m" => 1 << 20,
        "gib" | "g" => 1 << 30,
        "tb" => 1_000_000_000_000,
        "tib" | "t" => 1 << 40,
        _ => 0,
    };
    let bytes = number.parse().ok().and_then(|number: u64| number.checked_mul(factor)).filter(|bytes| *bytes > 0);
    bytes.ok_or(InvalidValue::Size)
}

/// Parses a memory limit like [`size()`], but rejects a value so small that the unit was probably omitted.
pub(crate) fn memory_size(text: &str) -> Result<u64, InvalidValue> {
    size(text).and_then(|bytes| match bytes {
        ..CONTENTS_MAX_LEAST => Err(InvalidValue::TooLittleMemory { bytes }),
        _ => Ok(bytes),
    })
}

pub(crate) fn peer(text: &str) -> Result<(NodeId, String), InvalidValue> {
    let (node, address) = text.split_once('=').ok_or(InvalidValue::Peer)?;
    Ok((node_id(node)?, host_port(address)?))
}

pub(crate) fn host_port(address: &str) -> Result<String, InvalidValue> {
    let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty());
    match port.and_then(|(_, port)| port.parse::<u16>().ok()) {
        Some(_) => Ok(address.to_owned()),
        None => Err(InvalidValue::Address(address.to_owned())),
    }
}
