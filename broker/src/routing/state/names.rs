//! Resolves client names to keys, including legacy keys.
//!
//! Earlier releases stored every name of the root virtual host without a prefix. So the queue `a\0b` of "/" has the
//! legacy key `a\0b`, which is also the key of queue `b` in virtual host `a`. Such a key belongs to "/" as long as `a`
//! does not exist, and `a` cannot be created as long as the key exists. Keys are never rewritten: older nodes and old
//! log entries refer to them.

use std::{collections::BTreeMap, ops::Bound};

use super::MetaState;
use crate::routing::{FullName, ROOT, Refusal, split, vhost::SEPARATOR};

impl MetaState {
    /// The key of the queue or exchange that a client of `vhost` calls `name`.
    pub(crate) fn resolve(&self, vhost: &str, name: &str) -> FullName {
        let full_name = FullName::new(vhost, name);
        if vhost == ROOT && self.is_legacy(name) { full_name.into_legacy() } else { full_name }
    }

    /// Whether the queue or exchange with this key belongs to `vhost`.
    pub(crate) fn belongs_to(&self, key: &str, vhost: &str) -> bool {
        split(key).0 == vhost || vhost == ROOT && self.is_legacy(key)
    }

    /// Checks that `vhost` can be created, before the creation is proposed. The state machine cannot do this check,
    /// because old logs must replay unchanged.
    ///
    /// # Errors
    /// Returns 406 if the new virtual host would take over a legacy key.
    pub(crate) fn check_new_vhost(&self, vhost: &str) -> Result<(), Refusal> {
        if self.has_vhost(vhost) {
            return Ok(());
        }
        let prefix = format!("{vhost}{SEPARATOR}");
        let queue = first_with_prefix(&self.queues, &prefix).map(|key| ("queue", key));
        let exchange = first_with_prefix(&self.exchanges, &prefix).map(|key| ("exchange", key));
        let Some((kind, key)) = queue.or(exchange) else { return Ok(()) };
        Err(Refusal::precondition_failed(format!(
            "vhost '{vhost}' cannot be created while vhost '{ROOT}' has the {kind} '{}': delete that {kind}, or choose \
             another name",
            key.escape_debug()
        )))
    }

    /// The legacy key that stands for `key` if there is one, or else `key`.
    pub(in crate::routing) fn stored_key<'a>(&self, key: &'a str) -> &'a str {
        let name = key.strip_prefix(ROOT).and_then(|rest| rest.strip_prefix(SEPARATOR));
        name.filter(|name| self.is_legacy(name)).unwrap_or(key)
    }

    fn is_legacy(&self, key: &str) -> bool {
        let Some((prefix, rest)) = key.split_once(SEPARATOR) else { return false };
        let is_current = if prefix == ROOT { rest.contains(SEPARATOR) } else { self.has_vhost(prefix) };
        !is_current && (self.queues.contains_key(key) || self.exchanges.contains_key(key))
    }
}

fn first_with_prefix<'a, V>(map: &'a BTreeMap<String, V>, prefix: &str) -> Option<&'a str> {
    let (key, _) = map.range::<str, _>((Bound::Included(prefix), Bound::Unbounded)).next()?;
    key.starts_with(prefix).then_some(key)
}
