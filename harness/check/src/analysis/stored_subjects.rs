//! Finds names in the sentences of a stored record that has no typed subjects.

use std::collections::BTreeSet;

use ferret_events::{ClientId, Victim};

use crate::analysis::{ledger::Ledger, participants::METADATA};

impl Ledger<'_> {
    /// Returns the nodes and clients whose names appear in `text`.
    pub fn named_in(&self, text: &str) -> BTreeSet<Victim> {
        let words = words(text);
        let nodes = self.history.nodes.iter().filter(|node| words.contains(node.to_string().as_str()));
        let clients = (0..).map(ClientId).zip(&self.history.clients).filter(|(_, name)| words.contains(name.as_str()));
        nodes
            .copied()
            .map(Victim::Node)
            .chain(clients.map(|(client, _)| Victim::Client(client)))
            .collect::<BTreeSet<_>>()
    }

    /// Returns the queue names that appear in `text`, and [`METADATA`] if it appears.
    pub fn groups_in(&self, text: &str) -> BTreeSet<&str> {
        let words = words(text);
        let known = self.groups.values().chain(&self.history.queues).map(String::as_str);
        known.chain([METADATA]).filter(|name| words.contains(name)).collect::<BTreeSet<_>>()
    }
}

fn words(text: &str) -> BTreeSet<&str> {
    let separates = |c: char| c.is_whitespace() || ",;:()/".contains(c);
    text.split(separates).map(|word| word.trim_end_matches(['.', '\''])).collect::<BTreeSet<_>>()
}
