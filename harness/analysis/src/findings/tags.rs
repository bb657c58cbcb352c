//! Finds settlements whose delivery tag belongs to an earlier channel of the same process.
//!
//! Each channel numbers its deliveries from 1. So a handler that outlasts its channel has a tag that the next channel
//! does not know, or has given to another message. The wire shows the first case. The second looks like any ack.

use std::collections::BTreeMap;

use ferret_events::{ChannelId, EventKind, Settle};
use ferret_record::{Fact, FindingName, InvariantResult};

use super::{Case, counted, holds, quoted, violated_by};
use crate::ledger::recording::{Delivery, EndCause, Process, Recording, Seen, Time};

/// The deliveries that were unsettled when a failure ended their channel, by process and tag.
pub struct OrphanedTags<'a> {
    recording: &'a Recording,
    deliveries: BTreeMap<(&'a Process, u64), Vec<&'a Delivery>>,
}

impl<'a> OrphanedTags<'a> {
    pub fn of(recording: &'a Recording) -> Self {
        let mut deliveries: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for delivery in recording.consumed().filter(|it| !it.no_ack && it.acked().is_none()) {
            let end = recording.channel(delivery.channel).end.as_ref();
            let was_held = end.is_some_and(|(at, cause)| delivery.until() >= *at && *cause != EndCause::ByClient);
            if let Some(process) = recording.connection(delivery.channel).process.as_ref().filter(|_| was_held) {
                deliveries.entry((process, delivery.tag)).or_default().push(delivery);
            }
        }
        Self { recording, deliveries }
    }

    /// Returns the latest delivery of an earlier channel that the process of `channel` may mean by `tag`.
    fn find(&self, channel: ChannelId, tag: u64, at: Time) -> Option<&'a Delivery> {
        let process = self.recording.connection(channel).process.as_ref()?;
        let all = self.deliveries.get(&(process, tag))?;
        let earlier = &all[..all.partition_point(|it| it.at <= at)];
        let latest = earlier.iter().rfind(|it| it.channel < channel)?;
        let has_exited = self.recording.next_exit(latest.channel, latest.at).is_some_and(|exit| exit.at < at);
        (!has_exited).then_some(*latest)
    }

    /// Returns whether the process of `channel` still holds a delivery of an earlier channel.
    fn has_any_before(&self, channel: ChannelId, at: Time) -> bool {
        self.deliveries.keys().any(|(_, tag)| self.find(channel, *tag, at).is_some())
    }

    /// Returns the delivery of another message for which the ack of `acked` may have been meant.
    pub fn namesake(&self, acked: &Delivery) -> Option<&'a Delivery> {
        let at = acked.acked().filter(|_| !acked.no_ack)?;
        self.find(acked.channel, acked.tag, at).filter(|earlier| earlier.publish != acked.publish)
    }
}

pub(super) fn check(recording: &Recording) -> InvariantResult {
    let orphans = OrphanedTags::of(recording);
    let cases = recording.unknown_tags.iter().filter_map(|unknown| {
        let delivery = orphans.find(unknown.channel, unknown.tag, unknown.at)?;
        let message = delivery.publish.map_or("a message".to_owned(), |index| quoted(recording, index));
        let text = format!(
            "settled delivery tag {}, which its channel did not know. On an earlier channel, that was the tag of {message}",
            unknown.tag
        );
        Some(Case { at: unknown.at, channel: unknown.channel, publish: delivery.publish, text })
    });
    let checked = orphans.deliveries.values().map(Vec::len).sum();
    violated_by(
        holds(
            FindingName::Tags,
            "a delivery tag is used only on its own channel",
            checked,
            "deliveries on lost channels",
        ),
        recording,
        cases.collect::<Vec<_>>(),
        |count| format!("{} on a later channel", counted(count, "delivery tag was used", "delivery tags were used")),
        Fact::StaleTag.into(),
    )
}

/// Describes the first ack that may have been meant for another message.
pub fn note(recording: &Recording) -> Option<String> {
    let orphans = OrphanedTags::of(recording);
    note_of_ack_of_all(recording, &orphans).or_else(|| note_of_namesake(recording, &orphans))
}

/// Some libraries map the tag of an earlier channel to 0. With `multiple`, that acks every delivery of the new one.
fn note_of_ack_of_all(recording: &Recording, orphans: &OrphanedTags<'_>) -> Option<String> {
    recording.seen.iter().find_map(|(at, seen)| {
        let Seen::Event(EventKind::Settle { channel, tag: 0, settle: Settle::Ack { multiple: true } }) = seen else {
            return None;
        };
        if !orphans.has_any_before(*channel, at.0) {
            return None;
        }

        let acked = recording.consumed().filter(|it| it.channel == *channel && it.acked() == Some(at.0)).count();
        (acked > 0).then(|| {
            format!(
                "after a reconnect, {} sent an ack with delivery tag 0 and `multiple`. That acked all {} of its new \
                 channel, finished or not",
                recording.owner(*channel),
                counted(acked, "delivery", "deliveries")
            )
        })
    })
}

fn note_of_namesake(recording: &Recording, orphans: &OrphanedTags<'_>) -> Option<String> {
    let pairs = recording.consumed().filter_map(|acked| Some((acked, orphans.namesake(acked)?)));
    let (acked, [own, other]) = pairs.into_iter().find_map(|(it, other)| Some((it, [it.publish?, other.publish?])))?;
    Some(format!(
        "{} acked {} with delivery tag {}. On an earlier channel, that was the tag of {}, which was never acked there. \
         If the client keeps tags across a reconnect, it has acked the wrong message",
        recording.owner(acked.channel),
        quoted(recording, own),
        acked.tag,
        quoted(recording, other)
    ))
}
