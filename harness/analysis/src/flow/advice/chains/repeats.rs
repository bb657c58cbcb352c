//! Finds the message whose work was done twice.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::{Fact, Facts};

use super::{Chain, Effect, Place, Tracer, has_sent_ack, message, site_of};
use crate::flow::{Flow, Message, Word, jobs::Job};

impl<'a> Tracer<'a> {
    pub(super) fn repeat(&self) -> Option<Chain> {
        let mut repeated = self.related(self.flow, &self.jobs);
        repeated.retain(|job| self.has_further_delivery(job));

        // A prefetched message that was requeued has not been handled.
        let finished = repeated.iter().find(|job| has_sent_ack(&self.flow.works[job.works[0]]));
        let Some(job) = finished.or_else(|| repeated.iter().find(|job| self.was_interrupted_after_write(job))) else {
            return self.copy_with_other_body().or_else(|| self.copy_of_common_body());
        };

        let has_new_id = ids(self.flow, &job.works) > ids(self.usual, self.usual_works(job)).max(1);
        let first = message(self.flow, job);
        let mut summary = format!("{} received {} {} times", job.key.class.group, first.description, job.works.len());
        if self.may_be_record_of_publisher(job) {
            return Some(self.finish(&job.works, summary, Facts::NONE, site_of(job)));
        }
        if has_new_id {
            summary += &format!(", because {} sent it again with another id", first.publisher);
            return Some(self.new_id(job, &job.works, summary));
        }

        let stores_id = self.stores_id(job);
        if stores_id {
            summary += ", and another of its tables has the id of that message";
        }
        let facts = Facts::NONE
            .with(Fact::RepeatedWrite, self.damage.place == Place::Store)
            .with(Fact::StoresMessageId, stores_id);
        Some(self.finish(&job.works, summary, facts, site_of(job)))
    }

    /// Returns whether the first attempt can have made the write.
    fn was_interrupted_after_write(&self, job: &Job<'_>) -> bool {
        if self.damage.effect == Effect::Surplus {
            return true;
        }

        // A changed total can also lack the work of the message that was acked just before.
        let first = &self.flow.works[job.works[0]];
        let Some(end) = self.end_after(first) else { return true };
        let last_ack = self.last_ack_before(end).and_then(|work| self.flow.works[work].ended);
        let since = last_ack.map_or(0, |at| at.at_ns + 1).max(first.began.at_ns);
        self.write_times(&first.peer.process).iter().any(|at| (since..=end.at_ns).contains(at))
    }

    /// A publisher that shares the store can count its own attempts in the row of the message, as in an outbox.
    fn may_be_record_of_publisher(&self, job: &Job<'_>) -> bool {
        let first = message(self.flow, job);
        let is_sent_again = messages(self.flow, &job.works).any(|other| !std::ptr::eq(other, first));
        let is_of_one_message = !self.clues.is_empty() && self.related(self.usual, &self.usual_jobs).len() == 1;
        self.damage.effect == Effect::Changed
            && is_sent_again
            && is_of_one_message
            && self.damage.writers.contains(&first.publisher)
    }

    /// A retry can have its new id in the body. Only the words of the row then show that two messages are one.
    fn copy_with_other_body(&self) -> Option<Chain> {
        if self.clues.is_empty() {
            return None;
        }

        let related = self.related(self.flow, &self.jobs);
        let first = *related.first()?;
        let is_alike = |flow: &Flow, job: &Job<'_>| {
            job.key.class == first.key.class && self.likeness(flow, job) == self.likeness(self.flow, first)
        };
        let copies: Vec<_> = related.iter().filter(|job| is_alike(self.flow, job)).collect();
        let usual = self.usual_jobs.iter().filter(|job| is_alike(self.usual, job)).count();
        if usual != 1 || copies.len() <= usual {
            return None;
        }

        let Message { publisher, description, .. } = message(self.flow, first);
        let summary =
            format!("{publisher} sent {description} again with another body, so the copy looks like new work");
        Some(self.new_id(first, &Vec::from_iter(copies.iter().map(|job| job.works[0])), summary))
    }

    /// If several messages have one body even without faults, only the number of their ids shows a retry.
    fn copy_of_common_body(&self) -> Option<Chain> {
        let with_id = |flow: &'a Flow, jobs: &[Job<'a>]| {
            let mut by_body: BTreeMap<_, Vec<usize>> = BTreeMap::new();
            for (index, job) in jobs.iter().enumerate() {
                let Message { body_hash, id, .. } = message(flow, job);
                if id.is_some() && self.damage.writers.contains(job.key.class.group) {
                    by_body.entry((job.key.class, *body_hash)).or_default().push(index);
                }
            }
            by_body
        };

        let usual = with_id(self.usual, &self.usual_jobs);
        let (copies, usual) = with_id(self.flow, &self.jobs).into_iter().find_map(|(body, copies)| {
            let usual = usual.get(&body)?.len();
            (copies.len() > usual).then_some((copies, usual))
        })?;

        let first = &self.jobs[copies[0]];
        let Message { publisher, description, .. } = message(self.flow, first);
        let summary = format!(
            "{publisher} sent the body of {description} with {} different ids; without faults, with {usual}",
            copies.len()
        );
        Some(self.new_id(first, &Vec::from_iter(copies.iter().map(|job| self.jobs[*job].works[0])), summary))
    }

    fn new_id(&self, job: &Job<'a>, works: &[usize], summary: String) -> Chain {
        let publisher = &message(self.flow, job).publisher;
        self.finish(works, summary, Fact::NewIdInRetry.into(), (publisher, job.key.class.name))
    }
}

fn messages<'a>(flow: &'a Flow, works: &'a [usize]) -> impl Iterator<Item = &'a Message> {
    works.iter().filter_map(|work| flow.message_of(&flow.works[*work]))
}

/// Counts the different ids. A request without a `message_id` has its `correlation_id`.
fn ids(flow: &Flow, works: &[usize]) -> usize {
    let ids: BTreeSet<Word> = messages(flow, works).filter_map(|it| it.id.or(it.correlation_id)).collect();
    ids.len()
}
