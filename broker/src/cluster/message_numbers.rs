//! Tells a simulation which number each message has got, so that it can read the queue's other reports.

use bytes::Bytes;

use super::Inner;
use crate::{
    platform::{GroupId, Platform, QueuedMessage},
    queue::{Command, Effect, Operation, Outcome},
};

/// The bodies of the publishes in one command, each with the sequence of its operation.
pub(super) struct PublishedBodies(Vec<(u64, Bytes)>);

impl<P: Platform> Inner<P> {
    pub(super) fn published_bodies(&self, command: &Command) -> PublishedBodies {
        let mut bodies = Vec::new();
        if self.platform.observes_entries() {
            for (sequence, operation) in (command.first..).zip(&command.operations) {
                if let Operation::Publish { message, .. } | Operation::PublishOn { message, .. } = operation {
                    bodies.push((sequence, message.body.clone()));
                }
            }
        }
        PublishedBodies(bodies)
    }

    /// Reports the messages that have got the numbers after `before`, up to `last`.
    pub(super) fn report_numbers(
        &self,
        group: GroupId,
        bodies: &PublishedBodies,
        effects: &[Effect],
        before: u64,
        last: u64,
    ) {
        if bodies.0.is_empty() {
            return;
        }

        let mut accepted = Vec::new();
        let mut accepted_or_refused = Vec::new();
        for effect in effects {
            let Effect::Outcome { sequence, outcome: outcome @ (Outcome::Done | Outcome::Full), .. } = effect else {
                continue;
            };
            let Ok(index) = bodies.0.binary_search_by_key(sequence, |(sequence, _)| *sequence) else { continue };

            accepted_or_refused.push(index);
            if *outcome == Outcome::Done {
                accepted.push(index);
            }
        }

        // With `reject-publish-dlx`, a refused message gets a number too. If the mode has changed within the command,
        // neither list fits.
        let numbered = [accepted, accepted_or_refused].into_iter().find(|list| list.len() as u64 == last - before);
        for (number, index) in (before + 1..).zip(numbered.unwrap_or_default()) {
            self.platform.observe_message(QueuedMessage { group, number: Some(number), body: &bodies.0[index].1 });
        }
    }
}
