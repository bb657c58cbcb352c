//! Finds the parts of URLs in text.
//!
//! The text may be a whole script, and may have references in place of any part. So a strict parser is of no use.

use std::ops::Range;

use ferret_scenario::catalog::{Descriptor, Store};

/// The positions of a URL's parts in the text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Url {
    pub(crate) scheme: Range<usize>,
    pub(crate) user: Option<Range<usize>>,
    pub(crate) password: Option<Range<usize>>,
    pub(crate) host: Range<usize>,
    pub(crate) port: Option<Range<usize>>,
    /// Without the first `/` and the query.
    pub(crate) path: Range<usize>,
}

/// The kinds of server that a scenario can start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerKind {
    RabbitMq,
    Store(Store),
}

impl ServerKind {
    pub(crate) fn of_scheme(scheme: &str) -> Option<Self> {
        // SQLAlchemy appends the driver, and Celery puts `db+` in front.
        scheme.split('+').find_map(|part| match part {
            "amqp" | "amqps" | "pyamqp" | "librabbitmq" => Some(Self::RabbitMq),
            _ => Store::with(|store| store.schemes, part).map(Self::Store),
        })
    }

    pub(crate) fn store(self) -> Option<&'static Descriptor> {
        if let Self::Store(store) = self { Some(store.descriptor()) } else { None }
    }

    pub(crate) fn name(self) -> &'static str {
        self.store().map_or("rabbitmq", |store| store.name)
    }

    pub(crate) fn usual_port(self) -> u16 {
        self.store().map_or(5672, |store| store.port)
    }

    /// Returns the beginnings of the names of the variables that the server's images read.
    pub(crate) fn variable_prefixes(self) -> Vec<&'static str> {
        self.store().map_or("RABBITMQ_", |store| store.variable_prefixes).split_whitespace().collect()
    }

    pub(crate) fn port_variables(self) -> Vec<&'static str> {
        self.store().map_or("", |store| store.port_variables).split_whitespace().collect()
    }

    /// Returns whether `[services]` accepts the key for this server.
    pub(crate) fn accepts(self, key: &str) -> bool {
        self.store().is_some_and(|store| store.keys.split_whitespace().any(|own| own == key))
    }

    pub(crate) fn has_sql(self) -> bool {
        self.accepts("init")
    }
}

pub(crate) fn is_loopback(host: &str) -> bool {
    matches!(host, "" | "localhost" | "127.0.0.1" | "0.0.0.0" | "[::1]")
}

pub(crate) fn find_all(text: &str) -> Vec<Url> {
    let marks: Vec<usize> = text.match_indices("://").map(|(at, _)| at).collect();
    let ends = marks.iter().skip(1).copied().chain([text.len()]);
    marks.iter().zip(ends).map(|(mark, end)| parse(&text[..end], *mark)).collect()
}

/// Parses the URL whose `://` is at `mark`.
fn parse(text: &str, mark: usize) -> Url {
    let scheme_start = text[..mark].trim_end_matches(|c: char| c.is_ascii_alphanumeric() || c == '+').len();
    let until = |from: usize, stops: &str| {
        let length = text[from..].find(|c: char| c.is_whitespace() || "\"'".contains(c) || stops.contains(c));
        length.map_or(text.len(), |length| from + length)
    };
    let start = mark + "://".len();
    // People write `@`, `#` and `?` in passwords without encoding them.
    let at_sign = text[start..until(start, "/")].rfind('@').map(|offset| start + offset);
    let colon = at_sign.and_then(|at_sign| text[start..at_sign].find(':')).map(|offset| start + offset);
    let host_start = at_sign.map_or(start, |at_sign| at_sign + 1);
    let authority_end = until(host_start, "/?#,;|&)");
    let authority = &text[host_start..authority_end];
    let port_colon = authority.rfind(':').filter(|_| !authority.ends_with(']')).map(|offset| host_start + offset);
    let has_path = text[authority_end..].starts_with('/');
    Url {
        scheme: scheme_start..mark,
        user: at_sign.map(|at_sign| start..colon.unwrap_or(at_sign)),
        password: colon.zip(at_sign).map(|(colon, at_sign)| colon + 1..at_sign),
        host: host_start..port_colon.unwrap_or(authority_end),
        port: port_colon.map(|colon| colon + 1..authority_end),
        path: if has_path { authority_end + 1..until(authority_end, "?#,;") } else { authority_end..authority_end },
    }
}
