//! Turns chosen works into the arrows of a sequence diagram.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::{Arrow, ArrowKind, FaultRecord};
use ferret_wire::{RequestKind, Word};

use super::Id;
use crate::{Call, Flow, Instant, Message, Origin, Outcome, Work};

const BROKER: &str = "broker";
const ARROWS_MAX: usize = 120;
/// Marks a write that failed or was rolled back.
pub(super) const NO_EFFECT: &str = "no effect";

/// Marks a write of other work, which came before the same write of the delayed work.
pub const OVERTAKES: &str = "other work, meanwhile";

pub(super) struct Diagram<'a> {
    pub flow: &'a Flow,
    pub ids: &'a [Id<'a>],
}

/// An arrow with its place in the run.
type Placed = (Instant, Arrow);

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
            if arrow.from == BROKER && groups.contains_key(&*arrow.to) {
                arrow.reply = format!("to {}", arrow.to);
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
            arrow.fault = call.fault.and_then(|number| faults.get(number as usize)).map(describe_hit);
            if call.is_write() && call.outcome == Outcome::Void {
                arrow.difference = Some(NO_EFFECT.to_owned());
            } else if call.request.kind == RequestKind::Accumulate && call.rows() != Some(0) && call.work.is_some() {
                let has_known_key = call.request.idempotency_key.is_some_and(|key| !keys.insert(key));
                let first = *writers.entry(flow.statement(call)).or_insert(call.transaction);
                let is_retry =
                    flow.calls[first].work != call.work || flow.calls[first].request.values == call.request.values;
                if first != call.transaction && is_retry {
                    let note = if has_known_key { "again, with the same key" } else { "takes effect again" };
                    arrow.difference = Some(note.to_owned());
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
            arrow.difference = Some(OVERTAKES.to_owned());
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
            let named = fault.description.split([' ', ',']).find(|word| processes.contains(word));
            let process = named.filter(|_| fault.nodes.is_empty()).unwrap_or(BROKER);
            let at = trigger.map_or(Instant::end_of(began_ns), |trigger| trigger.at);
            let (at, mut arrow) = new_arrow(at, [process, process], ArrowKind::Process, fault.effect.clone());
            arrow.fault = Some(fault.description.clone());
            events.push((at, arrow));
        }
        let is_shown = |process: &str, at_ns| !faults.is_empty() && processes.contains(process) && at_ns <= last_ns;
        for change in flow.changes.iter().filter(|change| is_shown(&change.process, change.at_ns)) {
            let label = change.end.clone().unwrap_or("starts again".to_owned());
            // The fault's own arrow says that.
            if !label.ends_with("by a fault") {
                let ends = [&*change.process; 2];
                events.push(new_arrow(Instant::end_of(change.at_ns), ends, ArrowKind::Process, label));
            }
        }
        events
    }

    fn call(&self, call: &Call) -> Placed {
        let request = &call.request;
        let is_major = call.is_write() || matches!(request.kind, RequestKind::Commit | RequestKind::Unknown);
        let kind = if is_major { ArrowKind::Write } else { ArrowKind::Minor };
        let ends = [&*call.client.process, &*call.server.process];
        let (at, mut arrow) = new_arrow(call.arrived.unwrap_or(call.sent), ends, kind, request.name.clone());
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
        self.message(message.published, [&message.publisher, BROKER], "publish", Some(message))
    }

    /// Returns the delivery and the ack of a work that handles a message.
    fn delivery(&self, work: &Work) -> Vec<Placed> {
        let Origin::Delivery { is_redelivery, is_acked, is_rejected, .. } = work.origin else { return Vec::new() };
        let process = &*work.peer.process;
        let message = self.flow.message_of(work);
        let verb = if is_redelivery { "redeliver" } else { "deliver" };
        let answer = if is_acked { "ack" } else { "reject" };
        let ack = work
            .ended
            .filter(|_| is_acked || is_rejected)
            .map(|at| self.message(at, [process, BROKER], answer, message));
        [self.message(work.began, [BROKER, process], verb, message)].into_iter().chain(ack).collect()
    }

    fn message(&self, at: Instant, ends: [&str; 2], verb: &str, message: Option<&Message>) -> Placed {
        let name = message.and_then(|message| message.name.as_deref());
        let label = name.map_or(verb.to_owned(), |name| format!("{verb} {name}"));
        let (at, mut arrow) = new_arrow(at, ends, ArrowKind::Message, label);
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
    let mut arrow = Arrow::default();
    arrow.at_ns = at.at_ns;
    arrow.from = from.to_owned();
    arrow.to = to.to_owned();
    arrow.kind = kind;
    arrow.label = label;
    (at, arrow)
}

/// Says what a fault did to the call that it hit.
fn describe_hit(fault: &FaultRecord) -> String {
    let lasted_ns = fault.ended_ns.zip(fault.began_ns).map_or(0, |(ended, began)| ended.saturating_sub(began));
    let seconds = lasted_ns as f64 / 1e9;
    match &*fault.kind {
        "lose-request" => "the request is lost".to_owned(),
        "lose-reply" => "the reply is lost".to_owned(),
        "delay-reply" => format!("the reply is delayed for {seconds:.1} s"),
        "hold" => format!("the request is held for {seconds:.1} s"),
        "fail-request" => "the server answers with an error".to_owned(),
        _ => fault.description.clone(),
    }
}
