//! Chooses one piece of work for a report, and follows it through the system, with and without the faults.
//!
//! The subject is the work that a failed check names, the work with a repeated or omitted write, or the work that a
//! fault hit. `arrows` turns it into a sequence diagram.

mod arrows;

use std::collections::BTreeSet;

use ferret_record::{ArrowKind, ArrowOperation, DifferenceKind, FaultRecord, LinkedId, WorkStory};

use self::arrows::Diagram;
pub use self::arrows::HELD_NS_MIN;
use crate::flow::{
    Flow, Instant, Origin,
    effects::Difference,
    jobs::{Job, jobs},
};
use crate::wire::{Word, words};

const IDS_MAX: usize = 20;
const OCCURRENCES_MAX: usize = 40;
/// A story follows at most this many works.
const WORKS_MAX: usize = 24;

pub struct Evidence<'a> {
    pub flow: &'a Flow,
    pub without_faults: Option<&'a Flow>,
    pub faults: &'a [FaultRecord],
    /// The output of the failed checks.
    pub check_lines: &'a [&'a str],
    pub differences: &'a [Difference],
}

/// A word of a check's output that occurs in the application's traffic.
struct Id<'a> {
    text: &'a str,
    word: Word,
}

/// The works of a run, and what connects them.
struct Graph<'a> {
    flow: &'a Flow,
    jobs: Vec<Job<'a>>,
    neighbours: Vec<Vec<usize>>,
}

impl Evidence<'_> {
    /// Returns `None` if nothing points at one piece of work.
    pub fn story(&self) -> Option<WorkStory> {
        let graph = Graph::of(self.flow, self.without_faults.unwrap_or(self.flow));
        let ids = self.ids();
        let works = self.choose(&graph, &ids);
        let diagram = Diagram { flow: self.flow, ids: &ids };
        let mut story = WorkStory { arrows: diagram.with_faults(&works, self.faults), ..WorkStory::default() };
        let first = &self.flow.works[*works.first()?];
        let has_id = |id: &&Id<'_>| works.iter().any(|work| graph.has_word(*work, id.word));
        let message_id =
            works.iter().find_map(|work| self.flow.message_of(&self.flow.works[*work])?.id_text.as_deref());
        story.subject =
            ids.iter().find(has_id).map(|id| id.text).or(message_id).unwrap_or(self.flow.name_of(first)).to_owned();
        let difference = self.differences.iter().find(|it| works.contains(&it.works[0]));
        story.summary = difference.map(|it| it.describe(self.flow)).unwrap_or_default();
        if let Some(flow) = self.without_faults {
            let same = Graph::of(flow, flow).counterpart(&graph, &works);
            story.without_faults = Diagram { flow, ids: &ids }.with_faults(&same, &[]);
            mark_differences(&mut story);
        }
        let mut known = BTreeSet::new();
        let ends = story.arrows.iter().chain(&story.without_faults).flat_map(|arrow| [&arrow.from, &arrow.to]);
        story.participants = ends.filter(|name| known.insert(*name)).cloned().collect();
        for id in &ids {
            let linked =
                LinkedId { id: id.text.to_owned(), occurrences: diagram.occurrences(id.word, OCCURRENCES_MAX) };
            story.ids.push(linked);
        }
        Some(story)
    }

    /// Returns the ids that the checks printed, from their last line to their first.
    fn ids(&self) -> Vec<Id<'_>> {
        let flows = || [Some(self.flow), self.without_faults].into_iter().flatten();
        let of_calls = flows().flat_map(|flow| &flow.calls).flat_map(|call| &call.request.values);
        let of_messages = flows().flat_map(|flow| &flow.messages).flat_map(|message| &message.words);
        let in_traffic: BTreeSet<&Word> = of_calls.chain(of_messages).collect();
        // A short number is a count or an amount, and a plain word is part of the sentence or a status.
        let is_id = |text: &&str| {
            let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
            if is_number { text.len() >= 4 } else { text.contains(|c: char| c.is_ascii_digit() || "-_@".contains(c)) }
        };
        let mut known = BTreeSet::new();
        let printed = self.check_lines.iter().rev().flat_map(|line| words(line)).filter(is_id);
        let ids = printed.map(|text| Id { text, word: Word::of(text) });
        ids.filter(|id| in_traffic.contains(&id.word) && known.insert(id.word)).take(IDS_MAX).collect()
    }

    fn choose(&self, graph: &Graph<'_>, ids: &[Id<'_>]) -> BTreeSet<usize> {
        let flow = self.flow;
        let has_id = |work: &usize| ids.iter().any(|id| graph.has_word(*work, id.word));
        let of_faults = self.hit_works().into_iter();
        let of_differences = self.differences.iter().map(|difference| difference.works[0]);
        let likely: Vec<_> = of_differences.chain(of_faults).map(|work| graph.connected([work])).collect();
        let named =
            ids.iter().map(|id| graph.connected((0..flow.works.len()).filter(|it| graph.has_word(*it, id.word))));
        let both = likely.iter().find(|works| works.iter().any(has_id)).cloned();
        both.into_iter().chain(named).chain(likely.clone()).find(|works| !works.is_empty()).unwrap_or_default()
    }

    /// Returns for each fault the work that it hit, or else the work that was nearest in time.
    fn hit_works(&self) -> Vec<usize> {
        let flow = self.flow;
        let work_of = |(number, fault): (u32, &FaultRecord)| {
            if !fault.bit {
                return None;
            }

            let began_ns = fault.began_ns?;
            let trigger = flow.triggered.iter().find(|it| it.fault == number);
            let call = flow.calls.iter().position(|call| call.fault == Some(number)).or(trigger.and_then(|it| it.call));
            let at = trigger.map_or(Instant::end_of(began_ns), |trigger| trigger.at);
            let distance = |index: &usize| {
                let work = &flow.works[*index];
                let is_elsewhere = trigger.is_some_and(|trigger| trigger.process != work.peer.process);
                let since_end = at.at_ns.saturating_sub(work.ended.unwrap_or(Instant::NEVER).at_ns);
                (is_elsewhere, since_end.max(work.began.at_ns.saturating_sub(at.at_ns)))
            };
            call.and_then(|call| flow.calls[call].work).or_else(|| (0..flow.works.len()).min_by_key(distance))
        };
        (0..).zip(self.faults).filter_map(work_of).take(WORKS_MAX).collect()
    }
}

impl<'a> Graph<'a> {
    fn of(flow: &'a Flow, without_faults: &Flow) -> Self {
        let jobs = jobs(flow, without_faults);
        let cause = |work: usize| match flow.works[work].origin {
            Origin::Delivery { .. } => flow.message_of(&flow.works[work])?.work,
            Origin::Request(call) => flow.calls[call].work,
        };
        let causes = (0..flow.works.len()).filter_map(|work| Some([work, cause(work)?]));
        let repeats = jobs.iter().flat_map(|job| job.works.windows(2)).map(|pair| [pair[0], pair[1]]);
        let mut neighbours = vec![Vec::new(); flow.works.len()];
        for [one, other] in causes.chain(repeats) {
            neighbours[one].push(other);
            neighbours[other].push(one);
        }
        Self { flow, jobs, neighbours }
    }

    fn has_word(&self, work: usize, word: Word) -> bool {
        self.flow.words_of(&self.flow.works[work]).contains(&word)
    }

    /// Returns these works with those that caused them, that they caused, and that repeat them.
    fn connected(&self, works: impl IntoIterator<Item = usize>) -> BTreeSet<usize> {
        let mut order: Vec<usize> = works.into_iter().take(WORKS_MAX).collect();
        let mut found = BTreeSet::from_iter(order.iter().copied());
        let mut next = 0;
        while let Some(&work) = order.get(next) {
            for &neighbour in &self.neighbours[work] {
                if found.len() < WORKS_MAX && found.insert(neighbour) {
                    order.push(neighbour);
                }
            }
            next += 1;
        }
        found
    }

    /// Returns the work of this run that corresponds to `works` of another.
    fn counterpart(&self, other: &Graph<'_>, works: &BTreeSet<usize>) -> BTreeSet<usize> {
        let wanted: Vec<_> = other.jobs.iter().filter(|job| works.contains(&job.works[0])).map(|job| job.key).collect();
        let same = self.connected(self.jobs.iter().filter(|job| wanted.contains(&job.key)).map(|job| job.works[0]));
        if !same.is_empty() {
            return same;
        }
        // Bodies with a timestamp or a random id differ between runs. The job with the most equal words stands in.
        let Some(first) = works.first().map(|work| &other.flow.works[*work]) else { return same };
        let shared =
            |job: &&Job<'_>| other.flow.words_of(first).iter().filter(|it| self.has_word(job.works[0], **it)).count();
        let of_class = self.jobs.iter().filter(|job| job.key.class.name == other.flow.name_of(first));
        self.connected(of_class.max_by_key(shared).map(|job| job.works[0]))
    }
}

/// Marks the writes and the publishes of the run without faults that the other run lacks.
fn mark_differences(story: &mut WorkStory) {
    let happened = story
        .arrows
        .iter()
        .filter(|arrow| !arrow.is_lost && arrow.difference_kind != Some(DifferenceKind::NoEffect))
        .map(|arrow| (&arrow.to, arrow.operation, &arrow.name))
        .collect::<BTreeSet<_>>();

    for arrow in &mut story.without_faults {
        let is_effect = arrow.kind == ArrowKind::Write || arrow.operation == Some(ArrowOperation::Publish);
        let is_missing = is_effect && !happened.contains(&(&arrow.to, arrow.operation, &arrow.name));
        arrow.set_difference(is_missing.then_some(DifferenceKind::Missing));
    }
}
