//! Finds the log entry that had a message when it was confirmed, if another entry later took its place.

use ferret_check::verdict::seconds;
use ferret_events::{Nanos, PublishOutcome};
use warren_platform::{NodeId, Observation};

use crate::explain::{Lifecycle, life::Entry, narrator::Narrator, replicas::Replica};

impl Narrator<'_> {
    /// Returns sentences about the lost first entry of a message whose final entry was appended after its confirm.
    pub(super) fn describe_first_entry(&self, life: &Lifecycle) -> Vec<String> {
        let Some((published, confirmed)) = life.attempts.iter().find_map(|attempt| match attempt.outcome {
            Some((PublishOutcome::Confirmed, at)) => Some((attempt.at, at)),
            _ => None,
        }) else {
            return Vec::new();
        };
        let appended = life.replicas.iter().filter_map(|replica| replica.appended).min();
        let Some(last) = life.carrier.entry().filter(|_| appended.is_some_and(|appended| appended > confirmed)) else {
            return Vec::new();
        };

        let queue = self.ledger.group(last.group);
        let Some(first) = self.replaced_entry(last, published, confirmed) else {
            return vec![format!("At that confirm, no node had the entry of {queue} that later carried it")];
        };
        let replicas = self.replicas(first, published);
        let holders = replicas.iter().filter(|replica| replica.appended.is_some_and(|at| at <= confirmed));
        let holders: Vec<String> = holders.map(|replica| replica.node.to_string()).collect();

        let mut sentences = vec![format!(
            "At that confirm, it was in entry {} of term {} of the log of {queue}, as far as the order of events \
             shows, and {} of {} nodes had that entry: {}",
            first.index.0,
            first.term.0,
            holders.len(),
            replicas.len(),
            holders.join(", ")
        )];
        sentences.push(match replicas.iter().filter_map(loss).min() {
            Some((at, node, how)) => format!("That entry was overwritten: at {} {node} {how}", seconds(at.0)),
            None => "That entry was overwritten".to_owned(),
        });
        sentences.push("The broker then enqueued the message again".to_owned());
        sentences
    }

    /// Returns the last entry that was first appended between the publish and the confirm, and was never applied.
    pub(super) fn replaced_entry(&self, last: Entry, published: Nanos, confirmed: Nanos) -> Option<Entry> {
        let applied = self.entries(last.group);
        let mut seen = std::collections::BTreeSet::new();
        let mut found = None;
        for (at, _, observation) in self.ledger.observations() {
            let Observation::Appended { group, index, term, .. } = *observation else { continue };
            let is_new = group == last.group && seen.insert((index, term));
            let is_replaced = || applied.iter().any(|entry| entry.index == index && entry.term != term);
            if is_new && (published..=confirmed).contains(&self.ledger.time(at)) && is_replaced() {
                found = Some(Entry { group, index, term, guessed: true });
            }
        }
        found
    }
}

/// Returns when and how a node that had the entry lost it.
fn loss(replica: &Replica) -> Option<(Nanos, NodeId, &str)> {
    let (at, how) = replica.removal.as_ref().filter(|_| replica.appended.is_some())?;
    Some((*at, replica.node, how))
}
