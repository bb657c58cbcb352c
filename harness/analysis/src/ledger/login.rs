//! The credentials of a connection, with which the drain logs in again.

use amq_protocol::uri::AMQPUri;

/// Holds a password, so it has no `Debug`.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Login {
    pub vhost: String,
    pub mechanism: String,
    pub response: Vec<u8>,
}

impl Login {
    pub fn of_url(url: &str) -> Self {
        let AMQPUri { authority, vhost, .. } = url.parse().unwrap_or_default();
        let response = format!("\0{}\0{}", authority.userinfo.username, authority.userinfo.password).into_bytes();
        Self { vhost, mechanism: "PLAIN".to_owned(), response }
    }
}
