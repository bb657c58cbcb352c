//! Names of queues and exchanges, qualified by their virtual host.
//!
//! The metadata stores `vhost`, a zero byte, and `name`. A virtual host's name has no zero byte, so the first one
//! always ends it. The prefix is omitted for "/", unless the name itself has a zero byte. So no name that a client
//! chooses can resolve to another virtual host. `state/names.rs` covers the keys that earlier releases stored.

use std::{fmt, ops::Deref};

/// The default virtual host.
pub const ROOT: &str = "/";

pub const SEPARATOR: char = '\0';

/// The key of a queue or exchange in the metadata. It can only be built from a virtual host and a name in that host.
/// It dereferences to the stored form.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FullName {
    key: String,
    /// The byte offset in `key` of the name that clients use.
    name_offset: usize,
}

impl FullName {
    /// `name` may be any text from a client. The default exchange has the empty name in every virtual host.
    pub fn new(vhost: &str, name: &str) -> Self {
        let is_bare = name.is_empty() || vhost == ROOT && !name.contains(SEPARATOR);
        let key = if is_bare { name.to_owned() } else { format!("{vhost}{SEPARATOR}{name}") };
        Self { name_offset: key.len() - name.len(), key }
    }

    /// The stored form.
    pub fn as_str(&self) -> &str {
        &self.key
    }

    /// The name within its virtual host.
    pub fn name(&self) -> &str {
        &self.key[self.name_offset..]
    }

    /// Converts a name of the root virtual host to its legacy key, which has no prefix.
    pub fn into_legacy(self) -> Self {
        debug_assert_eq!(split(&self.key).0, ROOT);
        Self { key: self.name().to_owned(), name_offset: 0 }
    }
}

impl Deref for FullName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.key
    }
}

impl From<FullName> for String {
    fn from(name: FullName) -> Self {
        name.key
    }
}

/// The stored form of [`FullName::new`].
pub fn full_name(vhost: &str, name: &str) -> String {
    FullName::new(vhost, name).into()
}

/// Whether a virtual host can have this name.
pub fn is_vhost_name(name: &str) -> bool {
    !name.contains(SEPARATOR)
}

/// Splits a full name into its virtual host and the name within that host.
pub fn split(full_name: &str) -> (&str, &str) {
    full_name.split_once(SEPARATOR).unwrap_or((ROOT, full_name))
}

/// Displays a full name as in RabbitMQ's error texts: `'name' in vhost '/'`.
pub struct Named<'a>(pub &'a str);

impl fmt::Display for Named<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (vhost, name) = split(self.0);
        write!(f, "'{name}' in vhost '{vhost}'")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_names_differ_between_vhosts() {
        assert_eq!((full_name("/", "a"), full_name("shop", "")), ("a".to_owned(), String::new()));
        let there = full_name("shop", "a");
        assert_ne!(there, full_name("/", "shopa"));
        assert_eq!((split(&there), split("a")), (("shop", "a"), ("/", "a")));
        assert_eq!(Named(&there).to_string(), "'a' in vhost 'shop'");
    }

    #[test]
    fn every_name_resolves_to_its_own_virtual_host() {
        for vhost in ["/", "shop"] {
            for name in ["a", "shop\0a", "/\0a", "\0", "\0a\0"] {
                assert_eq!(split(FullName::new(vhost, name).as_str()), (vhost, name));
            }
        }
    }
}
