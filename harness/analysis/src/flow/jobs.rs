//! A *job* is all the work that one process group does for one message: its deliveries, its duplicates and its retries.
//! The same holds for an HTTP request that is repeated. A job has the same key in every run in which its body is equal.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    flow::{Flow, Origin, Work},
    wire::Word,
};

/// A run waits 30 s for a publisher, so a timer with a shorter period fires twice even without faults.
const PERIOD_MIN_NS: u64 = 25_000_000_000;

pub(crate) struct Job<'a> {
    pub key: JobKey<'a>,
    /// Indices into [`Flow::works`].
    pub works: Vec<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct JobKey<'a> {
    pub class: JobClass<'a>,
    identity: Identity<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct JobClass<'a> {
    pub group: &'a str,
    pub name: &'a str,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Identity<'a> {
    Body(u64),
    Id(Word),
    Values(&'a [Word]),
    /// A message that only its position distinguishes, by its index.
    Position(usize),
    /// A message of another producer, by the index of its work.
    Unknown(usize),
}

/// Returns the jobs of `flow` in the order of their first work.
///
/// Equal bodies mark duplicates, unless the application sends that body several times even `without_faults`.
pub(crate) fn jobs<'a>(flow: &'a Flow, without_faults: &Flow) -> Vec<Job<'a>> {
    let mut seen = BTreeSet::new();
    let bodies = without_faults.messages.iter().map(|message| (&message.name, message.body_hash));
    let common_bodies: BTreeSet<u64> = bodies.filter(|body| !seen.insert(*body)).map(|(_, hash)| hash).collect();
    let mut jobs: Vec<Job<'_>> = Vec::new();
    let mut known: BTreeMap<JobKey<'_>, usize> = BTreeMap::new();
    let mut job_of_work: Vec<usize> = Vec::new();
    for (index, work) in flow.works.iter().enumerate() {
        let class = class_of(flow, work);
        let message = flow.message_of(work);
        let identity = match work.origin {
            Origin::Delivery { message: None, .. } => Identity::Unknown(index),
            Origin::Delivery { message: Some(position), .. } => match &flow.messages[position] {
                message if common_bodies.contains(&message.body_hash) => {
                    message.id.map_or(Identity::Position(position), Identity::Id)
                }
                message => Identity::Body(message.body_hash),
            },
            Origin::Request(_) => Identity::Values(flow.words_of(work)),
        };
        let identities = [Some(identity), message.and_then(|it| it.id).map(Identity::Id)];
        let keys = identities.into_iter().flatten().map(|identity| JobKey { class, identity });
        // A retry may have a new body and a new id, but the handler of the same class publishes it.
        let publisher = message.and_then(|it| it.work).filter(|it| class_of(flow, &flow.works[*it]) == class);
        let retried = publisher.and_then(|publisher| job_of_work.get(publisher).copied());
        let job = keys.clone().find_map(|key| known.get(&key).copied()).or(retried).unwrap_or_else(|| {
            jobs.push(Job { key: JobKey { class, identity }, works: Vec::new() });
            jobs.len() - 1
        });
        keys.for_each(|key| _ = known.entry(key).or_insert(job));
        jobs[job].works.push(index);
        job_of_work.push(job);
    }
    jobs
}

impl JobKey<'_> {
    /// Returns whether an equal key in another run stands for the same message.
    pub fn has_body_or_id(self) -> bool {
        matches!(self.identity, Identity::Body(_) | Identity::Id(_))
    }
}

impl Job<'_> {
    /// Returns whether a later message may be a timer's next one, which a shorter run without faults did not reach.
    pub fn may_be_periodic(&self, flow: &Flow) -> bool {
        let mut messages = self.works.iter().filter_map(|work| flow.message_of(&flow.works[*work]));
        let Some(first) = messages.next() else { return false };
        messages.any(|later| {
            let is_new = later.work.is_none() && (later.id.is_none() || later.id != first.id);
            is_new && later.published.at_ns >= first.published.at_ns + PERIOD_MIN_NS
        })
    }
}

fn class_of<'a>(flow: &'a Flow, work: &'a Work) -> JobClass<'a> {
    JobClass { group: &work.peer.group, name: flow.name_of(work) }
}
