//! The publishes of one channel: confirms, returns and transactions.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    rc::Rc,
};

use amq_protocol::protocol::{AMQPClass, basic, confirm, tx};
use ferret_analysis::ledger::recording::{Address, Answer, Body, EndCause, FLOW_MESSAGES_MAX, Publish, Seen};
use ferret_events::{Nanos, PublishOutcome};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Context, take_tags};

/// Reports show this much of a body.
const PREVIEW_BYTES: usize = 40;
/// Names and ids are looked for in this much of a body.
const HEAD_BYTES: usize = 1024;

#[derive(Default)]
pub struct Publishing {
    /// The tag of the last publish, in confirm mode.
    pub(super) last_tag: Option<u64>,
    pub(super) unconfirmed: BTreeMap<u64, usize>,
    /// The publishes of the open transaction, in transaction mode.
    transaction: Option<Vec<usize>>,
    pub(super) committing: VecDeque<Vec<usize>>,
    /// Consecutive publishes share their address.
    address: Option<Rc<Address>>,
    /// The `mandatory` flag of a publish whose content header has not arrived yet.
    begun: Option<bool>,
    /// The publish that body frames belong to.
    sending: Option<usize>,
    /// A buffered `basic.return` frame. The content header that follows identifies the publish, and so shows whether
    /// the application set `mandatory`.
    held_return: Option<Vec<u8>>,
    /// The current content from the broker is a return that only the proxy asked for.
    pub hides_content: bool,
}

impl Publishing {
    pub(super) fn begin(&mut self, cx: &Context<'_>, exchange: &str, key: &str, mandatory: bool) {
        if !self.address.as_ref().is_some_and(|last| &*last.exchange.name == exchange && last.key == key) {
            self.address = Some(Rc::new(Address { exchange: cx.name(exchange), key: key.to_owned() }));
        }
        self.begun = Some(mandatory);
    }

    /// Records the publish, and returns its index.
    pub(super) fn header(&mut self, cx: &mut Context<'_>, properties: &[u8]) -> Option<usize> {
        self.sending = None;
        let mandatory = self.begun.take()?;
        let address = self.address.clone()?;
        let index = cx.recording.publishes.len();
        if let Some(tag) = &mut self.last_tag {
            *tag += 1;
            self.unconfirmed.insert(*tag, index);
        } else if let Some(transaction) = &mut self.transaction {
            transaction.push(index);
        }
        let confirms = self.last_tag.is_some() || self.transaction.is_some();
        cx.recording.publishes.push(Publish {
            sent: cx.now,
            at: cx.now,
            channel: cx.channel,
            address,
            mandatory,
            confirms,
            awaited: self.last_tag.map(|_| cx.now),
            answer: None,
            returned: false,
            properties: properties.into(),
            body: Body::default(),
        });
        let client = cx.recording.channel(cx.channel).client;
        cx.recording.seen.push((Nanos(cx.now), Seen::Published { index, client, confirms }));
        self.sending = Some(index);
        self.sending
    }

    pub(super) fn body(&self, cx: &mut Context<'_>, part: &[u8]) {
        let Some(index) = self.sending else { return };
        let body = &mut cx.recording.publishes[index].body;
        if body.bytes == 0 {
            body.preview = part[..part.len().min(PREVIEW_BYTES)].to_vec();
            body.head = part[..part.len().min(if index < FLOW_MESSAGES_MAX { HEAD_BYTES } else { 0 })].to_vec();
        }
        body.bytes += part.len() as u64;
        body.hash = xxh3_64_with_seed(part, body.hash);
    }

    pub(super) fn confirm(&mut self, cx: &mut Context<'_>, tag: u64, multiple: bool, accepted: bool) {
        let covered = take_tags(&mut self.unconfirmed, tag, multiple).into_iter().map(|(_, index)| index);
        answer(cx, covered, if accepted { Answer::Confirmed } else { Answer::Nacked });
    }

    pub(super) fn hold_return(&mut self, frame: &[u8]) {
        self.held_return = Some(frame.to_vec());
    }

    /// Handles a content header from the broker. Writes the held return to `out` if the application expects it.
    pub(super) fn release_return(&mut self, cx: &mut Context<'_>, index: Option<usize>, out: &mut Vec<u8>) {
        self.hides_content = false;
        let Some(frame) = self.held_return.take() else { return };
        if let Some(index) = index {
            let publish = &mut cx.recording.publishes[index];
            publish.returned = true;
            self.hides_content = !publish.mandatory;
            if self.hides_content {
                return;
            }
            cx.recording.seen.push((Nanos(cx.now), Seen::Outcome { index, outcome: PublishOutcome::Returned }));
        }
        out.extend(frame);
    }

    pub(super) fn client_method(&mut self, cx: &mut Context<'_>, method: &AMQPClass) {
        match (method, &mut self.transaction) {
            (AMQPClass::Confirm(confirm::AMQPMethod::Select(_)), _) => _ = self.last_tag.get_or_insert(0),
            (AMQPClass::Tx(tx::AMQPMethod::Select(_)), None) => self.transaction = Some(Vec::new()),
            (AMQPClass::Tx(tx::AMQPMethod::Commit(_)), Some(open)) => {
                open.iter().for_each(|index| cx.recording.publishes[*index].awaited = Some(cx.now));
                self.committing.push_back(mem::take(open));
            }
            (AMQPClass::Tx(tx::AMQPMethod::Rollback(_)), Some(open)) => answer(cx, mem::take(open), Answer::RolledBack),
            _ => {}
        }
    }

    pub(super) fn broker_method(&mut self, cx: &mut Context<'_>, method: &AMQPClass) {
        match method {
            AMQPClass::Basic(basic::AMQPMethod::Nack(nack)) => {
                self.confirm(cx, nack.delivery_tag, nack.multiple, false)
            }
            AMQPClass::Tx(tx::AMQPMethod::CommitOk(_)) => {
                answer(cx, self.committing.pop_front().unwrap_or_default(), Answer::Confirmed);
            }
            _ => {}
        }
    }

    pub(super) fn finish(&mut self, cx: &mut Context<'_>, end: &EndCause) {
        let Self { unconfirmed, committing, transaction, .. } = mem::take(self);
        answer(cx, unconfirmed.into_values().chain(committing.into_iter().flatten()), Answer::Interrupted);
        let uncommitted = if *end == EndCause::ByClient { Answer::RolledBack } else { Answer::Interrupted };
        answer(cx, transaction.unwrap_or_default(), uncommitted);
    }
}

fn answer(cx: &mut Context<'_>, publishes: impl IntoIterator<Item = usize>, answer: Answer) {
    let outcome = match answer {
        Answer::Confirmed => PublishOutcome::Confirmed,
        Answer::Nacked => PublishOutcome::Nacked,
        Answer::RolledBack | Answer::Interrupted => PublishOutcome::Unknown,
    };
    for index in publishes {
        let publish = &mut cx.recording.publishes[index];
        publish.answer = Some((cx.now, answer));
        // A returned message is confirmed too, but the return is its outcome.
        if !publish.was_returned_to_publisher() {
            cx.recording.seen.push((Nanos(cx.now), Seen::Outcome { index, outcome }));
        }
    }
}
