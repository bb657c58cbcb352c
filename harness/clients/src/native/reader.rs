//! Turns the frames that arrive on one channel into link events.

use std::{cell::Cell, collections::BTreeSet, mem, rc::Rc};

use amq_protocol::{
    frame::AMQPFrame,
    protocol::{AMQPClass, BasicProperties, basic, tx},
};
use ferret_events::{CloseReason, PublishOutcome};
use tokio::sync::mpsc;

use super::{Outgoing, channel_close::ChannelState, consumer_number, delivery_count};
use crate::{
    link::{Incoming, LinkEvent},
    link_error::LinkError,
};

/// The reader task's state for one channel.
pub(super) struct ChannelReader {
    pub(super) outgoing: Outgoing,
    pub(super) content: Option<PartialMessage>,
    /// The tag of the last publish.
    pub(super) tag_last: Rc<Cell<u64>>,
    pub(super) channel: ChannelState,
    /// The highest tag of a publish that any ack or nack covered.
    pub(super) tag_answered_max: u64,
    /// Tags up to `tag_answered_max` that have no outcome yet.
    pub(super) outstanding: BTreeSet<u64>,
    pub(super) reports_consume_ok: bool,
    sink: mpsc::UnboundedSender<LinkEvent>,
}

/// An incoming message whose method frame has arrived but whose content is incomplete.
pub(super) struct PartialMessage {
    method: basic::AMQPMethod,
    properties: BasicProperties,
    body: Vec<u8>,
    body_bytes: Option<u64>,
}

impl ChannelReader {
    pub(super) fn new(
        outgoing: Outgoing,
        tag_last: Rc<Cell<u64>>,
        channel: ChannelState,
        sink: mpsc::UnboundedSender<LinkEvent>,
    ) -> Self {
        Self {
            outgoing,
            content: None,
            tag_last,
            channel,
            tag_answered_max: 0,
            outstanding: BTreeSet::new(),
            reports_consume_ok: false,
            sink,
        }
    }

    /// Handles one frame for this channel. Returns `Err` with the reason if the connection must close.
    pub(super) fn handle(&mut self, frame: AMQPFrame) -> Result<(), LinkError> {
        match frame {
            AMQPFrame::Method(_, AMQPClass::Channel(method)) => self.handle_channel(method),
            AMQPFrame::Method(_, AMQPClass::Basic(method)) => self.handle_basic(method),
            AMQPFrame::Method(_, answer @ (AMQPClass::Queue(_) | AMQPClass::Exchange(_))) => {
                self.handle_reply(answer);
                Ok(())
            }
            // A client that settles in transactions never publishes, so this commit belongs to a settle.
            AMQPFrame::Method(_, AMQPClass::Tx(tx::AMQPMethod::CommitOk(_))) if self.tag_last.get() == 0 => {
                self.emit(LinkEvent::Committed);
                Ok(())
            }
            AMQPFrame::Method(_, AMQPClass::Tx(tx::AMQPMethod::CommitOk(_))) => {
                self.settle_publishes(self.tag_answered_max + 1, false, PublishOutcome::Confirmed);
                Ok(())
            }
            AMQPFrame::Header(_, header) => {
                if let Some(content) = &mut self.content {
                    content.body_bytes = Some(header.body_size);
                    content.properties = header.properties;
                }
                self.finish_content();
                Ok(())
            }
            AMQPFrame::Body(_, bytes) => {
                if let Some(content) = &mut self.content {
                    content.body.extend_from_slice(&bytes);
                }
                self.finish_content();
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn handle_basic(&mut self, method: basic::AMQPMethod) -> Result<(), LinkError> {
        match method {
            basic::AMQPMethod::Ack(ack) => {
                self.settle_publishes(ack.delivery_tag, ack.multiple, PublishOutcome::Confirmed);
            }
            basic::AMQPMethod::Nack(nack) => {
                self.settle_publishes(nack.delivery_tag, nack.multiple, PublishOutcome::Nacked);
            }
            basic::AMQPMethod::QosOk(_) => self.on_channel_ready(),
            basic::AMQPMethod::GetEmpty(_) => self.emit(LinkEvent::Got(None)),
            basic::AMQPMethod::ConsumeOk(ok) if self.reports_consume_ok => {
                self.emit(LinkEvent::Consuming(consumer_number(ok.consumer_tag.as_str())));
            }
            basic::AMQPMethod::CancelOk(ok) => {
                self.emit(LinkEvent::Cancelled(consumer_number(ok.consumer_tag.as_str())));
            }
            basic::AMQPMethod::Cancel(cancel) => {
                self.emit(LinkEvent::Cancelled(consumer_number(cancel.consumer_tag.as_str())));
                return Err(LinkError::Ended(CloseReason::ConsumerCancelled));
            }
            method @ (basic::AMQPMethod::Deliver(_) | basic::AMQPMethod::GetOk(_) | basic::AMQPMethod::Return(_)) => {
                self.content = Some(PartialMessage {
                    method,
                    properties: BasicProperties::default(),
                    body: Vec::new(),
                    body_bytes: None,
                });
            }
            _ => {}
        }
        Ok(())
    }

    /// Emits the outcomes for an ack or nack from the broker. `multiple` covers every outstanding publish up to `tag`,
    /// or all of them if `tag` is 0. An outcome for a duplicate or unknown tag is also emitted, so that the checkers
    /// can report it.
    fn settle_publishes(&mut self, tag: u64, multiple: bool, outcome: PublishOutcome) {
        let published = self.tag_last.get();
        let covered = if multiple && tag == 0 { published } else { tag.min(published) };
        self.outstanding.extend(self.tag_answered_max + 1..=covered);
        self.tag_answered_max = self.tag_answered_max.max(covered);
        // Tag 0 with `multiple` is valid only if at least one publish is outstanding.
        let is_outstanding = self.outstanding.contains(&tag) || (multiple && tag == 0 && !self.outstanding.is_empty());
        if multiple {
            let beyond = self.outstanding.split_off(&(covered + 1));
            for tag in mem::replace(&mut self.outstanding, beyond) {
                self.emit(LinkEvent::Outcome { tag, outcome });
            }
        } else if self.outstanding.remove(&tag) {
            self.emit(LinkEvent::Outcome { tag, outcome });
        }
        if !is_outstanding {
            self.emit(LinkEvent::Outcome { tag, outcome });
        }
    }

    fn finish_content(&mut self) {
        let complete =
            |content: &PartialMessage| content.body_bytes.is_some_and(|bytes| content.body.len() as u64 >= bytes);
        if !self.content.as_ref().is_some_and(complete) {
            return;
        }
        let Some(content) = self.content.take() else { return };
        let PartialMessage { method, properties, body, .. } = content;
        let delivery_count = properties.headers().as_ref().and_then(delivery_count);
        match method {
            basic::AMQPMethod::Deliver(deliver) => {
                self.emit(LinkEvent::Delivered(Incoming {
                    consumer: consumer_number(deliver.consumer_tag.as_str()),
                    tag: deliver.delivery_tag,
                    redelivered: deliver.redelivered,
                    delivery_count,
                    properties,
                    body,
                }));
            }
            basic::AMQPMethod::GetOk(got) => {
                let tag = got.delivery_tag;
                let redelivered = got.redelivered;
                let got = Incoming { consumer: 0, tag, redelivered, delivery_count, properties, body };
                self.emit(LinkEvent::Got(Some(got)));
            }
            basic::AMQPMethod::Return(_) => self.emit(LinkEvent::Returned(body)),
            _ => unreachable!("only deliver, get-ok and return carry content"),
        }
    }

    pub(super) fn emit(&self, event: LinkEvent) {
        let _ = self.sink.send(event);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::CHANNEL;

    const ACK: PublishOutcome = PublishOutcome::Confirmed;
    const NACK: PublishOutcome = PublishOutcome::Nacked;

    /// Returns the outcomes that a client with six publishes emits for these replies, given as (tag, `multiple`,
    /// outcome).
    fn outcomes_for(answers: &[(u64, bool, PublishOutcome)]) -> Vec<(u64, PublishOutcome)> {
        let (sink, mut events) = mpsc::unbounded_channel();
        let mut reader = ChannelReader::new(
            Outgoing { number: CHANNEL, wire: Rc::default() },
            Rc::new(Cell::new(6)),
            ChannelState::default(),
            sink,
        );
        for &(delivery_tag, multiple, outcome) in answers {
            let method = match outcome {
                PublishOutcome::Nacked => {
                    basic::AMQPMethod::Nack(basic::Nack { delivery_tag, multiple, requeue: false })
                }
                _ => basic::AMQPMethod::Ack(basic::Ack { delivery_tag, multiple }),
            };
            reader.handle_basic(method).expect("an ack or nack does not close the link");
        }
        let outcomes = std::iter::from_fn(|| events.try_recv().ok()).map(|event| match event {
            LinkEvent::Outcome { tag, outcome } => (tag, outcome),
            other => panic!("expected a publish outcome, got {other:?}"),
        });
        outcomes.collect()
    }

    #[test]
    fn multiple_covers_each_outstanding_publish_once() {
        assert_eq!(outcomes_for(&[(2, false, ACK), (4, true, ACK)]), [(2, ACK), (1, ACK), (3, ACK), (4, ACK)]);
        assert_eq!(outcomes_for(&[(2, true, ACK), (3, true, NACK)]), [(1, ACK), (2, ACK), (3, NACK)]);
    }

    #[test]
    fn tag_0_with_multiple_covers_all_publishes() {
        let all = |outcome| (3..=6).map(move |tag| (tag, outcome));
        let expected: Vec<_> = [(1, ACK), (2, ACK)].into_iter().chain(all(NACK)).collect();
        assert_eq!(outcomes_for(&[(2, true, ACK), (0, true, NACK)]), expected);
        // With no outstanding publish, tag 0 is reported as a stray outcome.
        assert_eq!(outcomes_for(&[(6, true, ACK), (0, true, ACK)]).last(), Some(&(0, ACK)));
    }

    #[test]
    fn a_duplicate_outcome_is_reported_even_with_multiple() {
        assert_eq!(outcomes_for(&[(3, false, ACK), (3, false, NACK)]), [(3, ACK), (3, NACK)]);
        assert_eq!(outcomes_for(&[(2, true, ACK), (2, true, NACK)]), [(1, ACK), (2, ACK), (2, NACK)]);
    }

    #[test]
    fn an_outcome_for_a_huge_unknown_tag_is_reported_cheaply() {
        assert_eq!(outcomes_for(&[(u64::MAX, false, ACK)]), [(u64::MAX, ACK)]);
        let expected: Vec<_> = (1..=6).map(|tag| (tag, ACK)).chain([(u64::MAX, ACK)]).collect();
        assert_eq!(outcomes_for(&[(u64::MAX, true, ACK)]), expected);
        assert_eq!(outcomes_for(&[(0, false, ACK)]), [(0, ACK)]);
    }
}
