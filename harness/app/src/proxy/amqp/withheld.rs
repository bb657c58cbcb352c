//! Chooses the publishes that the consumers of a queue do not get. The relay then consumes them itself.

use std::collections::{BTreeMap, BTreeSet};

use ferret_analysis::ledger::recording::Recording;

/// A message of another run of the same scenario.
pub struct WithheldMessage {
    pub queue: String,
    pub exchange: String,
    pub routing_key: String,
    /// Its [identity](ferret_analysis::ledger::recording::Publish::identity), if no other message had the same.
    pub identity: Option<String>,
    /// The number of earlier publishes with this exchange and routing key. It finds a message whose identity varies.
    pub position: usize,
}

#[derive(Default)]
pub(super) struct Withheld {
    /// By exchange and routing key.
    addresses: BTreeMap<(String, String), Wanted>,
    examined: usize,
    /// The index of each chosen publish, with the queue.
    chosen: BTreeSet<(usize, String)>,
}

#[derive(Default)]
struct Wanted {
    /// The queues of each position that has not been found.
    queues: BTreeMap<usize, Vec<String>>,
    positions: BTreeMap<String, usize>,
    publishes: usize,
}

impl Withheld {
    pub fn new(messages: Vec<WithheldMessage>) -> Self {
        let mut withheld = Self::default();
        for WithheldMessage { queue, exchange, routing_key, identity, position } in messages {
            let wanted = withheld.addresses.entry((exchange, routing_key)).or_default();
            wanted.queues.entry(position).or_default().push(queue);
            wanted.positions.extend(identity.map(|identity| (identity, position)));
        }
        withheld
    }

    pub fn contains(&mut self, publish: usize, queue: &str, recording: &Recording) -> bool {
        if self.addresses.is_empty() {
            return false;
        }

        // A withheld message causes no further publishes, so a later one can come before its usual position.
        for (index, publish) in recording.publishes.iter().enumerate().skip(self.examined) {
            let address = (publish.address.exchange.name.to_string(), publish.address.key.clone());
            let Some(wanted) = self.addresses.get_mut(&address) else { continue };
            let position = wanted.positions.get(&publish.identity()).copied().unwrap_or(wanted.publishes);
            wanted.publishes += 1;
            self.chosen.extend(wanted.queues.remove(&position).into_iter().flatten().map(|queue| (index, queue)));
        }
        self.examined = recording.publishes.len();
        self.chosen.contains(&(publish, queue.to_owned()))
    }
}
