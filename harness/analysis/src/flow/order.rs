//! Decides whether a run may have handled its messages in another order than the run without faults.

use std::collections::BTreeMap;

use crate::flow::{
    Flow, Instant, Origin,
    jobs::{Job, JobKey, jobs},
};

/// The time in which a group handled one message, from its first attempt to the end of its last one.
struct Handling<'a> {
    key: JobKey<'a>,
    /// `None` for a message of another producer.
    published: Option<Instant>,
    began: Instant,
    ended: Instant,
}

/// Returns true unless each consumer group certainly handled the distinct messages in the same order in both runs, one
/// after the other. A message that `run` never handled does not change the order. HTTP requests are not compared.
pub fn is_reordered(run: &Flow, without_faults: &Flow) -> bool {
    if run.is_truncated || without_faults.is_truncated {
        return true;
    }

    let reference = handlings_by_group(without_faults, without_faults);
    handlings_by_group(run, without_faults).iter().any(|(group, handlings)| {
        let Some(usual) = reference.get(group) else { return true };
        let has_usual_order = usual_positions(handlings, usual).is_some_and(|positions| positions.is_sorted());
        !has_usual_order || has_overlap(handlings) || has_overlap(usual)
    })
}

/// Returns each group's handlings in the order of their beginnings.
fn handlings_by_group<'a>(flow: &'a Flow, without_faults: &Flow) -> BTreeMap<&'a str, Vec<Handling<'a>>> {
    let calls_by_work = flow.calls_by_work();
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for job in jobs(flow, without_faults) {
        if matches!(flow.works[job.works[0]].origin, Origin::Delivery { .. }) {
            groups.entry(job.key.class.group).or_default().push(Handling::of(&job, flow, &calls_by_work));
        }
    }

    for handlings in groups.values_mut() {
        handlings.sort_by_key(|handling| handling.began);
    }
    groups
}

impl<'a> Handling<'a> {
    fn of(job: &Job<'a>, flow: &Flow, calls_by_work: &[Vec<usize>]) -> Self {
        let works = job.works.iter().map(|work| &flow.works[*work]);
        let calls = job.works.iter().flat_map(|work| &calls_by_work[*work]).map(|call| &flow.calls[*call]);
        let published = works.clone().filter_map(|work| flow.message_of(work)).map(|it| it.published).min();

        // A prefetched message waits in its consumer, so the first request marks the beginning better.
        let delivered = flow.works[job.works[0]].began;
        let began = calls.clone().map(|call| call.sent).min().unwrap_or(delivered);

        // A held request can take effect after the ack.
        let call_ends = calls.map(|call| call.reply.as_ref().map(|(at, _)| *at).or(call.arrived).unwrap_or(call.sent));
        let ended = works.filter_map(|work| work.ended).chain(call_ends).max().unwrap_or(Instant::NEVER);
        Self { key: job.key, published, began, ended }
    }
}

fn has_overlap(handlings: &[Handling<'_>]) -> bool {
    handlings.windows(2).any(|pair| pair[1].began < pair[0].ended)
}

/// Returns the position in `usual` of each handling's message, or `None` if the messages cannot be matched.
fn usual_positions(handlings: &[Handling<'_>], usual: &[Handling<'_>]) -> Option<Vec<usize>> {
    let mut unmatched = usual.iter().enumerate().map(|(position, it)| (it.key, position)).collect::<BTreeMap<_, _>>();
    let mut positions = vec![0; handlings.len()];
    let mut new = Vec::new();
    for (index, handling) in handlings.iter().enumerate() {
        if handling.key.has_body_or_id()
            && let Some(position) = unmatched.remove(&handling.key)
        {
            positions[index] = position;
        } else {
            new.push((handling.key.class, handling.published?, index));
        }
    }
    if new.is_empty() {
        return Some(positions);
    }

    // The other messages have a time or a random id in their bodies. They match in the order of their publishes.
    let mut old = Vec::new();
    for (key, position) in unmatched {
        old.push((key.class, usual[position].published?, position));
    }
    old.sort();
    new.sort();
    if !old.iter().map(|(class, ..)| class).eq(new.iter().map(|(class, ..)| class)) {
        return None;
    }

    for ((.., index), (.., position)) in new.into_iter().zip(old) {
        positions[index] = position;
    }
    Some(positions)
}
