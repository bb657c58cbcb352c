//! Finds the messages whose handling repeated or omitted a write that it makes exactly once without faults.
//!
//! Only a write that accumulates can be repeated: an assignment or an upsert that runs twice does no harm. A handler
//! may also omit a write on purpose, as for a stale event. So an omission counts only if something went wrong in the
//! handling. The attribution of calls to messages is inferred, so the run's totals must confirm each case.
//!
//! A difference explains a difference of the data. Where no data can be read, only a certain one may decide a run.

mod evidence;

use std::collections::{BTreeMap, BTreeSet};

use self::evidence::JobEvidence;
use crate::{
    flow::{
        Call, Flow, Origin, Outcome,
        classes::Statement,
        jobs::{Job, JobClass, JobKey, jobs},
    },
    wire::{Protocol, RequestKind, Word},
};

pub struct Comparison {
    /// The number of messages that had a write to compare.
    pub compared: usize,
    pub differences: Vec<Difference>,
}

#[derive(Clone)]
pub struct Difference {
    /// The deliveries of the message, as indices into [`Flow::works`].
    pub works: Vec<usize>,
    pub statement: Statement,
    /// The calls that made the write. There are none, or at least two.
    pub calls: Vec<usize>,
    /// Whether the requests alone prove it: the write always accumulates, or it was attempted and failed. Its
    /// transaction must also have a value of the message.
    pub is_certain: bool,
}

/// The calls with one statement.
#[derive(Default)]
struct Tally {
    /// The calls that have changed the state again, without those that repeat an idempotency key.
    accumulated: Vec<usize>,
    keys: BTreeSet<Word>,
    /// The number of calls that were committed or may have been, whether or not they changed anything.
    attempts: usize,
}

type Tallies = BTreeMap<Statement, Tally>;

/// The jobs of a run that handle messages, with their writes.
struct Writes<'a> {
    flow: &'a Flow,
    jobs: Vec<(Job<'a>, Tallies)>,
    total: Tallies,
}

/// `blocked_until_ns` is the end of the last fault that could keep a call from connecting. Such a call is not seen.
pub fn compare(run: &Flow, without_faults: &Flow, blocked_until_ns: Option<u64>) -> Comparison {
    let run = Writes::of(run, without_faults);
    let reference = Writes::of(without_faults, without_faults);
    let expectation = Expectation::of(&reference);
    let surplus = expectation.surplus(&run, &reference);
    let calls_by_work = run.flow.calls_by_work();
    let mut comparison = Comparison { compared: 0, differences: Vec::new() };
    for (job, tallies) in &run.jobs {
        let expected = expectation.of_job(job.key);
        comparison.compared += usize::from(!expected.is_empty());

        let evidence = JobEvidence::of(job, run.flow, &calls_by_work);
        for statement in expected {
            let grows_by = |count: fn(&Tally) -> usize| {
                let [new, old] = [&run, &reference].map(|writes| writes.total.get(*statement).map_or(0, count));
                new as i64 - old as i64 - surplus[statement]
            };

            let (calls, is_certain) = if let Some(tally) = tallies.get(*statement) {
                if job.may_be_periodic(run.flow) || grows_by(|tally| tally.accumulated.len()) <= 0 {
                    continue;
                }
                let Some(calls) = evidence.repetitions(&tally.accumulated) else { continue };
                let is_certain = evidence.is_certainly_repeated(&calls);
                (calls, is_certain)
            } else {
                if grows_by(|tally| tally.attempts) >= 0
                    || !run.was_acked_after_trouble(job, &calls_by_work, blocked_until_ns)
                {
                    continue;
                }
                (Vec::new(), evidence.has_failed_attempt(statement))
            };

            let statement = (*statement).clone();
            comparison.differences.push(Difference { works: job.works.clone(), statement, calls, is_certain });
        }
    }
    comparison
}

/// The writes that each job makes exactly once without faults.
struct Expectation<'a> {
    by_job: BTreeMap<JobKey<'a>, BTreeSet<&'a Statement>>,
    /// For a job whose body is new, as with a timestamp in it: the writes that all jobs of its class make.
    by_class: BTreeMap<JobClass<'a>, BTreeSet<&'a Statement>>,
    nothing: BTreeSet<&'a Statement>,
}

impl<'a> Expectation<'a> {
    fn of(reference: &'a Writes<'a>) -> Self {
        let mut expectation = Self { by_job: BTreeMap::new(), by_class: BTreeMap::new(), nothing: BTreeSet::new() };
        for (job, tallies) in &reference.jobs {
            let once = tallies.iter().filter(|(_, it)| it.attempts == 1).map(|(key, _)| key).collect::<BTreeSet<_>>();
            let shared = expectation.by_class.entry(job.key.class).or_insert_with(|| once.clone());
            shared.retain(|statement| once.contains(statement));
            expectation.by_job.insert(job.key, once);
        }
        expectation
    }

    fn of_job(&self, key: JobKey<'a>) -> &BTreeSet<&'a Statement> {
        self.by_job.get(&key).or_else(|| self.by_class.get(&key.class)).unwrap_or(&self.nothing)
    }

    /// Returns for each write how many more jobs should make it in `run` than in `reference`.
    fn surplus(&self, run: &'a Writes<'a>, reference: &'a Writes<'a>) -> BTreeMap<&'a Statement, i64> {
        let mut surplus = BTreeMap::new();
        for (writes, sign) in [(run, 1), (reference, -1)] {
            for statement in writes.jobs.iter().flat_map(|(job, _)| self.of_job(job.key)) {
                *surplus.entry(*statement).or_default() += sign;
            }
        }
        surplus
    }
}

impl<'a> Writes<'a> {
    fn of(flow: &'a Flow, without_faults: &Flow) -> Self {
        let calls = flow.calls_by_work();
        let mut of_messages = jobs(flow, without_faults);
        of_messages.retain(|job| flow.message_of(&flow.works[job.works[0]]).is_some());
        let with_tallies = |job: Job<'a>| {
            let own = BTreeSet::from_iter(job.works.iter().flat_map(|work| &calls[*work]).copied());
            (job, tally(flow, own))
        };
        Self {
            flow,
            jobs: of_messages.into_iter().map(with_tallies).collect(),
            total: tally(flow, 0..flow.calls.len()),
        }
    }

    /// Returns whether the message was acked although a call failed or could not connect, a read found nothing, or a
    /// process ended.
    fn was_acked_after_trouble(
        &self,
        job: &Job<'_>,
        calls_by_work: &[Vec<usize>],
        blocked_until_ns: Option<u64>,
    ) -> bool {
        let flow = self.flow;
        let works = || job.works.iter().map(|work| &flow.works[*work]);
        let is_trouble = |call: &Call| {
            let found_nothing = call.request.kind == RequestKind::Read && call.rows() == Some(0);
            call.has_failed() || found_nothing
        };
        let has_trouble = job.works.iter().flat_map(|it| &calls_by_work[*it]).any(|it| is_trouble(&flow.calls[*it]));
        // A call that cannot connect is not seen, and its server has ended.
        let began_ns = works().map(|work| work.began.at_ns).min().unwrap_or(0);
        let has_exit = flow.changes.iter().any(|change| change.at_ns >= began_ns);
        let is_acked = works().any(|work| matches!(work.origin, Origin::Delivery { is_acked: true, .. }));
        let was_blocked = blocked_until_ns.is_some_and(|until| began_ns <= until);
        is_acked && (has_trouble || has_exit || was_blocked)
    }
}

fn tally(flow: &Flow, calls: impl IntoIterator<Item = usize>) -> Tallies {
    let mut tallies = Tallies::new();
    for (index, call) in calls.into_iter().map(|index| (index, &flow.calls[index])) {
        let accumulates = call.request.kind == RequestKind::Accumulate;
        // Caches and result stores may lose an assignment.
        let counts = accumulates || (call.is_write() && call.protocol != Protocol::Redis);
        if !counts || call.outcome == Outcome::Void {
            continue;
        }
        let tally = tallies.entry(flow.statement(call)).or_default();
        tally.attempts += 1;
        let has_changed = accumulates && call.outcome == Outcome::Committed && call.rows() != Some(0);
        if has_changed && call.request.idempotency_key.is_none_or(|key| tally.keys.insert(key)) {
            tally.accumulated.push(index);
        }
    }
    tallies
}

impl Difference {
    /// Describes the difference: "POST /charges to payments took effect 2 times for one message of charge".
    pub fn describe(&self, flow: &Flow) -> String {
        let work = &flow.works[self.works[0]];
        let Statement { server, name, .. } = &self.statement;
        let group = &work.peer.group;
        let task = flow.name_of(work);
        match self.calls.len() {
            0 => format!("{group} acked a message of {task} without its {name} to {server}"),
            count => format!("{name} to {server} took effect {count} times for one message of {task}"),
        }
    }
}
