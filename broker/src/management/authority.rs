//! The user of an HTTP request, and the list items that it may see. Routes are checked in [`super::rights`].

use serde_json::Value as Json;

use crate::routing::Access;

/// The administrator tag. Users from a node's configuration have it implicitly.
pub(super) const ADMINISTRATOR: &str = "administrator";

pub(super) struct Authority {
    pub(super) user: String,
    pub(super) tags: Vec<String>,
}

impl Authority {
    pub(super) fn of(user: String, access: &Access) -> Self {
        let tags = match access.user(&user) {
            Some(known) => known.map(|known| known.tags.clone()).unwrap_or_default(),
            None => vec![ADMINISTRATOR.to_owned()],
        };
        Self { user, tags }
    }

    /// Returns an unauthenticated user with no tags.
    pub(super) fn nobody() -> Self {
        Self { user: String::new(), tags: Vec::new() }
    }

    pub(super) fn has(&self, tags: &[&str]) -> bool {
        self.tags.iter().any(|tag| tag == ADMINISTRATOR || tags.contains(&tag.as_str()))
    }

    pub(super) fn is_administrator(&self) -> bool {
        self.has(&[])
    }

    /// Whether the user sees nodes, all virtual hosts' totals, and other users' connections.
    pub(super) fn monitors(&self) -> bool {
        self.has(&["monitoring"])
    }

    /// Whether the user sees a list item. Connections, channels and consumers are visible to their own user and to
    /// monitors. Other items need permissions in their virtual host, or the administrator tag.
    pub(super) fn sees(&self, item: &Json, access: &Access) -> bool {
        match item["user"].as_str().or_else(|| item["channel_details"]["user"].as_str()) {
            Some(owner) => self.monitors() || owner == self.user,
            None => {
                self.is_administrator()
                    || item["vhost"].as_str().is_none_or(|vhost| access.may_enter(&self.user, vhost))
            }
        }
    }
}
