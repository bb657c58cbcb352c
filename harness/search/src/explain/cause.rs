//! Finds the causes of witness events in the history: why a consumer was detached, and why a message was requeued.

use ferret_check::{ledger::Position, pairing};
use ferret_events::EventKind;
use ferret_record::{Release, Released};
use warren_platform::{GroupId, NodeId, Observation};

use crate::explain::narrator::Narrator;

/// Maximum time to detect a lost client connection, in nanoseconds: two heartbeat intervals plus the cleanup that
/// follows.
const DISCONNECT_DETECTION_NS: u64 = 15_000_000_000;

impl Narrator<'_> {
    /// Returns one sentence for each release whose cause is known.
    pub(super) fn causes(&self, releases: &[Release]) -> Vec<String> {
        let mut causes: Vec<String> = Vec::new();
        for release in releases {
            let mut positions = self.positions_at(release.at_ns);
            let Some(at) = positions.find(|at| self.ledger.release_at(*at).as_ref() == Some(release)) else { continue };

            let group = GroupId(release.group);
            let cause = match release.released {
                Released::Consumer { owner, channel } => {
                    let owner = NodeId(owner);
                    let what = format!("{} stopped serving channel {channel} of {owner}", self.ledger.group(group));
                    Some((what, self.release_reason(at, group, owner, channel)))
                }
                Released::Message { number: message } => self.holder(at, group, message).map(|(owner, channel)| {
                    let what = format!("{} requeued message {message}", self.ledger.group(group));
                    (what, self.release_reason(at, group, owner, channel))
                }),
            };

            let Some((what, why)) = cause else { continue };
            let sentence = format!("At {} {what}: {why}.", self.ledger.clock(at));
            if !causes.contains(&sentence) {
                causes.push(sentence);
            }
        }
        causes
    }

    /// Returns the node and channel to which `message` was last assigned before `at`.
    fn holder(&self, at: Position, group: GroupId, message: u64) -> Option<(NodeId, u64)> {
        let log = self.ledger.applied_log().queues.get(&group)?;
        let assignments =
            log.effects.iter().take_while(|fact| fact.at < at).filter_map(|fact| match *fact.observation {
                Observation::Assigned { message: of, owner, channel, .. } if of == message => Some((owner, channel)),
                _ => None,
            });
        assignments.last()
    }

    /// Explains why a queue detached a channel's consumer, or requeued the channel's messages, at `at`.
    fn release_reason(&self, at: Position, group: GroupId, owner: NodeId, channel: u64) -> String {
        let ledger = &self.ledger;
        let facts = ledger.applied_log().queues.get(&group).map(|log| &log.effects[..]).unwrap_or_default();
        let entry = facts.iter().skip_while(|fact| fact.at < at);
        let mut entry = entry.take_while(|fact| !matches!(fact.observation, Observation::Applied { .. }));
        let revoked = |what: &Observation| matches!(*what, Observation::Revoked { owner: of, channel: revoked_channel, .. } if (of, revoked_channel) == (owner, channel));
        if entry.any(|fact| revoked(fact.observation)) {
            return format!("it had declared {owner} lost, because that node timed out or was removed");
        }
        let pairs = self.pairs.get_or_init(|| pairing::broker_channels(ledger));
        let Some((id, opened)) = pairing::at(pairs, owner, channel, at) else {
            return format!("the history does not show which client owned channel {channel} of {owner}");
        };
        let crash = ledger.crashes.iter().rfind(|crash| crash.node == owner && crash.at > opened && crash.at < at);
        if let Some(crash) = crash {
            return format!("{owner}, whose process had exited at {}, had restarted", ledger.clock(crash.at));
        }
        let client = ledger.client(id);
        let lost = ledger.channels.get(&id).and_then(|channel| channel.lost);
        let lost =
            lost.filter(|lost| ledger.time(*lost).0 <= ledger.time(at).0.saturating_add(DISCONNECT_DETECTION_NS));
        match lost.map(|lost| (lost, &ledger.history.events[lost].kind)) {
            Some((lost, EventKind::ChannelLost { reason, .. })) => {
                format!("the channel belonged to {client}, which lost it at {} ({reason})", ledger.clock(lost))
            }
            _ => format!("{client} still had the channel open, and no reason was recorded"),
        }
    }
}
