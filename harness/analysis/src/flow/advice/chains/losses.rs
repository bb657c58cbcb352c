//! Finds the message whose work was left out.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::successors,
};

use ferret_record::{Fact, Facts};

use super::{Chain, Tracer, has_sent_ack, message, site_of};
use crate::flow::{
    Flow, Message, Origin, ProcessChange,
    advice::is_acked,
    jobs::{Job, JobClass, JobKey},
};

impl<'a> Tracer<'a> {
    /// The writer never received a message that it gets without faults. The earliest such message is the cause.
    pub(super) fn missing_message(&self) -> Option<Chain> {
        let missing_jobs = self.missing_jobs();
        let mut related = self.related(self.usual, &self.usual_jobs);
        related.extend(self.usual_jobs.iter().filter(|job| self.follows_from_clue(job)));
        let mut job = related.into_iter().find(|job| missing_jobs.contains(&job.key))?;
        // An input always began earlier, so this ends.
        while let Some(input) = self.input_of(job).filter(|input| missing_jobs.contains(&input.key)) {
            job = input;
        }

        let lost = message(self.usual, job);
        let publisher = &lost.publisher;
        let receiver = job.key.class.group;
        let missing = format!("{receiver} missed a message. In the run without faults, it is {}", lost.description);
        let has_stored = !self.write_times(publisher).is_empty();
        let facts = Facts::from(Fact::OutputMissing).with(Fact::UnsyncedWritesLost, self.stores.has_lost_writes);

        let Some(input) = self.input_of(job) else {
            let request = lost.work.map(|work| self.usual.name_of(&self.usual.works[work]));
            // A publisher that has sent nothing since a lost connection may only have to reconnect.
            let facts = facts.with(Fact::StoredBeforePublish, has_stored && self.has_gone_on(lost));
            let has_failed = self.flow.messages.iter().any(|it| it.body_hash == lost.body_hash && !it.is_enqueued);
            let what = if has_failed { "published it, and it reached no queue" } else { "did not publish it" };
            let summary = format!("{missing}. {publisher} {what}");
            return Some(self.finish(&[], summary, facts, (publisher, request.unwrap_or(job.key.class.name))));
        };

        let Some(own) = self.jobs.iter().find(|own| own.key == input.key) else {
            return Some(self.finish(&[], missing, Facts::NONE, site_of(input)));
        };
        if self.has_further_delivery(own) {
            let summary = format!("{missing}. {publisher} received its input again, and did not publish it then");
            return Some(self.finish(
                &own.works,
                summary,
                facts.with(Fact::StoredBeforePublish, has_stored),
                site_of(own),
            ));
        }
        if self.has_replied(own) {
            let summary = format!("{missing}. {publisher} sent that reply, and {receiver} did not ask again");
            return Some(self.finish(&own.works, summary, Fact::ReplyMissed.into(), site_of(job)));
        }

        let is_input_acked = is_acked(&self.flow.works[own.works[0]]);
        let summary = if is_input_acked { format!("{missing}. {publisher} acked its input") } else { missing };
        Some(self.finish(&own.works, summary, facts.with(Fact::InputAcked, is_input_acked), site_of(own)))
    }

    /// A message such as a reply can lack the words of the row. One of the messages that lead to it has them.
    fn follows_from_clue(&self, usual: &Job<'a>) -> bool {
        let mut inputs = successors(self.input_of(usual), |job| self.input_of(job));
        self.damage.writers.contains(usual.key.class.group) && inputs.any(|job| self.likeness(self.usual, job) > 0)
    }

    /// Returns whether the job is that of a request, and its reply has reached the broker.
    fn has_replied(&self, job: &Job<'_>) -> bool {
        let is_reply = |it: &Message| it.work.is_some_and(|work| job.works.contains(&work)) && !it.transit.is_lost;
        message(self.flow, job).has_reply_address && self.flow.messages.iter().any(is_reply)
    }

    /// A body can have a time, so a job is missing only if its handler has fewer jobs than without faults.
    fn missing_jobs(&self) -> BTreeSet<JobKey<'a>> {
        let mut shortfalls: BTreeMap<JobClass<'a>, isize> = BTreeMap::new();
        let mut missing = self.usual_indices.keys().copied().collect::<BTreeSet<_>>();
        for job in &self.usual_jobs {
            *shortfalls.entry(job.key.class).or_default() += 1;
        }
        for job in &self.jobs {
            *shortfalls.entry(job.key.class).or_default() -= 1;
            missing.remove(&job.key);
        }

        missing.retain(|key| shortfalls[&key.class] > 0);
        missing
    }

    /// Returns the job whose handler publishes the message of `usual`, in the run without faults.
    fn input_of(&self, usual: &Job<'_>) -> Option<&Job<'a>> {
        let work = message(self.usual, usual).work.filter(|work| *work < usual.works[0])?;
        self.usual_jobs.iter().find(|job| job.works.contains(&work))
    }

    /// Returns whether the publisher has restarted, or has published after the usual time of the message.
    fn has_gone_on(&self, lost: &Message) -> bool {
        let has_restarted =
            self.flow.changes.iter().any(|change| change.process == lost.publisher && change.end.is_none());
        let mut own = self.flow.messages.iter().filter(|message| message.publisher == lost.publisher);
        has_restarted || own.any(|message| message.is_enqueued && message.published.at_ns > lost.published.at_ns)
    }

    /// The first attempt was interrupted, and the consumer acked the next one without the work.
    pub(super) fn skipped_redelivery(&self) -> Option<Chain> {
        let works = &self.flow.works;
        let is_skipped = |job: &&Job<'a>| {
            let Some(last) = job.works.last().map(|last| &works[*last]).filter(|last| is_acked(last)) else {
                return false;
            };

            // A connection can break before the first delivery has reached the process.
            if job.works.len() == 1 {
                return matches!(last.origin, Origin::Delivery { is_redelivery: true, .. })
                    && self.end_after(last).is_none();
            }
            self.has_further_delivery(job) && !has_sent_ack(&works[job.works[0]])
        };

        // Without clues, the redelivery may be that of a prefetched message, and the acked one before it is missing.
        let related = self.related(self.flow, &self.jobs);
        let best = self.likeness(self.flow, related.first()?);
        let job = related.into_iter().filter(|job| self.likeness(self.flow, job) == best).find(is_skipped)?;
        if self.clues.is_empty() && self.early_ack().is_some_and(|chain| chain.advice.is_some()) {
            return None;
        }

        let stores_id = self.stores_id(job);
        let mut summary = format!(
            "{} received {} again, and acked it without the work",
            job.key.class.group,
            message(self.flow, job).description
        );
        if stores_id {
            summary += ". Another of its tables has the id of that message";
        }
        let facts = Facts::from(Fact::SkippedRedelivery)
            .with(Fact::StoresMessageId, stores_id)
            .with(Fact::UnsyncedWritesLost, self.stores.has_lost_writes);
        Some(self.finish(&job.works, summary, facts, site_of(job)))
    }

    /// The consumer acked the message, and its process ended without the work.
    pub(super) fn early_ack(&self) -> Option<Chain> {
        let ends = self.flow.changes.iter().filter(|change| change.end.is_some());
        let last_acks: BTreeSet<usize> = ends.filter_map(|end| self.last_ack_before(end)).collect();
        let acked_before_end = |job: &&Job<'_>| {
            let last = *job.works.last()?;
            let work = &self.flow.works[last];
            let end = self.end_after(work).filter(|end| work.ended.is_some_and(|acked| acked.at_ns <= end.at_ns))?;
            let is_named = !self.clues.is_empty() || last_acks.contains(&last);
            (is_acked(work) && is_named).then_some((last, end))
        };
        let related = self.related(self.flow, &self.jobs);
        let best = self.likeness(self.flow, related.first()?);
        let mut likeliest = related.iter().rev().filter(|job| self.likeness(self.flow, job) == best);
        let (job, (last, end)) = likeliest.find_map(|job| Some((*job, acked_before_end(job)?)))?;

        // A handler that has swallowed an error would lose the work without the end of its process too.
        let has_failed_call =
            self.flow.calls.iter().any(|it| it.work == Some(last) && it.has_failed() && it.sent.at_ns < end.at_ns);
        let usual_outputs: usize = self.usual_works(job).iter().map(|work| outputs(self.usual, *work)).sum();
        let lacks_output = job.works.iter().map(|work| outputs(self.flow, *work)).sum::<usize>() < usual_outputs;

        // Without clues, a write after the ack can be that of the next message, which the crash has interrupted.
        let work = &self.flow.works[last];
        let acked_ns = work.ended.map_or(0, |acked| acked.at_ns);
        let has_written = self.write_times(&end.process).iter().any(|at| (acked_ns + 1..=end.at_ns).contains(at));
        let is_proven = !has_failed_call && (!self.clues.is_empty() || !has_written);

        let is_automatic = matches!(work.origin, Origin::Delivery { answer: Some(answer), .. } if answer.is_automatic);
        let facts = Facts::NONE
            .with(Fact::AutomaticAck, is_automatic)
            .with(Fact::AckedBeforeWrite, is_proven)
            .with(Fact::InputAcked, is_proven)
            .with(Fact::OutputMissing, lacks_output)
            .with(Fact::UnsyncedWritesLost, self.stores.has_lost_writes);
        let description = &message(self.flow, job).description;
        let summary = if is_automatic {
            format!("{} received {description} with an automatic ack before it ended", end.process)
        } else {
            format!("{} acked {description} before it ended", end.process)
        };
        Some(self.finish(&job.works, summary, facts, site_of(job)))
    }

    /// Returns the delivery that a process acked last before it ended.
    pub(super) fn last_ack_before(&self, end: &ProcessChange) -> Option<usize> {
        let works = &self.flow.works;
        let is_earlier_ack = |index: &usize| {
            let work = &works[*index];
            let is_own = work.peer.process == end.process && matches!(work.origin, Origin::Delivery { .. });
            is_own && is_acked(work) && !work.is_control() && work.ended.is_some_and(|at| at.at_ns <= end.at_ns)
        };
        (0..works.len()).filter(is_earlier_ack).max_by_key(|index| works[*index].ended)
    }
}

/// Counts the messages of a handler that have reached a queue.
fn outputs(flow: &Flow, work: usize) -> usize {
    flow.messages.iter().filter(|message| message.work == Some(work) && message.is_enqueued).count()
}
