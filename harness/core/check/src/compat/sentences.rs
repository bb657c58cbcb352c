//! Finds names in sentences, for the records and histories that have no typed subjects.

use std::collections::BTreeSet;

use ferret_events::{ClientId, History, Victim};
use warren_collections::CollectTree;

use crate::analysis::{ledger::Ledger, participants::METADATA};

impl Ledger<'_> {
    /// Returns the nodes and clients whose names appear in `text`.
    pub fn named_in(&self, text: &str) -> BTreeSet<Victim> {
        let words = words(text);
        let nodes = self.history.nodes.iter().filter(|node| words.contains(node.to_string().as_str()));
        let clients = (0..).map(ClientId).zip(&self.history.clients).filter(|(_, name)| words.contains(name.as_str()));
        nodes.copied().map(Victim::Node).chain(clients.map(|(client, _)| Victim::Client(client))).collect_set()
    }

    /// Returns the queue names that appear in `text`, and [`METADATA`] if it appears.
    pub fn groups_in(&self, text: &str) -> BTreeSet<&str> {
        let words = words(text);
        let known = self.groups.values().chain(&self.history.queues).map(String::as_str);
        known.chain([METADATA]).filter(|name| words.contains(name)).collect_set()
    }
}

/// Takes the queue of each step from the step's description.
pub(super) fn with_operated_queues(mut history: History) -> History {
    for (fault, description) in (0..).zip(&history.faults) {
        let words = words(description);
        if let Some(queue) = history.queues.iter().find(|queue| words.contains(queue.as_str())) {
            history.conditions.operated_queues.insert(fault, queue.clone());
        }
    }
    history
}

fn words(text: &str) -> BTreeSet<&str> {
    let separates = |c: char| c.is_whitespace() || ",;:()/".contains(c);
    text.split(separates).map(|word| word.trim_end_matches(['.', '\''])).collect_set()
}
