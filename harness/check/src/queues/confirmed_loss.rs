//! `no-confirmed-loss`: every confirmed message has a fate other than lost or unchecked.
//!
//! It reads the account. The loss of a message that a client has received is a violation of `settle-applied` or
//! `dead-letter` instead, if the broker is to blame. Every other loss that the scenario does not accept is reported
//! here.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ClientId, EventKind, QueueId, conditions::Broker};
use ferret_record::ByWord;
use warren_platform::{NodeId, Observation};

use super::{
    drained::DrainProof,
    loss_causes::{self, UnacceptedLoss},
    returned::count_by_queue,
};
use crate::{
    account::{AccountedCopy, LossCause},
    analysis::{
        ledger::{Attempt, Ledger, Position},
        subjects::Subject,
        verdict::{Judgement, Witness, seconds},
    },
    fates::{Loss, Outcome},
};

/// The copies of confirmed messages that no client has acked, by what they mean for the verdict.
#[derive(Default)]
struct MissingCopies<'a> {
    lost: Vec<AccountedCopy<'a>>,
    /// An operator's command has purged or deleted them, and the scenario does not expect that.
    destroyed: Vec<AccountedCopy<'a>>,
    unchecked: Vec<AccountedCopy<'a>>,
    /// The broker is not to blame for these, and the scenario does not accept their loss.
    unaccepted: Vec<UnacceptedLoss<'a>>,
    excused: Vec<(AccountedCopy<'a>, LossCause)>,
    taken: Vec<AccountedCopy<'a>>,
    unroutable: Vec<AccountedCopy<'a>>,
    removed: Vec<AccountedCopy<'a>>,
    delayed: Vec<AccountedCopy<'a>>,
}

pub(crate) fn no_confirmed_loss(ledger: &Ledger<'_>) -> Judgement {
    let publishes = ledger.attempts.chunk_by(|one, other| one.published == other.published);
    let checked = publishes.filter(|copies| copies.iter().any(|copy| copy.confirmed().is_some())).count() as u64;
    let account = ledger.account();
    let mut missing = MissingCopies::default();
    for copy in account.copies(ledger).filter(AccountedCopy::is_confirmed) {
        missing.add(ledger, copy);
    }

    if !missing.lost.is_empty() {
        let drain = ledger.drain_evidence();
        let drain = drain.as_ref().as_ref().expect("only a conclusive drain shows a loss");
        let mut witness = build_witness(ledger, choose_witness(ledger, &missing.lost), drain);
        missing.lost.append(&mut missing.destroyed);
        missing.lost.extend(missing.unaccepted.iter().map(|loss| loss.copy));
        missing.lost.sort_by_key(|copy| copy.attempt.published);
        witness.cases_by_queue = count_by_queue(ledger, &missing.lost);
        return Judgement::violated(checked, witness).cases(count_messages(&missing.lost));
    }
    if !missing.destroyed.is_empty() {
        let mut witness = loss_causes::witness_of_removal(ledger, &missing.destroyed);
        witness.cases_by_queue = count_by_queue(ledger, &missing.destroyed);
        return Judgement::violated(checked, witness).cases(count_messages(&missing.destroyed));
    }
    if !missing.unaccepted.is_empty() {
        let copies: Vec<AccountedCopy<'_>> = missing.unaccepted.iter().map(|loss| loss.copy).collect();
        let mut witness = loss_causes::witness_of_unaccepted(ledger, &missing.unaccepted);
        witness.cases_by_queue = count_by_queue(ledger, &copies);
        return Judgement::violated(checked, witness).cases(count_messages(&copies));
    }
    if let Some(reason) = missing.why_undecided(ledger) {
        return Judgement::undecided(checked, reason);
    }
    match missing.excuse(ledger) {
        Some(excuse) => Judgement::not_recoverable(checked, excuse),
        None => Judgement::holds_with(checked, missing.remark(ledger)),
    }
}

impl<'a> MissingCopies<'a> {
    fn add(&mut self, ledger: &Ledger<'_>, copy: AccountedCopy<'a>) {
        let inference = copy.entry.inference();
        let was_seen_leaving = inference.is_none() && copy.entry.queue.is_some();
        if was_seen_leaving && !matches!(copy.entry.outcome, Outcome::Unchecked(_)) {
            return;
        }

        let was_received = copy.last_receipt().is_some();
        // `settle-applied` has the copies that a client has received, and `dead-letter` the dead letters after those.
        let has_other_checker = was_received && (copy.entry.last_delivery.is_some() || copy.entry.is_dead_letter);
        match copy.entry.outcome {
            _ if copy.is_destroyed_by_operator(ledger) => self.destroyed.push(copy),
            Outcome::Lost(Loss::AutoAck) => self.add_loss(ledger, copy, LossCause::AutoAck),
            Outcome::Lost(_) => match copy.cause(ledger) {
                None if has_other_checker => {}
                None => self.lost.push(copy),
                Some(cause) => self.add_loss(ledger, copy, cause),
            },
            // The checks of a history that does not name its broker end with the first delivery.
            Outcome::Unchecked(_) if was_received && ledger.history.conditions.broker == Broker::Unknown => {}
            Outcome::Unchecked(_) => match copy.cause(ledger) {
                Some(cause @ LossCause::Unrecoverable(_)) => self.add_loss(ledger, copy, cause),
                _ => self.unchecked.push(copy),
            },
            Outcome::Unroutable(_) => self.unroutable.push(copy),
            Outcome::Discarded(_) | Outcome::Removed(_) if !was_received => self.removed.push(copy),
            Outcome::Queued if inference.is_some_and(|it| !it.may_be_held) => self.delayed.push(copy),
            _ => {}
        }
    }

    fn add_loss(&mut self, ledger: &Ledger<'_>, copy: AccountedCopy<'a>, cause: LossCause) {
        match (copy.unaccepted_queue(ledger, &cause), &cause) {
            (Some(queue), _) => self.unaccepted.push(UnacceptedLoss { copy, cause, queue }),
            (None, LossCause::AutoAck) => self.taken.push(copy),
            // `dead-letter` warns of these.
            (None, LossCause::AtMostOnce(_)) => {}
            (None, _) => self.excused.push((copy, cause)),
        }
    }

    fn why_undecided(&self, ledger: &Ledger<'_>) -> Option<String> {
        let first = self.unchecked.first()?;
        let Outcome::Unchecked(why) = &first.entry.outcome else { return None };
        Some(format!(
            "{} not seen (the first is {} in {}), but {why}",
            confirmed_messages(&self.unchecked),
            ledger.message(first.attempt.id),
            ledger.queue(first.queue())
        ))
    }

    /// Returns the first excuse, with all messages that have an excuse of its kind.
    fn excuse(&self, ledger: &Ledger<'_>) -> Option<ferret_record::Excuse> {
        let (first, excuse) = self.excused.first()?;
        let alike =
            self.excused.iter().filter(|(_, other)| std::mem::discriminant(other) == std::mem::discriminant(excuse));
        let copies: Vec<AccountedCopy<'_>> = alike.map(|(copy, _)| *copy).collect();

        let messages = confirmed_messages(&copies);
        let name = ledger.message(first.attempt.id);
        let mut places: BTreeMap<QueueId, u64> = BTreeMap::new();
        for copy in &copies {
            *places.entry(copy.queue()).or_default() += 1;
        }
        let counts = places.into_iter().map(|(queue, count)| format!("{count} in {}", ledger.queue(queue)));
        let which = format!("{}; the first is {name}", counts.collect::<Vec<_>>().join(", "));
        match excuse {
            LossCause::Unrecoverable(loss) => {
                Some(ByWord::Unrecoverable.because(format!("{messages} not seen ({which}); {}", loss.reason)))
            }
            LossCause::AcceptedBug => Some(ByWord::AfterAcceptedBug.because(format!(
                "a bug that the scenario accepts has lost {} confirmed messages ({which})",
                count_messages(&copies)
            ))),
            LossCause::Unsynced(loss) => Some(ByWord::DocumentedLoss.because(format!(
                "{messages} lost with the power of a node. The first is {name}: {} confirms without an fsync, and {} \
                 lost power at {}",
                ledger.queue(loss.queue),
                loss.node,
                seconds(loss.at.0)
            ))),
            LossCause::AtMostOnce(_) | LossCause::AutoAck => None,
        }
    }

    fn remark(&self, ledger: &Ledger<'_>) -> Option<String> {
        let mut remarks = Vec::new();
        if !self.unroutable.is_empty() || !self.removed.is_empty() {
            let were = if ledger.has_logs() { "were" } else { "may have been" };
            remarks.push(format!(
                "{} had no target queue, {} {were} purged, deleted, expired or dropped by a limit before any delivery: \
                 allowed",
                self.unroutable.len(),
                count_messages(&self.removed)
            ));
        }
        if !self.delayed.is_empty() {
            let count = count_messages(&self.delayed);
            remarks.push(format!("{count} still wait in a delayed exchange, because of clock skew or a full queue"));
        }
        if !self.taken.is_empty() {
            let count = count_messages(&self.taken);
            remarks.push(format!(
                "{count} were in `basic.get` replies or deliveries that never arrived: accepted by `fates`"
            ));
        }
        let shovelled = ledger.receipts.iter().filter(|receipt| receipt.shovelled).count();
        if shovelled > 0 {
            remarks.push(format!(
                "{shovelled} deliveries can have passed a shovel, and were not checked for their order or for repeats"
            ));
        }
        (!remarks.is_empty()).then(|| remarks.join("; "))
    }
}

/// `copies` are in the order of their publishes.
pub(super) fn count_messages(copies: &[AccountedCopy<'_>]) -> usize {
    copies.chunk_by(|one, other| one.attempt.published == other.attempt.published).count()
}

/// Returns the start of a sentence, such as "3 confirmed messages were".
fn confirmed_messages(copies: &[AccountedCopy<'_>]) -> String {
    match count_messages(copies) {
        1 => "1 confirmed message was".to_owned(),
        count => format!("{count} confirmed messages were"),
    }
}

/// Prefers a message that was not delivered through a retry of the publish either.
fn choose_witness<'a>(ledger: &Ledger<'_>, lost: &[AccountedCopy<'a>]) -> AccountedCopy<'a> {
    let delivered = ledger.attempts.iter().filter(|attempt| !attempt.receipts.is_empty());
    let seen: BTreeSet<(ClientId, u64)> = delivered.map(|it| (it.id.publisher, it.id.sequence)).collect();
    let never_seen = lost.iter().find(|copy| !seen.contains(&(copy.attempt.id.publisher, copy.attempt.id.sequence)));
    *never_seen.unwrap_or(&lost[0])
}

/// Detects that `node` confirmed the message after it started but before it opened the queue. Returns the positions of
/// the start and of the opening.
fn confirmed_before_queue_opened(ledger: &Ledger<'_>, lost: &Attempt, node: NodeId) -> Option<(Position, Position)> {
    let confirmed = lost.confirmed()?;
    let mut before = ledger.history.events[..lost.published].iter();
    let began = before.rposition(|event| matches!(event.kind, EventKind::NodeUp { node: of } if of == node))?;
    let name = ledger.queue(lost.queue);
    let (opened, ..) = ledger.observations().find(|(at, by, observation)| {
        *at > began && *by == node && matches!(observation, Observation::GroupOpened { queue, .. } if *queue == name)
    })?;
    (opened > confirmed).then_some((began, opened))
}

/// Builds the witness for a lost message. It lists the crashes between the publish and the first election after the
/// confirm, which is when messages are usually lost. The order of events does not show whether the new leader had the
/// message.
fn build_witness(ledger: &Ledger<'_>, copy: AccountedCopy<'_>, drained: &DrainProof) -> Witness {
    let lost = copy.attempt;
    let confirmed = lost.confirmed().unwrap_or(lost.published);
    let node = ledger.channels.get(&lost.channel).map(|channel| channel.node);
    let mut events = vec![lost.published, confirmed];
    let mut explanation = format!("message {} was confirmed at {}", ledger.message(lost.id), ledger.clock(confirmed));
    if let Some(node) = node {
        explanation += &format!(" by {node}");
    }
    let queue = ledger.queue(lost.queue);
    if let Some((began, opened)) = node.and_then(|node| confirmed_before_queue_opened(ledger, lost, node)) {
        explanation += &format!(
            ", which did not know {queue} then: it had started at {} and opened the queue at {}",
            ledger.clock(began),
            ledger.clock(opened)
        );
        events.extend([began, opened]);
        return Witness::new(explanation, events).about(Subject::Queue(lost.queue));
    }
    let election = ledger.observations().filter(|(at, ..)| *at > confirmed).find(|(_, _, observation)| {
        matches!(observation, Observation::BecameLeader { group, .. } if ledger.group(*group) == queue)
    });
    let deleted = ledger.topology.deleting_request(lost, confirmed);
    let end = deleted.map_or(drained.at, |(_, [_, answered])| answered);
    // A later one is of another queue with the same name.
    let election = election.filter(|(at, ..)| deleted.is_none() || *at < end);
    let until = election.map_or(end, |(at, ..)| at);
    for crash in ledger.crashes.iter().filter(|crash| crash.at > lost.published && crash.at < until).take(4) {
        explanation += &format!("; {} {} at {}", crash.node, ledger.describe_crash(crash), ledger.clock(crash.at));
        events.push(crash.at);
    }
    if let Some((at, leader, _)) = election {
        explanation += &format!("; {leader} was elected at {}", ledger.clock(at));
        events.push(at);
    }
    explanation.extend(loss_causes::later_wipes(ledger, until.max(lost.published)));
    explanation.extend(loss_causes::shovel(ledger, &copy));
    if let Some((request, [sent, answered])) = deleted {
        explanation += &format!(
            "; it was still undelivered when {} asked at {} to {}, which succeeded",
            ledger.client_name(request.client.0),
            ledger.clock(sent),
            ledger.change(request.change)
        );
        events.extend([sent, answered]);
        return Witness::new(explanation, events).about(Subject::Queue(lost.queue));
    }
    events.push(drained.at);
    let mut there = if lost.single_target { String::new() } else { format!(" in {queue}") };
    if copy.entry.is_dead_letter {
        there = format!(" in {queue}, nor in its dead-letter queue {}", ledger.queue(copy.queue()));
    }
    let queues = if drained.is_of_intact_queues { "every intact queue" } else { "every queue" };
    explanation +=
        &format!("; it was never seen again{there}, although the final drain found {queues} empty through every node");
    if let Some(without) = &drained.skipped_nodes {
        explanation += &format!(" except those that are down ({without})");
    }
    Witness::new(explanation, events).about(Subject::Queue(lost.queue)).about(Subject::Queue(copy.queue()))
}
