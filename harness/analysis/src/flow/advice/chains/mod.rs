//! Follows a damaged row back to the deliveries of the process that writes it.
//!
//! Ferret does not see what a process writes to a file. It knows which processes write the file, and which messages
//! share a word such as `order-3` with the row. A fault changes the course of only a few of those messages.
//!
//! `repeats` finds a message that came twice, `losses` one whose work was left out, and `replies` a reply that was
//! taken for another.

mod losses;
mod repeats;
mod replies;

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::{Advice, Facts, WitnessEvent, WitnessKind};

use super::Runs;
use crate::flow::{
    Flow, Message, Origin, ProcessChange, Word, Work,
    jobs::{Job, JobKey, jobs},
};

/// A chain shows at most this many deliveries.
const DELIVERIES_SHOWN: usize = 4;

/// One difference between the data of a run and that of the run without faults.
pub struct Damage {
    pub effect: Effect,
    pub place: Place,
    /// The words of the row that are no numbers, without those of the changed values.
    pub words: BTreeSet<Word>,
    /// The words of the changed values, in the run and without faults.
    pub wrong_value: BTreeSet<Word>,
    pub usual_value: BTreeSet<Word>,
    /// The processes that can have written the row, by their own names and by those of their groups.
    pub writers: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Missing,
    /// The run has the row more often, or only the run has it.
    Surplus,
    Changed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// A database or a file.
    Store,
    /// The calls of a stub, or a queue without a consumer. No transaction of the writer includes those.
    Output,
    /// The answers to a load.
    Answer,
}

/// The data and the writes of the processes.
#[derive(Default)]
pub struct Stores {
    /// For each group, the words in the tables that only it writes. The damaged table is left out.
    pub own_words: BTreeMap<String, BTreeSet<Word>>,
    /// When each process has written to a server or a file, in order.
    pub write_times: BTreeMap<String, Vec<u64>>,
    /// Whether a power loss has undone writes.
    pub has_lost_writes: bool,
}

/// The recorded events that lead to a damage.
pub struct Chain {
    /// A clause that can follow "In this run,".
    pub summary: String,
    pub events: Vec<WitnessEvent>,
    pub advice: Option<Advice>,
}

impl Runs<'_> {
    /// Returns `None` if the faults have changed no message that the writers of the row receive.
    pub fn chain(&self, damage: &Damage, stores: &Stores) -> Option<Chain> {
        let tracer = Tracer::new(self.run.flow, self.reference.flow, damage, stores);
        if let Some(chain) = tracer.wrong_reply() {
            return Some(chain);
        }

        match damage.effect {
            _ if damage.place == Place::Answer => None,
            Effect::Missing => {
                tracer.missing_message().or_else(|| tracer.skipped_redelivery()).or_else(|| tracer.early_ack())
            }
            Effect::Surplus => tracer.repeat(),
            Effect::Changed => tracer.missing_message().or_else(|| tracer.repeat()).or_else(|| tracer.early_ack()),
        }
    }
}

struct Tracer<'a> {
    flow: &'a Flow,
    usual: &'a Flow,
    damage: &'a Damage,
    stores: &'a Stores,
    /// The jobs of deliveries, without control traffic.
    jobs: Vec<Job<'a>>,
    usual_jobs: Vec<Job<'a>>,
    /// The index of each key in `usual_jobs`.
    usual_indices: BTreeMap<JobKey<'a>, usize>,
    /// The words of the row that some messages have, and others do not.
    clues: BTreeSet<Word>,
}

impl<'a> Tracer<'a> {
    fn new(flow: &'a Flow, usual: &'a Flow, damage: &'a Damage, stores: &'a Stores) -> Self {
        let of_deliveries = |flow: &'a Flow| {
            let mut all = jobs(flow, usual);
            all.retain(|job| {
                let work = &flow.works[job.works[0]];
                flow.message_of(work).is_some() && !work.is_control()
            });
            all
        };
        let usual_jobs = of_deliveries(usual);
        let usual_indices =
            usual_jobs.iter().enumerate().map(|(index, job)| (job.key, index)).collect::<BTreeMap<_, _>>();

        let of_writers = usual_jobs.iter().filter(|job| damage.writers.contains(job.key.class.group));
        let inputs: Vec<&Message> = of_writers.map(|job| message(usual, job)).collect();
        let is_clue =
            |word: &Word| (1..inputs.len()).contains(&inputs.iter().filter(|it| it.words.contains(word)).count());
        let clues = damage.words.iter().copied().filter(is_clue).collect::<BTreeSet<_>>();
        Self { flow, usual, damage, stores, jobs: of_deliveries(flow), usual_jobs, usual_indices, clues }
    }

    /// Counts the clues that the first message of a job has.
    fn likeness(&self, flow: &Flow, job: &Job<'_>) -> usize {
        let words = &message(flow, job).words;
        self.clues.iter().filter(|clue| words.contains(clue)).count()
    }

    /// Returns the jobs of the writers that can concern the row. A row without clues, such as a total, can have any.
    fn related<'j>(&self, flow: &Flow, jobs: &'j [Job<'a>]) -> Vec<&'j Job<'a>> {
        let is_related = |job: &&Job<'_>| self.clues.is_empty() || self.likeness(flow, job) > 0;
        let of_writers = jobs.iter().filter(|job| self.damage.writers.contains(job.key.class.group));
        let mut related: Vec<_> = of_writers.filter(is_related).collect();
        related.sort_by_cached_key(|job| std::cmp::Reverse(self.likeness(flow, job)));
        related
    }

    /// Returns the deliveries that the same job has without faults. A retry loop has several.
    fn usual_works(&self, job: &Job<'a>) -> &[usize] {
        self.usual_indices.get(&job.key).map_or(&[], |index| &self.usual_jobs[*index].works)
    }

    fn has_further_delivery(&self, job: &Job<'a>) -> bool {
        job.works.len() > self.usual_works(job).len().max(1)
    }

    /// Returns whether the group's other data has a word that only the message of this job has, such as its id.
    fn stores_id(&self, job: &Job<'_>) -> bool {
        let Some(stored) = self.stores.own_words.get(job.key.class.group) else { return false };
        let others = self.jobs.iter().filter(|other| other.key.class == job.key.class && other.key != job.key);
        let common: BTreeSet<&Word> = others.flat_map(|other| &message(self.flow, other).words).collect();
        message(self.flow, job).words.iter().any(|word| stored.contains(word) && !common.contains(word))
    }

    /// Returns the first end of a work's process from the beginning of that work on.
    fn end_after(&self, work: &Work) -> Option<&'a ProcessChange> {
        let is_end = |it: &&ProcessChange| it.process == work.peer.process && it.end.is_some();
        self.flow.changes.iter().filter(is_end).find(|end| end.at_ns >= work.began.at_ns)
    }

    fn write_times(&self, process: &str) -> &[u64] {
        self.stores.write_times.get(process).map_or(&[], Vec::as_slice)
    }

    /// `site` is the group and the handler that the remedy is for.
    fn finish(&self, works: &[usize], summary: String, facts: Facts, site: (&str, &str)) -> Chain {
        let mut events = Vec::new();
        let mut add = |at_ns, who: &str, what| {
            events.push(WitnessEvent { at_ns, who: who.to_owned(), what, kind: WitnessKind::Client });
        };

        for work in works.iter().take(DELIVERIES_SHOWN).map(|work| &self.flow.works[*work]) {
            let process = &work.peer.process;
            let Some(message) = self.flow.message_of(work) else { continue };
            add(work.began.at_ns, process, format!("received {}", message.description));

            if let Origin::Delivery { answer: Some(answer), .. } = work.origin {
                let what = match (answer.is_ack, answer.transit.is_lost) {
                    _ if answer.is_automatic => "had it acked automatically",
                    (true, false) => "acked it",
                    (true, true) => "acked it, and the ack was lost",
                    (false, _) => "rejected it",
                };
                add(answer.sent.at_ns, process, what.to_owned());
            }
            if let Some(ProcessChange { at_ns, end: Some(end), .. }) = self.end_after(work) {
                add(*at_ns, process, end.clone());
            }
        }
        events.sort_by_key(|event| event.at_ns);
        events.dedup();

        let advice = facts.because(summary.clone()).map(|advice| advice.at(site.0, site.1));
        Chain { summary, events, advice }
    }
}

/// Returns the first message of a job that [`Tracer::new`] has kept.
fn message<'a>(flow: &'a Flow, job: &Job<'_>) -> &'a Message {
    flow.message_of(&flow.works[job.works[0]]).expect("the job is one of a known message")
}

fn site_of<'a>(job: &Job<'a>) -> (&'a str, &'a str) {
    (job.key.class.group, job.key.class.name)
}

/// Returns whether the consumer has sent an ack, even one that was lost. It has then finished the work.
fn has_sent_ack(work: &Work) -> bool {
    matches!(work.origin, Origin::Delivery { answer: Some(answer), .. } if answer.is_ack)
}
