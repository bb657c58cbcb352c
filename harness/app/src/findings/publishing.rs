//! Findings about publishers: confirms, retries, routing, durability and repeated messages.

use std::collections::BTreeMap;

use ferret_reports::InvariantResult;

use super::{Case, Ending, REPEATS, UNCONFIRMED, holds, quoted, undecided, violated_by, violated_for, were};
use crate::{
    intervals::LAG,
    ledger::{Account, Entry, Ledger, Loss, Outcome},
    recording::{Address, Answer},
    topology::Subscribers,
};

pub(super) const MAKE_DURABLE: &str = "Use durable quorum queues (`x-queue-type: quorum`) and delivery mode 2";

/// A body that was accepted more often at one address does not identify a message.
const SAME_BODY_MAX: usize = 3;

pub(super) fn check(ledger: &Ledger<'_>, ending: Ending) -> Vec<InvariantResult> {
    let copies = Copies::of(ledger);
    let [routing, subscribers] = routing(ledger, &copies, ending);
    vec![
        confirms(ledger),
        retries(ledger, &copies, ending),
        routing,
        subscribers,
        durability(ledger),
        repeats(ledger, &copies),
    ]
}

/// The publishes that share a `message_id` or a body.
#[derive(Default)]
struct Copies<'a> {
    /// The last publish of each id to each address, and (`None`) to any. A relay forwards an id to another address.
    last_by_id: BTreeMap<(&'a str, Option<&'a Address>), usize>,
    /// The last publish of each body, and how often it was accepted.
    by_body: BTreeMap<(u64, &'a Address), (usize, usize)>,
    /// The last publish of each body to any address.
    last_by_body: BTreeMap<u64, usize>,
}

impl<'a> Copies<'a> {
    fn of(ledger: &'a Ledger<'_>) -> Self {
        let mut copies = Self::default();
        for account in ledger.accounts.iter().filter(|account| account.entries[0].outcome != Outcome::RolledBack) {
            let Account { index, publish, .. } = *account;
            copies.last_by_id.extend(
                account
                    .message_id
                    .iter()
                    .flat_map(|id| [None, Some(&*publish.address)].map(|to| ((id.as_str(), to), index))),
            );
            copies.last_by_body.insert(publish.body.hash, index);
            let (last, accepted) = copies.by_body.entry((publish.body.hash, &publish.address)).or_default();
            *last = index;
            *accepted += usize::from(publish.confirmed().is_some() && account.entries[0].queue.is_some());
        }
        copies
    }

    /// Returns the index of the last retry of this publish, if any. Fails if too many messages have the same body to
    /// recognise a retry.
    fn retry(&self, ledger: &'a Ledger<'_>, account: &'a Account<'_>) -> Result<Option<usize>, ()> {
        let (publish, is_later) = (account.publish, |index: &usize| *index > account.index);
        if let Some(index) = account
            .message_id
            .as_deref()
            .and_then(|id| {
                self.last_by_id.get(&(id, Some(&*publish.address).filter(|_| !account.deliveries.is_empty()))).copied()
            })
            .filter(is_later)
        {
            return Ok(Some(index));
        }
        // After a return or a nack, a publisher may choose another address.
        let was_refused = publish.returned && publish.mandatory || matches!(publish.answer, Some((_, Answer::Nacked)));
        let address = match self.last_by_body.get(&publish.body.hash) {
            Some(last) if was_refused => &ledger.accounts[*last].publish.address,
            _ => &publish.address,
        };
        match self.by_body.get(&(publish.body.hash, address)).filter(|(last, _)| is_later(last)) {
            Some((last, ..=SAME_BODY_MAX)) => Ok(Some(*last)),
            Some(_) if account.message_id.is_none() => Err(()),
            _ => Ok(None),
        }
    }
}

/// Reports the messages in `failed` that were not published again.
fn not_retried<'a>(
    result: InvariantResult,
    (ledger, copies, ending): (&'a Ledger<'_>, &Copies<'a>, Ending),
    mut failed: Vec<(&'a Account<'_>, &Entry)>,
    predicate: &str,
    remedy: &str,
) -> InvariantResult {
    failed.retain(|(account, entry)| {
        let is_silent = matches!(entry.outcome, Outcome::Unroutable(_));
        let learned =
            account.publish.answer.map(|(at, _)| at).or(account.publish.returned.then_some(account.publish.at));
        // A process that crashes cannot retry. Only a check can decide whether it had accepted the work.
        let exit = ledger.evidence.recording.next_exit(account.publish.channel, account.publish.at);
        let has_crashed = exit.is_some_and(|(at, has_finished)| !has_finished && at < ending.at);
        is_silent || !has_crashed && (!ending.is_cut_short || learned.is_some_and(|at| at + LAG < ending.at))
    });
    let unclear = failed.iter().filter(|(account, _)| copies.retry(ledger, account).is_err()).count();
    failed.retain(|(account, _)| copies.retry(ledger, account) == Ok(None));
    let mut result = violated_for(result, ledger, failed, &format!("{predicate} and never published again"), remedy);
    if unclear > 0 {
        let why = "Many messages have the same body, so a retry cannot be recognised. Give each message a `message_id`";
        undecided(&mut result, format!("{} {predicate}. {why}", were(unclear)));
    }
    result
}

fn confirms(ledger: &Ledger<'_>) -> InvariantResult {
    let without = ledger.accounts.iter().filter(|account| !account.publish.confirms).count();
    violated_for(
        holds(
            UNCONFIRMED,
            "each message arrives, or its publisher learns that it may not have",
            without,
            "publishes without confirms",
        ),
        ledger,
        ledger.with(|outcome| *outcome == Outcome::Lost(Loss::WithoutConfirms)),
        "published without confirms and lost",
        "Turn on publisher confirms (`confirm.select`), and publish unconfirmed messages again",
    )
}

fn retries<'a>(ledger: &'a Ledger<'_>, copies: &Copies<'a>, ending: Ending) -> InvariantResult {
    let with = ledger.accounts.iter().filter(|account| account.publish.confirms).count();
    not_retried(
        holds("app-retries", "a message that is not confirmed is published again", with, "publishes with confirms"),
        (ledger, copies, ending),
        ledger.with(|outcome| matches!(outcome, Outcome::Nacked | Outcome::Unknown)),
        "not confirmed",
        "Keep each message until it is confirmed, and publish it again after a nack or a lost channel",
    )
}

fn routing<'a>(ledger: &'a Ledger<'_>, copies: &Copies<'a>, ending: Ending) -> [InvariantResult; 2] {
    let unrouted = ledger.with(|outcome| matches!(outcome, Outcome::Returned(_) | Outcome::Unroutable(_)));
    let (failed, unsubscribed) = unrouted.into_iter().partition(|(account, entry)| match entry.outcome {
        Outcome::Returned(subscribers) => subscribers != Subscribers::Gone,
        Outcome::Unroutable(Subscribers::Temporary) => account.publish.confirms,
        ref outcome => *outcome == Outcome::Unroutable(Subscribers::Permanent),
    });
    let result = |name, promise| holds(name, promise, ledger.accounts.len(), "publishes");
    [
        not_retried(
            result("app-routing", "each message reaches a queue, or is published again"),
            (ledger, copies, ending),
            failed,
            "routed to no queue",
            "Check the routing key and the bindings. Publish with `mandatory` and handle `basic.return`, or give the \
             exchange an alternate exchange",
        ),
        violated_for(
            result("app-subscribers", "each message has a subscriber"),
            ledger,
            unsubscribed,
            "published without a subscriber",
            "If these messages matter, bind a durable queue before publishing",
        ),
    ]
}

/// Why RabbitMQ can lose this copy after it has confirmed it.
pub(super) fn durability_risk(ledger: &Ledger<'_>, account: &Account<'_>, entry: &Entry) -> Option<String> {
    let rules = ledger.evidence.topology.rules(entry.queue?, entry.entered.1);
    // Quorum queues and streams store every message.
    if rules.is_temporary() || rules.known && rules.kind != "classic" {
        return None;
    }
    let queue = ledger.evidence.recording.queue(entry.queue?);
    let kind = if rules.durable { "a classic queue, which has no replicas" } else { "not durable" };
    let of_queue = rules.known.then(|| format!("{queue} is {kind}"));
    let of_message = (!account.persistent).then(|| "the message is not persistent (delivery mode 1)".to_owned());
    of_queue.into_iter().chain(of_message).reduce(|first, second| format!("{first}, and {second}"))
}

fn durability(ledger: &Ledger<'_>) -> InvariantResult {
    let recording = ledger.evidence.recording;
    let confirmed = || ledger.accounts.iter().filter(|account| account.publish.confirmed().is_some());
    let why = |account: &Account<'_>| account.entries.iter().find_map(|entry| durability_risk(ledger, account, entry));
    let fragile: Vec<_> = confirmed().filter(|account| why(account).is_some()).collect();
    let case = |account: &Account<'_>| {
        let text = format!(
            "published {} with confirms, but {}",
            quoted(recording, account.index),
            why(account).unwrap_or_default()
        );
        Case { at: account.publish.at, channel: account.publish.channel, text }
    };
    violated_by(
        holds(
            "app-durability",
            "confirmed messages survive the failure of a node",
            confirmed().count(),
            "confirmed messages",
        ),
        recording,
        fragile.into_iter().map(case),
        |count| format!("{} confirmed that RabbitMQ can lose if a node fails", were(count)),
        MAKE_DURABLE,
    )
}

/// Counts the messages that were delivered again after an ack, or published again after they had arrived.
fn repeats<'a>(ledger: &'a Ledger<'_>, copies: &Copies<'a>) -> InvariantResult {
    let recording = ledger.evidence.recording;
    let case = |account: &'a Account<'_>| {
        let mut acked = BTreeMap::new();
        let redelivered = account.deliveries.iter().find(|delivery| {
            acked.insert(delivery.queue, delivery.acked().is_some()) == Some(true) && delivery.redelivered
        });
        let (delivery, how) = redelivered.map(|delivery| (delivery, "after its ack")).or_else(|| {
            let is_unanswered =
                matches!(account.publish.answer, Some((_, Answer::Interrupted))) && !account.deliveries.is_empty();
            let retry = copies.retry(ledger, account).ok()?.filter(|_| is_unanswered)?;
            Some((ledger.accounts[retry].deliveries.first()?, "because its publisher retried"))
        })?;
        let text = format!(
            "received {} from queue {} again {how}",
            quoted(recording, account.index),
            recording.queue(delivery.queue)
        );
        Some(Case { at: delivery.at, channel: delivery.channel, text })
    };
    let cases: Vec<Case> = ledger.accounts.iter().filter_map(case).collect();
    violated_by(
        holds(REPEATS, "work that is done twice does no harm", cases.len(), "messages that came twice"),
        recording,
        cases,
        |count| format!("{} delivered twice", were(count)),
        "This is normal after a lost connection. The consumer must be idempotent",
    )
}
