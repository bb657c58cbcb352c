//! Resolves the queue names of a timeline, such as `leader:orders`, in a cluster with several virtual hosts.

use std::collections::BTreeMap;

/// A name refers to the queue in the scenario's virtual host, or else to the first queue seen with that name.
pub struct QueueNames {
    preferred_vhost: String,
    vhost_by_queue: BTreeMap<String, String>,
}

impl QueueNames {
    pub fn new(preferred_vhost: &str) -> Self {
        Self { preferred_vhost: preferred_vhost.to_owned(), vhost_by_queue: BTreeMap::new() }
    }

    /// Registers a queue, and returns whether its name refers to it.
    pub fn selects(&mut self, vhost: &str, queue: &str) -> bool {
        let selected = self.vhost_by_queue.entry(queue.to_owned()).or_insert_with(|| vhost.to_owned());
        if vhost == self.preferred_vhost {
            vhost.clone_into(selected);
        }
        selected == vhost
    }

    /// Returns the virtual host of the queue to which the name refers.
    pub(crate) fn vhost_of(&self, queue: &str) -> &str {
        self.vhost_by_queue.get(queue).unwrap_or(&self.preferred_vhost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_virtual_host_of_the_scenario_wins() {
        let mut names = QueueNames::new("shop");
        assert_eq!(["a", "b", "shop", "a"].map(|vhost| names.selects(vhost, "q")), [true, false, true, false]);
    }
}
