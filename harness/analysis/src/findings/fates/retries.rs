//! Decides whether a publisher sent a message again after the broker had not accepted it.

use std::collections::{BTreeMap, BTreeSet};

use super::table::Retry;
use crate::{
    findings::{Conclusion, Wait},
    ledger::{
        Account, Entry, Ledger, Outcome,
        intervals::TRANSIT_TIME_MAX,
        recording::{Address, Answer, Delivery, ExitCause, Process, Publish, Time},
    },
};

/// The input of a publish is looked for among this many of its process's latest deliveries.
const HELD_MAX: usize = 1_000;

/// The publishes that share a `message_id`, a body, or a publisher and an address.
pub struct Copies<'a> {
    ledger: &'a Ledger<'a>,
    /// The last publish of each id to each address, and (`None`) to any. A relay forwards an id to another address.
    last_by_id: BTreeMap<(&'a str, Option<&'a Address>), usize>,
    /// The ids at each address whose message was acked in its only queue.
    acked_ids: BTreeSet<(&'a str, &'a Address)>,
    by_body: BTreeMap<(u64, &'a Address), SameBody>,
    /// The last publish of each body to any address.
    last_by_body: BTreeMap<u64, usize>,
    /// The times of the confirmed publishes of each process to each address.
    confirmed: BTreeMap<(&'a Option<Process>, &'a Address), Vec<Time>>,
    /// The deliveries to each process, in order.
    deliveries: BTreeMap<&'a Option<Process>, Vec<&'a Delivery>>,
}

#[derive(Default)]
struct SameBody {
    last: usize,
    accepted: usize,
}

/// The result of a search for a later copy of a publish.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LaterCopy {
    /// The index of the last copy.
    Found(usize),
    /// The index of the last message with its body. At most one message with that body was accepted.
    SameBody(usize),
    None,
    /// Several accepted messages have the same body.
    Unrecognisable,
}

impl<'a> Copies<'a> {
    pub fn of(ledger: &'a Ledger<'a>) -> Self {
        let mut copies = Self {
            ledger,
            last_by_id: BTreeMap::new(),
            acked_ids: BTreeSet::new(),
            by_body: BTreeMap::new(),
            last_by_body: BTreeMap::new(),
            confirmed: BTreeMap::new(),
            deliveries: BTreeMap::new(),
        };
        let recording = ledger.evidence.recording;
        for delivery in recording.consumed() {
            copies.deliveries.entry(&recording.connection(delivery.channel).process).or_default().push(delivery);
        }
        for account in ledger.accounts.iter().filter(|account| account.entries[0].outcome != Outcome::RolledBack) {
            let Account { index, publish, .. } = *account;
            let address = &*publish.address;
            if let Some(id) = &account.message_id {
                copies.last_by_id.insert((id, None), index);
                copies.last_by_id.insert((id, Some(address)), index);
                if let [Entry { outcome: Outcome::Acked, .. }] = account.entries[..] {
                    copies.acked_ids.insert((id, address));
                }
            }
            copies.last_by_body.insert(publish.body.hash, index);
            let same_body = copies.by_body.entry((publish.body.hash, address)).or_default();
            same_body.last = index;
            if publish.confirmed().is_some() && account.entries[0].queue.is_some() {
                same_body.accepted += 1;
                let process = &ledger.evidence.recording.connection(publish.channel).process;
                copies.confirmed.entry((process, address)).or_default().push(publish.at);
            }
        }
        copies
    }

    pub fn later_copy(&self, account: &Account<'_>) -> LaterCopy {
        let publish = account.publish;
        let same_address = Some(&*publish.address).filter(|_| !account.deliveries.is_empty());
        let by_id = account.message_id.as_deref().and_then(|id| self.last_by_id.get(&(id, same_address)).copied());
        if let Some(index) = by_id.filter(|index| *index > account.index) {
            return LaterCopy::Found(index);
        }
        // After a return or a nack, a publisher may choose another address.
        let was_refused = publish.was_returned_to_publisher() || matches!(publish.answer, Some((_, Answer::Nacked)));
        let address = match self.last_by_body.get(&publish.body.hash) {
            Some(last) if was_refused => &self.ledger.accounts[*last].publish.address,
            _ => &publish.address,
        };
        match self.by_body.get(&(publish.body.hash, address)).filter(|same| same.last > account.index) {
            Some(same) if same.accepted <= 1 => LaterCopy::SameBody(same.last),
            Some(_) => LaterCopy::Unrecognisable,
            None => LaterCopy::None,
        }
    }

    /// Returns whether a consumer has acked the message, or another publish with its id, in the same queue.
    pub fn was_acked(&self, account: &Account<'_>) -> bool {
        let has_ack = |account: &Account<'_>| account.deliveries.iter().any(|delivery| delivery.acked().is_some());
        let id = account.message_id.as_deref();
        has_ack(account) && account.entries.len() == 1
            || id.is_some_and(|id| self.acked_ids.contains(&(id, &*account.publish.address)))
    }

    /// Returns what the publisher did about a failed publish. `is_silent` means that the broker did not report it.
    pub fn retry(&self, account: &Account<'_>, is_silent: bool, conclusion: &Conclusion) -> Retry {
        let ending = conclusion.ending;
        let recording = self.ledger.evidence.recording;
        let publish = account.publish;
        let learned = publish.answer.map(|(at, _)| at).or(publish.returned.then_some(publish.at));
        let process = &recording.connection(publish.channel).process;
        let confirmed = self.confirmed.get(&(process, &publish.address)).map_or(&[][..], Vec::as_slice);
        let first_after = |time: Time| confirmed.get(confirmed.partition_point(|at| *at <= time)).copied();
        // A process that publishes other messages for a while has had its chance to retry.
        let went_on = first_after(learned.unwrap_or(publish.at) + TRANSIT_TIME_MAX);
        let exit = recording.next_exit(publish.channel, publish.at).filter(|exit| exit.at < ending.at);
        let exit = exit.filter(|exit| went_on.is_none_or(|went_on| exit.at < went_on));
        let waits_forever = conclusion.wait == Wait::Complete && publish.at < conclusion.recent_from;
        let had_no_time =
            ending.is_cut_short && !waits_forever && learned.is_none_or(|at| at + TRANSIT_TIME_MAX >= ending.at);
        match (self.later_copy(account), exit.map(|exit| exit.cause)) {
            (LaterCopy::Found(_), _) => Retry::Resent,
            // The last of several attempts stands for all. Without a further run, the body is the best evidence.
            (LaterCopy::SameBody(last), _) if !conclusion.has_references || !self.is_accepted(last) => Retry::Resent,
            _ if !is_silent && conclusion.of_failed_requests.contains(&account.index) => Retry::LeftToCaller,
            (LaterCopy::SameBody(_), _) => Retry::SameBody,
            (LaterCopy::Unrecognisable, _) if is_silent => Retry::Unrecognisable,
            (LaterCopy::None, _) if is_silent => Retry::Never,
            (_, Some(ExitCause::Retired)) => Retry::NoTime,
            (_, Some(ExitCause::Failed | ExitCause::Killed | ExitCause::Stopped)) => Retry::Crashed,
            _ if had_no_time => Retry::NoTime,
            (LaterCopy::Unrecognisable, _) => Retry::Unrecognisable,
            (LaterCopy::None, _) if first_after(publish.at).is_some() => Retry::OtherMessages,
            (LaterCopy::None, _) if self.was_input_redelivered(publish) => Retry::InputRedelivered,
            (LaterCopy::None, _) => Retry::Never,
        }
    }

    fn is_accepted(&self, publish: usize) -> bool {
        let account = &self.ledger.accounts[publish];
        !account.deliveries.is_empty() || account.publish.confirmed().is_some() && account.entries[0].queue.is_some()
    }

    /// Returns whether the publisher had acked its latest delivery just before the publish.
    pub fn follows_ack(&self, publish: &Publish) -> bool {
        let process = &self.ledger.evidence.recording.connection(publish.channel).process;
        let Some(deliveries) = self.deliveries.get(process) else { return false };

        let earlier = &deliveries[..deliveries.partition_point(|delivery| delivery.at <= publish.sent)];
        let acked = earlier.last().and_then(|latest| latest.acked());
        acked.is_some_and(|acked| (acked..acked + TRANSIT_TIME_MAX).contains(&publish.sent))
    }

    /// Returns whether the publisher held deliveries at the publish, and the broker delivered each of them again.
    fn was_input_redelivered(&self, publish: &Publish) -> bool {
        let recording = self.ledger.evidence.recording;
        let Some(deliveries) = self.deliveries.get(&recording.connection(publish.channel).process) else {
            return false;
        };
        let earlier = &deliveries[..deliveries.partition_point(|delivery| delivery.at <= publish.sent)];
        let mut held =
            earlier.iter().rev().take(HELD_MAX).filter(|delivery| delivery.until() >= publish.sent).peekable();
        let came_again = |held: &&Delivery| {
            let account = held.publish.and_then(|index| self.ledger.accounts.get(index));
            let mut all = account.into_iter().flat_map(|account| &account.deliveries);
            all.any(|other| other.queue == held.queue && other.sent > publish.sent)
        };
        held.peek().is_some() && held.all(came_again)
    }
}
