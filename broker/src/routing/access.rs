//! Access control: users, their passwords and tags, and their permissions in each virtual host.
//!
//! A node's configuration can also define users. A configured user has full access until a user with the same name is
//! created here.

use std::collections::BTreeMap;

use argon2::{
    Algorithm, Argon2, Params, Version,
    password_hash::{PasswordHash, PasswordHasher, PasswordVerifier, SaltString},
};
use ring::digest;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::level;

/// The length in bytes of the salt that precedes a password digest.
const SALT_BYTES: usize = 4;

/// A user created at runtime and stored in the cluster metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The password hash, in RabbitMQ's format (the salt, then the digest of salt and password) or as Argon2. An empty
    /// value disables password login.
    pub password: Vec<u8>,
    pub hashing: Hashing,
    /// The tags that control the user's access to the HTTP API.
    pub tags: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hashing {
    #[default]
    Sha256,
    Sha512,
    /// Argon2id, stored in the PHC string format, which includes the parameters and the salt.
    Argon2,
}

/// The Argon2 time cost: the number of passes over its memory.
const ARGON2_PASSES: u32 = 2;
/// The maximum memory cost of a stored Argon2 hash, in KiB. Every login would allocate this much.
const ARGON2_MEMORY_MAX: u32 = 1 << 20;
/// The maximum number of passes of a stored Argon2 hash.
const ARGON2_PASSES_MAX: u32 = 100;

impl Hashing {
    /// Returns whether verifying a password is deliberately slow.
    pub(crate) fn is_slow(self) -> bool {
        self == Self::Argon2
    }

    /// Hashes a password with Argon2id at a memory cost of `memory` KiB.
    pub(crate) fn argon2(salt: &[u8], password: &[u8], memory: u32) -> Vec<u8> {
        let params = Params::new(memory, ARGON2_PASSES, 1, None).expect("a node uses 8 KiB at least");
        let salt = SaltString::encode_b64(salt).expect("16 bytes are a salt");
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        argon2.hash_password(password, &salt).expect("a password is shorter than 4 GiB").to_string().into_bytes()
    }

    fn digest(self, salt: &[u8], password: &[u8]) -> digest::Digest {
        let algorithm = match self {
            Self::Sha256 | Self::Argon2 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        };
        let mut context = digest::Context::new(algorithm);
        context.update(salt);
        context.update(password);
        context.finish()
    }
}

impl User {
    pub(crate) fn with_password(salt: [u8; SALT_BYTES], password: &[u8], tags: Vec<String>) -> Self {
        let hashing = Hashing::default();
        let password = [&salt, hashing.digest(&salt, password).as_ref()].concat();
        Self { password, hashing, tags }
    }

    /// Returns the feature level that a node needs to store this user. See [`crate::level`].
    pub(super) fn level(&self) -> u32 {
        if self.hashing == Hashing::Argon2 { level::ARGON2 } else { 0 }
    }

    /// Returns whether the stored hash is well-formed and can be verified within the time and memory limits.
    pub(crate) fn has_valid_hash(&self) -> bool {
        self.hashing != Hashing::Argon2
            || self.password.is_empty()
            || self.argon2().is_some_and(|hash| {
                Params::try_from(&hash)
                    .is_ok_and(|params| params.m_cost() <= ARGON2_MEMORY_MAX && params.t_cost() <= ARGON2_PASSES_MAX)
            })
    }

    fn argon2(&self) -> Option<PasswordHash<'_>> {
        PasswordHash::new(std::str::from_utf8(&self.password).ok()?).ok()
    }

    pub(crate) fn verify_password(&self, password: &[u8]) -> bool {
        if self.hashing == Hashing::Argon2 {
            return self.argon2().is_some_and(|hash| Argon2::default().verify_password(password, &hash).is_ok());
        }
        let Some((salt, expected)) = self.password.split_at_checked(SALT_BYTES) else { return false };
        equal_in_constant_time(expected, self.hashing.digest(salt, password).as_ref())
    }
}

/// Compares in constant time, so that a timing attack cannot recover a secret byte by byte.
pub(crate) fn equal_in_constant_time(expected: &[u8], given: &[u8]) -> bool {
    expected.len() == given.len() && expected.iter().zip(given).fold(0, |diff, (a, b)| diff | (a ^ b)) == 0
}

/// A type of access to a queue or an exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Right {
    Configure,
    Write,
    Read,
}

impl Right {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Configure => "configure",
            Self::Write => "write",
            Self::Read => "read",
        }
    }
}

/// A user's permissions in a virtual host, as unanchored regular expressions over queue and exchange names. An empty
/// pattern matches only the empty name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permission {
    pub configure: String,
    pub write: String,
    pub read: String,
}

/// Patterns for the routing keys with which a user may publish (`write`) or bind (`read`) to a topic exchange.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicPermission {
    pub write: String,
    pub read: String,
}

/// A change to a user or a permission. A `None` value deletes the entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    User { name: String, user: Option<User> },
    Permission { user: String, vhost: String, permission: Option<Permission> },
    Topics { user: String, vhost: String, exchange: String, permission: Option<TopicPermission> },
}

impl AccessChange {
    /// Returns the name of the affected user.
    pub fn user(&self) -> &str {
        match self {
            Self::User { name, .. } => name,
            Self::Permission { user, .. } | Self::Topics { user, .. } => user,
        }
    }
}

/// All users and permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// Users by name. `None` marks a deleted user, and also disables a configured user with that name.
    users: BTreeMap<String, Option<User>>,
    /// Permissions, keyed by user and virtual host.
    permissions: BTreeMap<(String, String), Permission>,
    /// Topic permissions, keyed by user, virtual host and exchange.
    topics: BTreeMap<(String, String, String), TopicPermission>,
    /// Incremented on every change, so that callers can invalidate cached access decisions.
    changes: u64,
}

impl Access {
    pub(super) fn change(&mut self, change: &AccessChange) {
        self.changes += 1;
        match change.clone() {
            AccessChange::User { name, user: Some(user) } => drop(self.users.insert(name, Some(user))),
            AccessChange::User { name, user: None } => {
                self.permissions.retain(|(user, _), _| *user != name);
                self.topics.retain(|(user, ..), _| *user != name);
                self.users.insert(name, None);
            }
            AccessChange::Permission { user, vhost, permission } => {
                set(&mut self.permissions, (user, vhost), permission);
            }
            AccessChange::Topics { user, vhost, exchange, permission } => {
                set(&mut self.topics, (user, vhost, exchange), permission);
            }
        }
    }

    /// Removes all permissions for a deleted virtual host.
    pub(super) fn remove_vhost(&mut self, vhost: &str) {
        self.changes += 1;
        self.permissions.retain(|(_, of), _| of != vhost);
        self.topics.retain(|(_, of, _), _| of != vhost);
    }

    /// Returns the highest feature level that any user requires.
    pub(super) fn level(&self) -> u32 {
        self.users.values().flatten().map(User::level).max().unwrap_or_default()
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    pub(super) fn hash(&self) -> u64 {
        if self.is_empty() {
            return 0;
        }
        xxh3_64(&postcard::to_stdvec(self).expect("maps, strings and integers always encode"))
    }

    /// Looks up a user created at runtime. Returns `Some(None)` if the user was deleted.
    pub fn user(&self, name: &str) -> Option<Option<&User>> {
        self.users.get(name).map(Option::as_ref)
    }

    /// Iterates over the users created at runtime.
    pub(crate) fn users(&self) -> impl Iterator<Item = (&str, &User)> {
        self.users.iter().filter_map(|(name, user)| Some((name.as_str(), user.as_ref()?)))
    }

    /// Returns all permissions, keyed by user and virtual host.
    pub(crate) fn permissions(&self) -> &BTreeMap<(String, String), Permission> {
        &self.permissions
    }

    /// Returns all topic permissions, keyed by user, virtual host and exchange.
    pub(crate) fn topics(&self) -> &BTreeMap<(String, String, String), TopicPermission> {
        &self.topics
    }

    /// Returns whether the user may access the virtual host.
    pub(crate) fn may_enter(&self, user: &str, vhost: &str) -> bool {
        match self.users.get(user) {
            None => true,
            Some(None) => false,
            Some(Some(_)) => self.permissions.contains_key(&(user.to_owned(), vhost.to_owned())),
        }
    }

    /// Returns whether the user has `right` on the queue or exchange `name`.
    pub(crate) fn may(&self, user: &str, vhost: &str, right: Right, name: &str) -> bool {
        if !self.users.contains_key(user) {
            return true;
        }
        let Some(permission) = self.permissions.get(&(user.to_owned(), vhost.to_owned())) else { return false };
        let pattern = match right {
            Right::Configure => &permission.configure,
            Right::Write => &permission.write,
            Right::Read => &permission.read,
        };
        pattern_matches(pattern, name)
    }

    /// Returns whether topic permissions allow the user to use `routing_key` on `exchange`. Access to the exchange
    /// itself is checked separately.
    pub(crate) fn may_topic(&self, user: &str, vhost: &str, exchange: &str, right: Right, routing_key: &str) -> bool {
        let key = (user.to_owned(), vhost.to_owned(), exchange.to_owned());
        let Some(permission) = self.topics.get(&key) else { return true };
        let pattern = if right == Right::Write { &permission.write } else { &permission.read };
        pattern_matches(&pattern.replace("{username}", user).replace("{vhost}", vhost), routing_key)
    }
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => drop(map.insert(key, value)),
        None => drop(map.remove(&key)),
    }
}

fn pattern_matches(pattern: &str, name: &str) -> bool {
    let pattern = if pattern.is_empty() { "^$" } else { pattern };
    super::pattern::is_match(pattern, name)
}

#[cfg(test)]
mod tests {
    use base64::{Engine, prelude::BASE64_STANDARD};

    use super::*;

    #[test]
    fn a_password_is_checked_as_rabbitmq_stores_it() {
        // The hash of "test12" from RabbitMQ's documentation.
        let stored = BASE64_STANDARD.decode("kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR").expect("base64");
        let user = User::with_password([0x90, 0x8d, 0xc6, 0x0a], b"test12", Vec::new());
        assert_eq!(user.password, stored);
        assert!(user.verify_password(b"test12"));
        assert!(!user.verify_password(b"test123") && !user.verify_password(b""));
        assert!(!User::default().verify_password(b""), "an empty hash disables login");
        let long = User { hashing: Hashing::Sha512, ..user };
        assert!(!long.verify_password(b"test12"));
    }

    #[test]
    fn argon2_hashes_store_their_parameters_and_excessive_costs_are_rejected() {
        let stored = |memory: u32| {
            let password = Hashing::argon2(b"0123456789abcdef", b"test12", memory);
            User { password, hashing: Hashing::Argon2, tags: Vec::new() }
        };
        let user = stored(16);
        assert!(user.verify_password(b"test12") && !user.verify_password(b"test13") && user.has_valid_hash());
        assert_ne!(user.password, stored(8).password);
        let like = |from: &str, to: &str| {
            let text = String::from_utf8(user.password.clone()).expect("text").replace(from, to);
            User { password: text.into_bytes(), ..user.clone() }
        };
        for (from, to) in [("m=16", "m=99999999"), ("t=2", "t=4000000"), ("$argon2id$", "argon2id")] {
            assert!(!like(from, to).has_valid_hash(), "{to}");
        }
        assert!(!User { password: Vec::new(), ..user }.verify_password(b""), "an empty hash disables login");
    }

    #[test]
    fn users_have_only_their_granted_permissions() {
        let mut access = Access::default();
        assert!(
            access.may_enter("guest", "/") && access.may("guest", "/", Right::Configure, "orders"),
            "a configured user has full access"
        );
        let user = |name: &str, user| AccessChange::User { name: name.into(), user };
        access.change(&user("app", Some(User::default())));
        assert!(!access.may_enter("app", "/") && !access.may("app", "/", Right::Read, "orders"));
        let permission =
            Some(Permission { configure: String::new(), write: "^orders$".into(), read: "^(?!audit).*".into() });
        access.change(&AccessChange::Permission { user: "app".into(), vhost: "/".into(), permission });
        let may = |right, name| access.may("app", "/", right, name);
        assert!(may(Right::Write, "orders") && !may(Right::Write, "orders.new") && !may(Right::Configure, "orders"));
        assert!(may(Right::Read, "orders") && !may(Right::Read, "audit.log"));
        assert!(access.may_enter("app", "/") && !access.may_enter("app", "shop"));
        access.change(&user("app", None));
        assert!(!access.may_enter("app", "/") && access.permissions().is_empty());
        access.change(&user("guest", None));
        assert!(!access.may_enter("guest", "/"), "deleted, although the settings name it");
    }

    #[test]
    fn topic_permissions_expand_the_username() {
        let mut access = Access::default();
        let may = |access: &Access, key| access.may_topic("ann", "/", "events", Right::Write, key);
        assert!(may(&access, "any"), "all keys are allowed by default");
        let permission = Some(TopicPermission { write: "^{username}\\.".into(), read: ".*".into() });
        let exchange = "events".to_owned();
        access.change(&AccessChange::Topics { user: "ann".into(), vhost: "/".into(), exchange, permission });
        assert!(may(&access, "ann.new") && !may(&access, "bob.new"));
    }
}
