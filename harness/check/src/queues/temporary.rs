//! `temporary-queue`: a temporary queue serves its subscriber and is deleted at the right time.
//!
//! A fault may destroy such a queue with its messages. Under faults, only these rules apply:
//! - messages arrive in order, once, and without gaps;
//! - other connections can never access an exclusive queue;
//! - the owner of a lost queue is notified, so it does not wait forever.
//!
//! Without faults, no message is refused or lost, and the queue is deleted neither early nor late.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{
    ClientId, EventKind, PublishOutcome,
    conditions::Broker,
    nanos,
    temporary::{EXPIRES, Found, Kind, Step},
};
use warren_platform::{NodeId, Observation};

use crate::{
    CheckConfig,
    analysis::{
        ledger::{Ledger, Position},
        verdict::{Judgement, Witness, seconds},
    },
};

/// How long the effects of a fault may take to appear or to end, in nanoseconds. Covers two missed heartbeats plus
/// retransmissions.
const FAULT_GRACE_NS: u64 = 15_000_000_000;

/// Khepri does not repeat a change that a fault has lost. RabbitMQ refuses the request after this time.
const METADATA_TIMEOUT_NS: u64 = 30_000_000_000;

pub(crate) fn temporary_queue(ledger: &Ledger<'_>, config: &CheckConfig) -> Judgement {
    let timeout = nanos(config.liveness_bound).max(FAULT_GRACE_NS);
    let mut trackers: BTreeMap<ClientId, QueueTracker<'_, '_>> = BTreeMap::new();
    let mut sent_last: BTreeMap<ClientId, u64> = BTreeMap::new();
    let mut checked = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        match event.kind {
            EventKind::Temporary { client, step: Step::Began { kind, node, .. } } => {
                let state = State { waits_since: at, ..State::default() };
                trackers.insert(client, QueueTracker { ledger, client, kind, node, began: at, state });
            }
            EventKind::Temporary { client, ref step } => {
                let Some(tracker) = trackers.get_mut(&client) else { continue };
                checked += 1;
                let sent_last = sent_last.entry(client).or_default();
                if let Err(witness) =
                    tracker.check_deadline(at, timeout).and_then(|()| tracker.apply(at, step, sent_last))
                {
                    return Judgement::violated(checked, witness);
                }
                if *step == Step::Over {
                    trackers.remove(&client);
                }
            }
            // A chaos point can make a replicated queue declare a node lost without any fault.
            EventKind::Observed { observation: Observation::Revoked { owner, .. }, .. } => {
                let concerned =
                    trackers.values_mut().filter(|tracker| tracker.kind.is_durable() && tracker.node == owner);
                concerned.for_each(|tracker| tracker.state.revoked = true);
            }
            _ => {}
        }
    }
    let end = ledger.history.events.len().saturating_sub(1);
    Judgement::from_witness(checked, trackers.values().find_map(|tracker| tracker.check_deadline(end, timeout).err()))
}

/// Tracks one temporary queue from its declaration onwards.
struct QueueTracker<'l, 'h> {
    ledger: &'l Ledger<'h>,
    client: ClientId,
    kind: Kind,
    node: NodeId,
    began: Position,
    state: State,
}

#[derive(Default)]
struct State {
    ready: bool,
    leaving: Option<Position>,
    closed: bool,
    blocked: bool,
    revoked: bool,
    /// The position at which the subscriber last made progress.
    waits_since: Position,
    /// The numbers of the messages that were published to this queue and not yet received.
    in_flight: BTreeSet<u64>,
    /// The in-flight messages that were confirmed or returned, with the position of the outcome. No later message may
    /// arrive before them.
    expected: BTreeMap<u64, Position>,
    sent_first: Option<u64>,
    /// The highest message number received, and the position of its receipt.
    received: Option<(u64, Position)>,
}

impl QueueTracker<'_, '_> {
    fn apply(&mut self, at: Position, step: &Step, sent_last: &mut u64) -> Result<(), Witness> {
        let state = &mut self.state;
        match *step {
            Step::Ready => (state.ready, state.waits_since) = (true, at),
            Step::Sent { number } => {
                *sent_last = number;
                state.waits_since = at;
                state.sent_first.get_or_insert(number);
                state.in_flight.insert(number);
            }
            Step::Answered { number, outcome } => self.on_outcome(at, number, outcome)?,
            Step::Received { number: Some(number), redelivered } if number <= *sent_last => {
                self.on_delivery(at, number, redelivered)?
            }
            Step::Received { .. } => self.fail(&[at], "delivered a message that was not published to it")?,
            Step::Probed(found) => self.on_probe(at, found)?,
            Step::Blocked => state.blocked = true,
            Step::Leaving => (state.leaving, state.waits_since) = (Some(at), at),
            Step::Closed => state.closed = true,
            Step::Broken(ref reason) => {
                let expired_unused = !self.state.ready && self.may_have_expired(self.began, at);
                if self.is_fault_free(at) && !expired_unused {
                    self.fail(&[at], &format!("failed ({reason}) without a fault to explain it"))?;
                }
            }
            Step::Began { .. } | Step::Over => {}
        }
        Ok(())
    }

    fn on_outcome(&mut self, at: Position, number: u64, outcome: PublishOutcome) -> Result<(), Witness> {
        if outcome != PublishOutcome::Confirmed && self.is_fault_free(at) {
            return self.fail(&[at], &format!("did not accept message {number}, without a fault to explain it"));
        }
        if outcome != PublishOutcome::Nacked && self.state.in_flight.contains(&number) {
            self.state.expected.insert(number, at);
        }
        self.check_no_gap()
    }

    fn on_delivery(&mut self, at: Position, number: u64, redelivered: bool) -> Result<(), Witness> {
        // After a fault, a message sent to an earlier queue with the same name may arrive late.
        let is_for_earlier_queue =
            self.kind == Kind::Exclusive && self.state.sent_first.is_none_or(|first| number < first);
        if is_for_earlier_queue && !self.is_fault_free(at) {
            return Ok(());
        }
        let is_new = self.state.in_flight.remove(&number);
        self.state.expected.remove(&number);
        self.state.waits_since = at;
        match self.state.received {
            _ if redelivered => {}
            _ if !is_new => {
                self.fail(&[at], &format!("delivered message {number} again without the redelivered flag"))?
            }
            Some((last, before)) if last > number => {
                self.fail(&[before, at], &format!("delivered message {number} after message {last}"))?
            }
            _ => self.state.received = Some((number, at)),
        }
        self.check_no_gap()
    }

    fn check_no_gap(&self) -> Result<(), Witness> {
        match (self.state.expected.first_key_value(), self.state.received) {
            (Some((&expected, &answered)), Some((last, received))) if expected < last => {
                let events = [answered.min(received), answered.max(received)];
                self.fail(
                    &events,
                    &format!("delivered message {last} without message {expected}, which was not nacked"),
                )
            }
            _ => Ok(()),
        }
    }

    fn on_probe(&self, at: Position, found: Found) -> Result<(), Witness> {
        match (found, self.state.leaving) {
            (Found::Open, _) if self.kind.is_exclusive() => self.fail(&[at], "was open to another connection"),
            (Found::Locked, _) if !self.kind.is_exclusive() => self.fail(&[at], "was locked, though not exclusive"),
            _ if !self.is_fault_free(at) => Ok(()),
            (Found::Missing, None) => self.fail(&[at], "was reported missing while it had its consumer"),
            (Found::Missing, Some(left)) if self.kind.expires() && !self.may_have_expired(left, at) => {
                self.fail(&[left, at], &format!("expired less than its {EXPIRES:?} after its consumer had left"))
            }
            (Found::Locked, Some(left)) if self.state.closed => {
                self.fail(&[left, at], "was still there after its connection had been closed")
            }
            _ => Ok(()),
        }
    }

    /// Fails if the subscriber has waited for longer than `timeout` while no fault was active.
    fn check_deadline(&self, at: Position, timeout: u64) -> Result<(), Witness> {
        let State { ready, leaving, blocked, waits_since, ref in_flight, .. } = self.state;
        let since = self.ledger.time(waits_since).0;
        let now = self.ledger.time(at).0;

        let is_rabbitmq = matches!(self.ledger.history.conditions.broker, Broker::RabbitMq(_));
        let may_time_out = is_rabbitmq && in_flight.is_empty() && !self.is_fault_free(at);
        let timeout = if may_time_out { timeout + METADATA_TIMEOUT_NS } else { timeout };
        let deadline = self.ledger.fault_intervals().deadline(since, timeout);

        let problem = match (ready, leaving, in_flight.last()) {
            _ if now <= deadline => return Ok(()),
            (_, Some(_), _) if self.kind.expires() && now <= deadline.saturating_add(self.ledger.clock_error_ns()) => {
                return Ok(());
            }
            (_, Some(_), _) if self.kind == Kind::Transient => {
                "was to be deleted and still had its consumer".to_owned()
            }
            (_, Some(_), _) => "had lost its consumer and was not deleted".to_owned(),
            _ if blocked => return Ok(()),
            (true, None, Some(number)) => format!("had neither delivered message {number} nor cancelled its consumer"),
            _ => "had not answered".to_owned(),
        };
        self.fail(&[waits_since, at], &format!("{problem} after {}", seconds(now - since)))
    }

    fn may_have_expired(&self, used: Position, at: Position) -> bool {
        let unused = self.ledger.time(at).0 - self.ledger.time(used).0;
        self.kind.expires() && unused.saturating_add(self.ledger.clock_error_ns()) >= nanos(EXPIRES)
    }

    /// Returns whether no fault can have affected the queue up to `at`.
    fn is_fault_free(&self, at: Position) -> bool {
        let from = self.ledger.time(self.began).0.saturating_sub(FAULT_GRACE_NS);
        !self.state.revoked && !self.ledger.fault_intervals().any_fault(from, self.ledger.time(at).0)
    }

    /// Returns an error with a witness for `problem`. The last of `events` gives the time of the violation.
    fn fail(&self, events: &[Position], problem: &str) -> Result<(), Witness> {
        let Self { ledger, client, kind, node, began, .. } = *self;
        let who = ledger.client_name(client.0);
        let when = ledger.clock(events.last().copied().unwrap_or(began));
        let explanation = format!("at {when}, the {} queue of {who} on {node} {problem}", kind.name());
        Err(Witness::new(explanation, [&[began], events].concat()))
    }
}
