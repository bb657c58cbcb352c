//! Describes an HTTP request, and collects the values of its target and its body.

use httparse::Header;
use percent_encoding::percent_decode;

use super::message::header;
use crate::wire::{
    Request, RequestKind, ServerError, Word,
    names::{is_constant, path_pattern},
    values::Values,
};

const HEALTH_SEGMENTS: [&str; 15] = [
    "health",
    "healthz",
    "healthcheck",
    "health-check",
    "health_check",
    "_health",
    "ping",
    "ready",
    "readyz",
    "readiness",
    "live",
    "livez",
    "liveness",
    "alive",
    "up",
];

pub(super) fn describe(method: &str, target: &str, headers: &[Header], values: &mut Values) -> Request {
    let (address, query) = target.split_once('?').unwrap_or((target, ""));
    // The target for a proxy begins with a host, and perhaps with a password.
    let path = match address.split_once("://") {
        _ if address.starts_with('/') => address,
        Some((_, rest)) => rest.find('/').map_or("/", |start| &rest[start..]),
        None => "*",
    };
    let mut add_decoded = |text: &str| values.add(&percent_decode(text.as_bytes()).collect::<Vec<u8>>());
    add_decoded(path);
    let mut shape = format!("{method} {}", path_pattern(path, "?"));
    let mut keys = Vec::new();
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        let (key, value) = parameter.split_once('=').unwrap_or(("", parameter));
        add_decoded(value);
        if !key.is_empty() && is_constant(key) {
            keys.push(key);
        }
    }
    keys.sort();
    keys.dedup();
    for (index, key) in keys.iter().enumerate() {
        shape.push_str(&format!("{}{key}=?", if index == 0 { '?' } else { '&' }));
    }
    let name = format!("{method} {}", path_pattern(path, "*"));
    let key = headers.iter().find(|header| is_idempotency_key(header.name) && !header.value.is_empty());
    Request {
        idempotency_key: key.map(|header| Word::of(String::from_utf8_lossy(header.value).trim_matches([' ', '"']))),
        errors: vec![ServerError::Unavailable, ServerError::TooManyRequests],
        ..Request::new(&name, &shape, kind(method, path))
    }
}

fn kind(method: &str, path: &str) -> RequestKind {
    let is_prefix = |segment: &&str| matches!(*segment, "" | "-" | "api" | "v1" | "actuator");
    let mut segments = path.split('/').filter(|segment| !is_prefix(segment)).peekable();
    let is_health = segments.peek().is_some() && segments.all(|segment| HEALTH_SEGMENTS.contains(&segment));
    match method {
        "GET" | "HEAD" if is_health => RequestKind::Health,
        "GET" | "HEAD" | "OPTIONS" | "TRACE" | "QUERY" => RequestKind::Read,
        "POST" | "PATCH" => RequestKind::Accumulate,
        "PUT" | "DELETE" => RequestKind::Write,
        "CONNECT" => RequestKind::Session,
        _ => RequestKind::Unknown,
    }
}

fn is_idempotency_key(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name.contains("idempoten") || matches!(name.as_str(), "paypal-request-id" | "repeatability-request-id")
}

/// How the content of a body becomes values.
pub(super) enum Content {
    Text,
    /// Percent-encoded, with the start of an escape that the next piece completes.
    Form {
        escape: Vec<u8>,
    },
    Compressed,
}

impl Content {
    pub fn of(headers: &[Header]) -> Self {
        if header(headers, "content-encoding").is_some_and(|coding| coding != "identity") {
            Self::Compressed
        } else if header(headers, "content-type").is_some_and(|media| media.contains("x-www-form-urlencoded")) {
            Self::Form { escape: Vec::new() }
        } else {
            Self::Text
        }
    }

    pub fn add(&mut self, piece: &[u8], values: &mut Values) {
        match self {
            Self::Text => values.add_piece(piece),
            Self::Compressed => {}
            Self::Form { escape } => {
                for &byte in piece {
                    escape.push(byte);
                    if escape[0] != b'%' || escape.len() == 3 {
                        percent_decode(escape).for_each(|decoded| values.add_piece(&[decoded]));
                        escape.clear();
                    }
                }
            }
        }
    }
}
