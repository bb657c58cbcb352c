//! Describes a program's attempt to reach a server outside the run.

use std::{fmt, net::SocketAddr, path::Path};

use serde::{Deserialize, Serialize};

use crate::programs::Context;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Contact {
    pub command: String,
    pub target: Target,
    /// The name of the environment variable that has the address.
    pub variable: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Target {
    Tcp(SocketAddr),
    Udp(SocketAddr),
    /// A path, or `@` and an abstract name.
    Unix(String),
    /// A lookup at a name server.
    Name(String),
}

impl Contact {
    pub(super) fn new(context: &Context, target: Target) -> Self {
        let variable = find_variable(&context.caller.proc_file("environ"), &target);
        Self { command: context.command.name().to_owned(), target, variable }
    }
}

impl fmt::Display for Contact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let action = match self.target {
            Target::Tcp(_) | Target::Unix(_) => "connected to",
            Target::Udp(_) => "sent a datagram to",
            Target::Name(_) => "looked up",
        };
        write!(f, "{} {action} {}", self.command, self.target)
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) | Self::Udp(address) => address.fmt(f),
            Self::Unix(name) | Self::Name(name) => name.fmt(f),
        }
    }
}

/// `environment` has the format of `/proc/PID/environ`.
fn find_variable(environment: &str, target: &Target) -> Option<String> {
    let variables = environment.split('\0').filter_map(|variable| variable.split_once('='));
    let find = |matches: &dyn Fn(&str, &str) -> bool| {
        variables.clone().find(|(name, value)| matches(name, value)).map(|(name, _)| name.to_owned())
    };
    let with_word = |word: &str| find(&|_, value| has_word(&value.to_lowercase(), &word.to_lowercase()));

    match target {
        Target::Name(name) => with_word(name),
        // PostgreSQL's clients take the folder of the socket.
        Target::Unix(path) => with_word(path.trim_start_matches('@')).or_else(|| {
            find(&|name, value| name.ends_with("HOST") && Path::new(path).parent() == Some(value.as_ref()))
        }),
        Target::Tcp(address) | Target::Udp(address) if address.ip().is_loopback() => {
            let port = address.port().to_string();
            with_word(&address.to_string())
                .or_else(|| with_word(&format!("localhost:{port}")))
                .or_else(|| find(&|name, value| name.ends_with("PORT") && value == port))
                .or_else(|| find(&|_, value| is_local_url_of(value, address.port())))
        }
        Target::Tcp(address) | Target::Udp(address) => {
            with_word(&address.to_string()).or_else(|| with_word(&address.ip().to_string()))
        }
    }
}

/// Returns whether `value` is a URL of this machine without a port, and `port` is the usual one.
fn is_local_url_of(value: &str, port: u16) -> bool {
    const SCHEMES: [(&str, u16); 6] =
        [("http:", 80), ("https:", 443), ("postgres", 5432), ("mysql", 3306), ("redis", 6379), ("mongodb", 27_017)];
    let is_local = ["localhost", "127.0.0.1"].iter().any(|host| format!("{value}/").contains(&format!("{host}/")));
    is_local && SCHEMES.iter().any(|(scheme, usual)| *usual == port && value.starts_with(scheme))
}

fn has_word(text: &str, word: &str) -> bool {
    let continues = |c: char| c.is_alphanumeric() || "._-".contains(c);
    let mut positions = text.match_indices(word).map(|(start, _)| (&text[..start], &text[start + word.len()..]));
    positions.any(|(before, after)| {
        let is_folder_name = before.ends_with('/') && !before.ends_with("//");
        !before.ends_with(continues) && !after.starts_with(continues) && !is_folder_name
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_variable_with_the_whole_address_is_named() {
        let environment =
            "PWD=/src/pay\0A=http://127.0.0.1:8000\0B=http://localhost:800/x\0C=redis://localhost\0D=pay:80";
        let tcp = |address: &str| Target::Tcp(address.parse().unwrap());
        for (target, expected) in [
            (tcp("127.0.0.1:8000"), Some("A")),
            (tcp("[::1]:800"), Some("B")),
            (tcp("127.0.0.1:6379"), Some("C")),
            (tcp("127.0.0.1:80"), None),
            (Target::Name("pay".into()), Some("D")),
        ] {
            assert_eq!(find_variable(environment, &target).as_deref(), expected, "{target}");
        }
    }
}
