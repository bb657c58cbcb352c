//! Describes the HTTP writes of a load in a run with faults, so that a run without faults can have the same ones.
//!
//! A test suite stops a test at its first error, and continues with the next. Its later requests contain logins and ids
//! from earlier answers, so they cannot be recorded and sent again. Instead, the suite itself runs again. The proxy
//! breaks each write that had failed, and each one that the suite had not reached. That ends the same tests.

use std::collections::{BTreeSet, VecDeque};

use crate::flow::{Call, Flow, Origin, Protocol, Request, Word};

/// Matching the writes of two runs takes quadratic time.
const WRITES_MAX: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Script {
    pub load: String,
    writes: VecDeque<Write>,
    /// The number of the load's own messages that were enqueued.
    messages: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Write {
    name: String,
    /// Its values in the usual run without faults.
    values: BTreeSet<Word>,
    /// The values of the writes with that name which the load has skipped just before it.
    skipped: Vec<BTreeSet<Word>>,
    treatment: Treatment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Treatment {
    Forward,
    /// The write takes effect, and the load sees it fail.
    LoseReply,
    LoseRequest,
}

impl Script {
    /// Returns `None` if the load has no HTTP writes, or too many.
    pub fn of(load: &str, flow: &Flow, usual: &Flow) -> Option<Self> {
        let usual: Vec<&Call> = writes(load, usual).collect();
        if usual.is_empty() || usual.len().max(writes(load, flow).count()) > WRITES_MAX {
            return None;
        }

        let mut script = Self { load: load.to_owned(), writes: VecDeque::new(), messages: messages(load, flow) };
        let mut remaining = &usual[..];
        for call in writes(load, flow) {
            let name = &call.request.name;
            let own = values(call);
            let similar = remaining.iter().enumerate().filter(|(_, other)| other.request.name == *name);
            let position = similar.rev().max_by_key(|(_, other)| shared(&own, &other.request)).map(|(index, _)| index);

            let counterpart = position.map(|position| remaining[position]);
            let treatment = treatment(call, counterpart);
            let skipped = remaining[..position.unwrap_or(0)].iter().filter(|other| other.request.name == *name);
            script.writes.push_back(Write {
                name: name.clone(),
                values: counterpart.map_or(own, values),
                skipped: skipped.copied().map(values).collect(),
                treatment,
            });

            // The load may repeat a write that has failed.
            if let Some(position) = position {
                remaining = &remaining[position + usize::from(treatment == Treatment::Forward)..];
            }
        }
        Some(script)
    }

    /// Returns whether a write has failed after it had reached its server. Such a write may count or not.
    pub fn has_uncertain_write(&self) -> bool {
        self.writes.iter().any(|write| write.treatment == Treatment::LoseReply)
    }

    /// Makes each failed write have no effect.
    pub fn drop_uncertain_writes(&mut self) {
        for write in self.writes.iter_mut().filter(|write| write.treatment == Treatment::LoseReply) {
            write.treatment = Treatment::LoseRequest;
        }
    }

    pub fn applies_to(&self, call: &Call) -> bool {
        is_write_of(&self.load, call)
    }

    /// Decides about the load's next write, and advances if that is the expected one.
    pub fn follow(&mut self, request: &Request) -> Treatment {
        let expected = self.writes.pop_front_if(|next| {
            let similarity = shared(&next.values, request);
            next.name == request.name && next.skipped.iter().all(|other| shared(other, request) <= similarity)
        });
        expected.map_or(Treatment::LoseRequest, |write| write.treatment)
    }

    /// Returns whether the load has sent all inputs of the script in this run.
    pub fn is_followed_in(&self, flow: &Flow) -> bool {
        let expected = self.writes.iter().filter(|write| write.treatment != Treatment::LoseRequest);
        let arrived = writes(&self.load, flow).filter(|call| call.arrived.is_some());
        expected.count() == arrived.count() && messages(&self.load, flow) == self.messages
    }
}

/// Returns the messages that were published for a request of one of `loads`, if the load has seen that request fail.
/// A request that the load has repeated with success does not count, because its work must then be done.
pub fn messages_of_failed_requests(flow: &Flow, loads: &BTreeSet<&str>) -> BTreeSet<usize> {
    let mut succeeded = BTreeSet::new();
    let mut failed = BTreeSet::new();
    for (index, call) in flow.calls.iter().enumerate().rev().filter(|(_, it)| loads.contains(&*it.client.process)) {
        let identity = (&call.request.name, &call.request.values);
        if !call.has_failed() {
            succeeded.insert(identity);
        } else if !succeeded.contains(&identity) {
            failed.insert(index);
        }
    }

    let serves = |work: Option<usize>, requests: &BTreeSet<usize>| {
        work.is_some_and(|work| matches!(flow.works[work].origin, Origin::Request(call) if requests.contains(&call)))
    };
    // A gateway passes a request on, and its error back.
    for (index, call) in flow.calls.iter().enumerate() {
        if call.has_failed() && serves(call.work, &failed) {
            failed.insert(index);
        }
    }
    (0..flow.messages.len()).filter(|index| serves(flow.messages[*index].work, &failed)).collect::<BTreeSet<_>>()
}

/// A test may expect an error, and then gets the same one without faults.
fn treatment(call: &Call, usual: Option<&Call>) -> Treatment {
    let is_as_usual = call.answer().is_some() && call.answer() == usual.and_then(Call::answer);
    if !call.has_failed() || is_as_usual {
        Treatment::Forward
    } else if call.arrived.is_some() {
        Treatment::LoseReply
    } else {
        Treatment::LoseRequest
    }
}

fn writes<'a>(load: &str, flow: &'a Flow) -> impl Iterator<Item = &'a Call> {
    flow.calls.iter().filter(move |call| is_write_of(load, call))
}

fn is_write_of(load: &str, call: &Call) -> bool {
    call.client.process == load && call.protocol == Protocol::Http && call.may_write()
}

fn messages(load: &str, flow: &Flow) -> usize {
    flow.messages.iter().filter(|message| message.publisher == load && message.is_enqueued).count()
}

fn values(call: &Call) -> BTreeSet<Word> {
    call.request.values.iter().copied().collect::<BTreeSet<_>>()
}

fn shared(values: &BTreeSet<Word>, request: &Request) -> usize {
    request.values.iter().filter(|word| values.contains(word)).count()
}
