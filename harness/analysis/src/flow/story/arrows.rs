//! Turns chosen works into the arrows of a sequence diagram.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::{Arrow, ArrowKind, ArrowOperation, DifferenceKind, FaultRecord};
use ferret_scenario::application::{LinkFault, ProcessFault};

use super::Id;
use crate::{
    flow::{Answer, Call, Flow, Instant, Message, Origin, Outcome, Transit, Work},
    wire::{RequestKind, Word},
};

const BROKER: &str = "broker";
const ARROWS_MAX: usize = 120;
/// Reports omit a shorter hold. Every trigger holds its process for a few ticks.
pub const HELD_NS_MIN: u64 = 100_000_000;

pub(super) struct Diagram<'a> {
    pub flow: &'a Flow,
    pub ids: &'a [Id<'a>],
}

/// An arrow with its place in the run.
type Placed = (Instant, Arrow);

/// An AMQP method that concerns one message.
#[derive(Clone, Copy)]
struct Frame {
    operation: ArrowOperation,
    verb: &'static str,
    sent: Instant,
    transit: Transit,
}

impl Diagram<'_> {
    pub fn with_faults(&self, works: &BTreeSet<usize>, faults: &[FaultRecord]) -> Vec<Arrow> {
        let flow = self.flow;
        let is_chosen = |work: Option<usize>| work.is_some_and(|work| works.contains(&work));
        let mut calls = BTreeSet::from_iter((0..flow.calls.len()).filter(|call| is_chosen(flow.calls[*call].work)));
        let mut messages =
            BTreeSet::from_iter((0..flow.messages.len()).filter(|it| is_chosen(flow.messages[*it].work)));
        let mut placed = Vec::new();
        for work in works.iter().map(|work| &flow.works[*work]) {
            match work.origin {
                Origin::Delivery { message, .. } => messages.extend(message),
                Origin::Request(call) => _ = calls.insert(call),
            }
            placed.extend(self.delivery(work));
        }
        placed.extend(messages.into_iter().map(|message| self.publish(&flow.messages[message])));
        placed.extend(self.calls(&calls, faults));
        placed.extend(self.overtaking_writes(&calls));
        let marked = BTreeSet::from_iter(calls.iter().filter_map(|call| flow.calls[*call].fault));
        let events = self.process_events(&placed, faults, &marked);
        placed.extend(events);
        placed.sort_by_key(|(at, _)| *at);
        let mut arrows: Vec<Arrow> = placed.into_iter().map(|(_, arrow)| arrow).collect();
        let mut excess = arrows.len().saturating_sub(ARROWS_MAX);
        arrows.retain(|arrow| {
            let is_dropped = excess > 0 && arrow.kind == ArrowKind::Minor && arrow.fault.is_none();
            excess -= usize::from(is_dropped);
            !is_dropped
        });
        arrows.truncate(ARROWS_MAX);
        self.merge_groups(&mut arrows);
        arrows
    }

    /// Gives all processes of a group one lane, so that a redelivery to another of them lines up with the first.
    fn merge_groups(&self, arrows: &mut [Arrow]) {
        let flow = self.flow;
        let peers =
            flow.calls.iter().flat_map(|call| [&call.client, &call.server]).chain(flow.works.iter().map(|it| &it.peer));
        let groups: BTreeMap<&str, &String> =
            peers.filter(|it| it.process != it.group).map(|it| (&*it.process, &it.group)).collect();
        for arrow in arrows {
            let is_delivery = matches!(arrow.operation, Some(ArrowOperation::Deliver | ArrowOperation::Redeliver));
            if is_delivery && groups.contains_key(&*arrow.to) {
                arrow.reply = format!("to {}{}", arrow.to, if arrow.is_lost { ", lost" } else { "" });
            }
            for end in [&mut arrow.from, &mut arrow.to] {
                if let Some(group) = groups.get(&**end) {
                    end.clone_from(group);
                }
            }
        }
    }

    /// Returns the first calls and publishes of the run that have `word`, with the deliveries of those messages.
    pub fn occurrences(&self, word: Word, limit: usize) -> Vec<Arrow> {
        let flow = self.flow;
        let calls = flow.calls.iter().filter(|call| call.request.values.contains(&word)).take(limit);
        let messages = flow.messages.iter().filter(|message| message.words.contains(&word)).take(limit);
        let works = flow.works.iter().filter(|work| flow.words_of(work).contains(&word)).take(limit);
        let mut placed: Vec<_> = calls.map(|call| self.call(call)).collect();
        placed.extend(messages.map(|message| self.publish(message)).chain(works.flat_map(|work| self.delivery(work))));
        placed.sort_by_key(|(at, _)| *at);
        placed.into_iter().map(|(_, arrow)| arrow).take(limit).collect()
    }

    fn calls(&self, calls: &BTreeSet<usize>, faults: &[FaultRecord]) -> Vec<Placed> {
        let flow = self.flow;
        // The first work that made each accumulating write, and the idempotency keys so far.
        let mut writers = BTreeMap::new();
        let mut keys = BTreeSet::new();
        let draw = |call: &Call| {
            let (at, mut arrow) = self.call(call);
            arrow.fault = call.fault.and_then(|number| {
                Some(describe_hit(faults.get(number as usize)?, flow.process_faults.get(&number)?.kind))
            });

            if call.is_write() && call.outcome == Outcome::Void {
                arrow.set_difference(Some(DifferenceKind::NoEffect));
            } else if call.request.kind == RequestKind::Accumulate && call.rows() != Some(0) && call.work.is_some() {
                let has_known_key = call.request.idempotency_key.is_some_and(|key| !keys.insert(key));
                let first = *writers.entry(flow.statement(call)).or_insert(call.transaction);
                let is_retry =
                    flow.calls[first].work != call.work || flow.calls[first].request.values == call.request.values;
                if first != call.transaction && is_retry {
                    let kind = if has_known_key { DifferenceKind::RepeatedWithKey } else { DifferenceKind::Repeated };
                    arrow.set_difference(Some(kind));
                }
            }
            (at, arrow)
        };
        calls.iter().map(|call| &flow.calls[*call]).map(draw).collect()
    }

    /// Returns the writes that other work commits while a fault delays one of `calls`, if that work later assigns
    /// the same record.
    fn overtaking_writes(&self, calls: &BTreeSet<usize>) -> Vec<Placed> {
        let flow = self.flow;
        let own = || calls.iter().map(|call| &flow.calls[*call]);
        let Some(hit) = own().find(|call| call.fault.is_some() && call.is_reply_delivered) else { return Vec::new() };
        let later_writes: Vec<&Call> = own()
            .filter(|it| it.request.kind == RequestKind::Write && it.work == hit.work && it.sent >= hit.sent)
            .collect();
        let overtakes = |(index, call): &(usize, &Call)| {
            let is_before = |late: &&Call| {
                let shares_value = late.request.values.iter().any(|word| call.request.values.contains(word));
                late.request.shape == call.request.shape
                    && shares_value
                    && late.arrived.is_some_and(|at| call.sent < at)
            };
            let is_other = !calls.contains(index) && call.outcome == Outcome::Committed && call.sent > hit.sent;
            is_other && later_writes.iter().any(is_before)
        };
        let draw = |(_, call)| {
            let (at, mut arrow) = self.call(call);
            arrow.set_difference(Some(DifferenceKind::Overtakes));
            (at, arrow)
        };
        flow.calls.iter().enumerate().filter(overtakes).take(4).map(draw).collect()
    }

    /// Returns the faults that no call shows, and the exits and restarts of the diagram's processes.
    fn process_events(&self, placed: &[Placed], faults: &[FaultRecord], marked: &BTreeSet<u32>) -> Vec<Placed> {
        let flow = self.flow;
        let processes = BTreeSet::from_iter(placed.iter().flat_map(|(_, arrow)| [&*arrow.from, &*arrow.to]));
        let last_ns = placed.iter().map(|(at, _)| at.at_ns).max().unwrap_or(0);
        let mut events = Vec::new();
        for (number, fault) in (0..).zip(faults).filter(|(number, fault)| fault.bit && !marked.contains(number)) {
            let Some(began_ns) = fault.began_ns else { continue };
            let trigger = flow.triggered.iter().find(|trigger| trigger.fault == number);

            // Of several targets, the process that triggered the fault comes first.
            let targets = flow.process_faults.get(&number).map_or(&[][..], |fault| &fault.processes);
            let shown = targets.iter().map(String::as_str).filter(|target| processes.contains(target));
            let process = shown.min_by_key(|target| trigger.is_none_or(|it| it.process != *target)).unwrap_or(BROKER);

            let at = trigger.map_or(Instant::end_of(began_ns), |trigger| trigger.at);
            let (at, mut arrow) = new_arrow(at, [process, process], ArrowKind::Process, fault.effect.clone());
            arrow.operation = Some(ArrowOperation::Fault);
            arrow.fault = Some(fault.description.clone());
            events.push((at, arrow));
        }

        let is_shown = |process: &str, at_ns| !faults.is_empty() && processes.contains(process) && at_ns <= last_ns;
        for change in flow.changes.iter().filter(|change| is_shown(&change.process, change.at_ns)) {
            // The fault's own arrow says that.
            if change.is_injected {
                continue;
            }

            let (operation, label) = match &change.end {
                Some(end) => (ArrowOperation::Exit, end.clone()),
                None => (ArrowOperation::Restart, "starts again".to_owned()),
            };
            let (at, mut arrow) =
                new_arrow(Instant::end_of(change.at_ns), [&*change.process; 2], ArrowKind::Process, label);
            arrow.operation = Some(operation);
            events.push((at, arrow));
        }
        events
    }

    fn call(&self, call: &Call) -> Placed {
        let request = &call.request;
        let is_major = call.is_write() || matches!(request.kind, RequestKind::Commit | RequestKind::Unknown);
        let kind = if is_major { ArrowKind::Write } else { ArrowKind::Minor };
        let ends = [&*call.client.process, &*call.server.process];
        let (at, mut arrow) = new_arrow(call.arrived.unwrap_or(call.sent), ends, kind, request.name.clone());
        arrow.operation = Some(ArrowOperation::Request);
        arrow.name.clone_from(&request.name);
        arrow.is_lost = call.arrived.is_none() && call.reply.is_none();
        arrow.detail.clone_from(&request.shape);
        arrow.reply = match &call.reply {
            Some((_, reply)) if call.is_reply_delivered => reply.status.clone(),
            Some((_, reply)) => format!("{}, not received", reply.status),
            None if call.arrived.is_some() => "no reply".to_owned(),
            None => "never arrives".to_owned(),
        };
        arrow.ids = self.ids_in(&request.values);
        (at, arrow)
    }

    fn publish(&self, message: &Message) -> Placed {
        let frame = Frame {
            operation: ArrowOperation::Publish,
            verb: "publish",
            sent: message.published,
            transit: message.transit,
        };
        self.message(frame, [&message.publisher, BROKER], Some(message))
    }

    /// Returns the delivery and the ack of a work that handles a message.
    fn delivery(&self, work: &Work) -> Vec<Placed> {
        let Origin::Delivery { is_redelivery, transit, answer, .. } = work.origin else { return Vec::new() };
        let process = &*work.peer.process;
        let message = self.flow.message_of(work);

        let (operation, verb) =
            if is_redelivery { (ArrowOperation::Redeliver, "redeliver") } else { (ArrowOperation::Deliver, "deliver") };
        let sent = Instant { at_ns: work.began.at_ns - transit.held_ns, ..work.began };
        let mut placed = vec![self.message(Frame { operation, verb, sent, transit }, [BROKER, process], message)];

        if let Some(Answer { sent, is_ack, transit, .. }) = answer {
            let (operation, verb) =
                if is_ack { (ArrowOperation::Ack, "ack") } else { (ArrowOperation::Reject, "reject") };
            placed.push(self.message(Frame { operation, verb, sent, transit }, [process, BROKER], message));
        }
        placed
    }

    fn message(&self, frame: Frame, ends: [&str; 2], message: Option<&Message>) -> Placed {
        let Frame { operation, verb, sent, transit } = frame;
        let name = message.and_then(|message| message.name.as_deref());
        let label = name.map_or(verb.to_owned(), |name| format!("{verb} {name}"));
        let (at, mut arrow) = new_arrow(sent, ends, ArrowKind::Message, label);
        arrow.operation = Some(operation);
        arrow.name = name.unwrap_or_default().to_owned();

        if transit.is_lost {
            arrow.is_lost = true;
            arrow.reply = "lost".to_owned();
        } else if transit.held_ns >= HELD_NS_MIN {
            arrow.arrived_ns = Some(sent.at_ns + transit.held_ns);
        }

        if let Some(message) = message {
            arrow.detail.clone_from(&message.description);
            arrow.ids = self.ids_in(&message.words);
        }
        (at, arrow)
    }

    fn ids_in(&self, words: &[Word]) -> Vec<String> {
        self.ids.iter().filter(|id| words.contains(&id.word)).map(|id| id.text.to_owned()).collect()
    }
}

fn new_arrow(at: Instant, [from, to]: [&str; 2], kind: ArrowKind, label: String) -> Placed {
    let arrow = Arrow { at_ns: at.at_ns, from: from.to_owned(), to: to.to_owned(), kind, label, ..Arrow::default() };
    (at, arrow)
}

/// Says what a fault did to the call that it hit.
fn describe_hit(fault: &FaultRecord, kind: ProcessFault) -> String {
    let lasted_ns = fault.ended_ns.zip(fault.began_ns).map_or(0, |(ended, began)| ended.saturating_sub(began));
    let seconds = lasted_ns as f64 / 1e9;

    let ProcessFault::Link(kind) = kind else { return fault.description.clone() };
    match kind {
        LinkFault::LoseRequest => "the request is lost".to_owned(),
        LinkFault::LoseReply => "the reply is lost".to_owned(),
        LinkFault::DelayReply => format!("the reply is delayed for {seconds:.1} s"),
        LinkFault::Hold => format!("the request is held for {seconds:.1} s"),
        LinkFault::FailRequest => "the server answers with an error".to_owned(),
        LinkFault::Partition | LinkFault::BlackHole | LinkFault::Reset | LinkFault::Latency | LinkFault::Loss => {
            fault.description.clone()
        }
    }
}
