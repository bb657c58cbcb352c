//! `temporary-queue`: a temporary queue serves its subscriber and is deleted at the right time.
//!
//! A fault may destroy such a queue with its messages. Under faults, only these rules apply:
//! - messages arrive in order, once, and without gaps;
//! - other connections can never access an exclusive queue;
//! - the owner of a lost queue is notified, so it does not wait forever.
//!
//! Without faults, no message is refused or lost, and the queue is deleted neither early nor late.

use std::collections::{BTreeMap, BTreeSet};

use ferret_history::{
    ClientId, EventKind, PublishOutcome, nanos,
    temporary::{EXPIRES, Found, Kind, Step},
};
use warren_platform::{NodeId, Observation};

use crate::{
    CheckConfig,
    evidence::{
        ledger::{Ledger, Position},
        verdict::{Judgement, Witness, seconds},
    },
};

const UNIT: &str = "events of temporary queues";

/// How long the effects of a fault may take to appear or to end, in nanoseconds. Covers two missed heartbeats plus
/// retransmissions.
const AFTERMATH: u64 = 15_000_000_000;

pub(crate) fn temporary_queue(ledger: &Ledger<'_>, config: &CheckConfig) -> Judgement {
    let patience = nanos(config.liveness_bound).max(AFTERMATH);
    let mut lives: BTreeMap<ClientId, Life<'_, '_>> = BTreeMap::new();
    let mut sent_last: BTreeMap<ClientId, u64> = BTreeMap::new();
    let mut checked = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        match event.kind {
            EventKind::Temporary { client, step: Step::Began { kind, node, .. } } => {
                let state = State { waits_since: at, ..State::default() };
                lives.insert(client, Life { ledger, client, kind, node, began: at, state });
            }
            EventKind::Temporary { client, ref step } => {
                let Some(life) = lives.get_mut(&client) else { continue };
                checked += 1;
                let sent_last = sent_last.entry(client).or_default();
                if let Err(witness) = life.in_time(at, patience).and_then(|()| life.take(at, step, sent_last)) {
                    return Judgement::violated(checked, UNIT, witness);
                }
                if *step == Step::Over {
                    lives.remove(&client);
                }
            }
            // A chaos point can make a replicated queue declare a node lost without any fault.
            EventKind::Observed { observation: Observation::Revoked { owner, .. }, .. } => {
                let concerned = lives.values_mut().filter(|life| life.kind.is_durable() && life.node == owner);
                concerned.for_each(|life| life.state.revoked = true);
            }
            _ => {}
        }
    }
    let end = ledger.history.events.len().saturating_sub(1);
    Judgement::unless(checked, UNIT, lives.values().find_map(|life| life.in_time(end, patience).err()))
}

/// Tracks one temporary queue from its declaration onwards.
struct Life<'l, 'h> {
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
    under_way: BTreeSet<u64>,
    /// The in-flight messages that were confirmed or returned, with the position of the outcome. No later message may
    /// arrive before them.
    owed: BTreeMap<u64, Position>,
    sent_first: Option<u64>,
    /// The highest message number received, and the position of its receipt.
    received: Option<(u64, Position)>,
}

impl Life<'_, '_> {
    fn take(&mut self, at: Position, step: &Step, sent_last: &mut u64) -> Result<(), Witness> {
        let state = &mut self.state;
        match *step {
            Step::Ready => (state.ready, state.waits_since) = (true, at),
            Step::Sent { number } => {
                (*sent_last, state.waits_since) = (number, at);
                state.sent_first.get_or_insert(number);
                state.under_way.insert(number);
            }
            Step::Answered { number, outcome } => self.answered(at, number, outcome)?,
            Step::Received { number: Some(number), redelivered } if number <= *sent_last => {
                self.received(at, number, redelivered)?
            }
            Step::Received { .. } => self.wrong(&[at], "delivered a message that was not published to it")?,
            Step::Probed(found) => self.probed(at, found)?,
            Step::Blocked => state.blocked = true,
            Step::Leaving => (state.leaving, state.waits_since) = (Some(at), at),
            Step::Closed => state.closed = true,
            Step::Broken(ref reason) => {
                let expired_unused = !self.state.ready && self.may_have_expired(self.began, at);
                if self.is_calm(at) && !expired_unused {
                    self.wrong(&[at], &format!("failed ({reason}) without a fault to explain it"))?;
                }
            }
            Step::Began { .. } | Step::Over => {}
        }
        Ok(())
    }

    fn answered(&mut self, at: Position, number: u64, outcome: PublishOutcome) -> Result<(), Witness> {
        if outcome != PublishOutcome::Confirmed && self.is_calm(at) {
            return self.wrong(&[at], &format!("did not accept message {number}, without a fault to explain it"));
        }
        if outcome != PublishOutcome::Nacked && self.state.under_way.contains(&number) {
            self.state.owed.insert(number, at);
        }
        self.without_gap()
    }

    fn received(&mut self, at: Position, number: u64, redelivered: bool) -> Result<(), Witness> {
        // After a fault, a message sent to an earlier queue with the same name may arrive late.
        if self.kind == Kind::Exclusive && self.state.sent_first.is_none_or(|first| number < first) && !self.is_calm(at)
        {
            return Ok(());
        }
        let is_new = self.state.under_way.remove(&number);
        self.state.owed.remove(&number);
        self.state.waits_since = at;
        match self.state.received {
            _ if redelivered => {}
            _ if !is_new => {
                self.wrong(&[at], &format!("delivered message {number} again without the redelivered flag"))?
            }
            Some((last, before)) if last > number => {
                self.wrong(&[before, at], &format!("delivered message {number} after message {last}"))?
            }
            _ => self.state.received = Some((number, at)),
        }
        self.without_gap()
    }

    fn without_gap(&self) -> Result<(), Witness> {
        match (self.state.owed.first_key_value(), self.state.received) {
            (Some((&owed, &answered)), Some((last, received))) if owed < last => {
                let events = [answered.min(received), answered.max(received)];
                self.wrong(&events, &format!("delivered message {last} without message {owed}, which was not nacked"))
            }
            _ => Ok(()),
        }
    }

    fn probed(&self, at: Position, found: Found) -> Result<(), Witness> {
        match (found, self.state.leaving) {
            (Found::Open, _) if self.kind.is_exclusive() => self.wrong(&[at], "was open to another connection"),
            (Found::Locked, _) if !self.kind.is_exclusive() => self.wrong(&[at], "was locked, though not exclusive"),
            _ if !self.is_calm(at) => Ok(()),
            (Found::Missing, None) => self.wrong(&[at], "was reported missing while it had its consumer"),
            (Found::Missing, Some(left)) if self.kind.expires() && !self.may_have_expired(left, at) => {
                self.wrong(&[left, at], &format!("expired less than its {EXPIRES:?} after its consumer had left"))
            }
            (Found::Locked, Some(left)) if self.state.closed => {
                self.wrong(&[left, at], "was still there after its connection had been closed")
            }
            _ => Ok(()),
        }
    }

    /// Fails if the subscriber has waited for longer than `timeout` while no fault was active.
    fn in_time(&self, at: Position, patience: u64) -> Result<(), Witness> {
        let State { ready, leaving, blocked, waits_since, ref under_way, .. } = self.state;
        let (since, now) = (self.ledger.time(waits_since).0, self.ledger.time(at).0);
        let what = match (ready, leaving, under_way.last()) {
            _ if now <= self.ledger.calm().due(since, patience) => return Ok(()),
            (_, Some(_), _) if self.kind.expires() && self.ledger.history.skewed_clocks => return Ok(()),
            (_, Some(_), _) if self.kind == Kind::Transient => {
                "was to be deleted and still had its consumer".to_owned()
            }
            (_, Some(_), _) => "had lost its consumer and was not deleted".to_owned(),
            _ if blocked => return Ok(()),
            (true, None, Some(number)) => format!("had neither delivered message {number} nor cancelled its consumer"),
            _ => "had not answered".to_owned(),
        };
        self.wrong(&[waits_since, at], &format!("{what} after {}", seconds(now - since)))
    }

    fn may_have_expired(&self, used: Position, at: Position) -> bool {
        let unused = self.ledger.time(at).0 - self.ledger.time(used).0;
        self.kind.expires() && (self.ledger.history.skewed_clocks || unused >= nanos(EXPIRES))
    }

    /// Returns whether no fault can have affected the queue up to `at`.
    fn is_calm(&self, at: Position) -> bool {
        let from = self.ledger.time(self.began).0.saturating_sub(AFTERMATH);
        !self.state.revoked && !self.ledger.calm().disturbed(from, self.ledger.time(at).0)
    }

    /// Returns an error with a witness for `problem`. The last of `events` gives the time of the violation.
    fn wrong(&self, events: &[Position], what: &str) -> Result<(), Witness> {
        let Self { ledger, client, kind, node, began, .. } = *self;
        let (who, when) = (ledger.client_index(client.0), ledger.clock(events.last().copied().unwrap_or(began)));
        let sentence = format!("at {when}, the {} queue of {who} on {node} {what}", kind.name());
        Err(Witness { sentence, events: [&[began], events].concat() })
    }
}
