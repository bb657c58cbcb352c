//! The user of an HTTP request, and the list items that it may see. Routes are checked in [`super::rights`].

use serde_json::Value as Json;

use crate::routing::Access;

/// The administrator tag. Users from a node's configuration have it implicitly.
pub(super) const ADMINISTRATOR: &str = "administrator";

pub(super) struct Principal {
    pub(super) user: String,
    pub(super) tags: Vec<String>,
}

impl Principal {
    pub(super) fn for_user(user: String, access: &Access) -> Self {
        let tags = match access.user(&user) {
            Some(known) => known.map(|known| known.tags.clone()).unwrap_or_default(),
            None => vec![ADMINISTRATOR.to_owned()],
        };
        Self { user, tags }
    }

    /// Returns an unauthenticated user with no tags.
    pub(super) fn anonymous() -> Self {
        Self { user: String::new(), tags: Vec::new() }
    }

    pub(super) fn has_any_tag(&self, tags: &[&str]) -> bool {
        self.tags.iter().any(|tag| tag == ADMINISTRATOR || tags.contains(&tag.as_str()))
    }

    pub(super) fn is_administrator(&self) -> bool {
        self.has_any_tag(&[])
    }

    /// Whether the user sees nodes, all virtual hosts' totals, and other users' connections.
    pub(super) fn can_monitor(&self) -> bool {
        self.has_any_tag(&["monitoring"])
    }

    /// Whether the user sees a list item. Connections, channels and consumers are visible to their own user and to
    /// monitors. Other items need permissions in their virtual host, or the administrator tag.
    pub(super) fn can_see(&self, item: &Json, access: &Access) -> bool {
        match item["user"].as_str().or_else(|| item["channel_details"]["user"].as_str()) {
            Some(owner) => self.can_monitor() || owner == self.user,
            None => {
                self.is_administrator()
                    || item["vhost"].as_str().is_none_or(|vhost| access.may_enter(&self.user, vhost))
            }
        }
    }
}
