//! The run without faults, with which the runs of a command are compared, and at whose events a swarm aims.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ferret_analysis::{
    findings::Doubts,
    flow::Flow,
    outcome::{Measurements, Outcome, Rules, Variant, is_shutdown_harmless},
};
use ferret_app::{Observations, RunData, compares_data, is_delayed_by_silence, is_failure_of_load};
use ferret_engine::FinishedRun;
use ferret_record::{InvariantResult, Source, Verdict};
use ferret_scenario::{RequestSpan, Scenario, Survey};

use crate::{data::Loads, start_seed::first_of_block, trial::Context, waits::Waits};

/// A sweep over many scenarios or blocks of seeds keeps only this many references.
const REFERENCES_MAX: usize = 32;

/// The result of a run that is made once for all threads that ask. The inner `None` is that of a failed run.
type Slot<T> = Arc<Mutex<Option<Option<Arc<T>>>>>;

pub(crate) struct Reference {
    pub flow: Flow,
    pub doubts: Doubts,
    pub survey: Survey,
    pub data: Option<RunData>,
    pub waits: Waits,
    pub measurements: Measurements,
    /// The scenario without its faults.
    scenario: Scenario,
    verdict: Verdict,
    has_assertions: bool,
    variants: Mutex<BTreeMap<Variant, Slot<Outcome>>>,
}

impl Reference {
    /// Returns `None` if the run was not completed.
    fn of(scenario: Scenario, FinishedRun { record, observations, .. }: FinishedRun<Observations>) -> Option<Self> {
        let verdict = record.verdict();
        if matches!(verdict, Verdict::Incomplete | Verdict::Internal) || record.invariants.is_empty() {
            return None;
        }

        let Observations { events, frames, flow, load_began_ns, data, doubts, .. } = observations;
        let mut survey = Survey::default();
        for event in &events {
            *survey.events.entry((event.group.clone(), event.kind)).or_default() += 1;
        }
        for frame in frames {
            *survey.frames.entry(frame.group).or_default() += 1;
        }
        // The requests of a link that come before the load, and all of them.
        let mut counts: BTreeMap<(&str, &str), [u64; 2]> = BTreeMap::new();
        for call in &flow.calls {
            let [early, all] = counts.entry((&call.client.group, &call.server.group)).or_default();
            *early += u64::from(call.sent.at_ns < load_began_ns);
            *all += 1;
        }
        for ((client, server), [early, last]) in counts.into_iter().filter(|(_, [early, all])| early < all) {
            survey.requests.push(RequestSpan { client: client.into(), server: server.into(), first: early + 1, last });
        }
        let last_event = events.last().map_or(0, |event| event.at_ns);
        survey.busy = Duration::from_nanos(last_event.saturating_sub(load_began_ns));
        let has_assertions = record.invariants.iter().any(|it| it.finding.source == Source::Assertion);
        Some(Self {
            flow,
            doubts,
            survey,
            has_assertions,
            data: data.and_then(Result::ok),
            scenario,
            verdict,
            waits: Waits::default(),
            measurements: Measurements::default(),
            variants: Mutex::default(),
        })
    }

    /// Returns whether `killed`, the same run without its shutdown, shows as much as this one.
    pub fn can_do_without_shutdown(&self, killed: &Self) -> bool {
        // An assertion may be evaluated in the shutdown, and fail there only after a fault.
        if self.has_assertions || killed.verdict != self.verdict || self.write_count() != killed.write_count() {
            return false;
        }

        let Some((with, without)) = self.data.as_ref().zip(killed.data.as_ref()) else {
            return !compares_data(&self.scenario);
        };
        let data = &self.scenario.application.data;
        let rules = Rules { is_exact: !data.is_lenient, ignored: data.ignored.clone(), ..Rules::default() };
        is_shutdown_harmless(&without.outcome, &with.outcome, &rules)
    }

    /// Counts the writes to servers whose data was not read.
    fn write_count(&self) -> usize {
        let is_read = |server: &String| self.data.as_ref().is_some_and(|data| data.outcome.servers.contains(server));
        self.flow.calls.iter().filter(|call| call.may_write() && !is_read(&call.server.process)).count()
    }

    /// Returns the outcome of a variant of this run. `run` is called once for all threads that ask.
    pub fn variant(
        &self,
        variant: &Variant,
        stop: &AtomicBool,
        run: impl FnOnce(&Scenario) -> FinishedRun<Observations>,
    ) -> Option<Arc<Outcome>> {
        if *variant == Variant::default() {
            return self.data.as_ref().map(|data| Arc::clone(&data.outcome));
        }

        let make = || {
            let mut scenario = self.scenario.clone();
            scenario.run.duration += Loads::new(&self.scenario, variant).extra_duration();

            let FinishedRun { record, observations, .. } = run(&scenario);
            if !variant.scripts.iter().all(|script| script.is_followed_in(&observations.flow)) {
                return None;
            }

            // The data of a run that fails must not excuse another. A check or a test may expect the withheld inputs,
            // or the usual ids, and such a reference explains only those.
            let may_fail_check =
                !variant.withheld.is_empty() || !variant.scripts.is_empty() || variant.advances_sequences;
            let is_expected = |result: &InvariantResult| {
                may_fail_check && (result.finding.source == Source::Check || is_failure_of_load(result))
            };
            let is_sound = record.violated().all(is_expected) || self.verdict == Verdict::Violated;
            is_sound.then_some(observations.data?.ok()?.outcome)
        };
        self.outcome_of(variant, stop, make)
    }

    /// Returns the outcome of a variant with a silent queue, if the consumer's writes come later in it.
    pub fn delayed_by_silence(
        &self,
        variant: &Variant,
        stop: &AtomicBool,
        run: impl FnOnce(&Scenario) -> FinishedRun<Observations>,
    ) -> Option<Arc<Outcome>> {
        let make = || {
            let (queue, usual) = variant.silent_queue.as_ref().zip(self.data.as_ref())?;
            let Observations { flow, data, .. } = run(&self.scenario).observations;
            let data = data?.ok()?;
            let is_delayed = !flow.is_truncated && is_delayed_by_silence(queue, (&self.flow, usual), (&flow, &data));
            is_delayed.then_some(data.outcome)
        };
        self.outcome_of(variant, stop, make)
    }

    fn outcome_of(
        &self,
        variant: &Variant,
        stop: &AtomicBool,
        make: impl FnOnce() -> Option<Arc<Outcome>>,
    ) -> Option<Arc<Outcome>> {
        let mut slots = self.variants.lock().unwrap_or_else(PoisonError::into_inner);
        let slot = Arc::clone(slots.entry(variant.clone()).or_default());
        drop(slots);
        fill(&slot, stop, make)
    }
}

/// The runs without faults. Like snapshots, they must not outlive a command.
#[derive(Default)]
pub struct References(Mutex<BTreeMap<String, Slot<Reference>>>);

impl References {
    /// Returns the run of `scenario` without its faults. `run` is called once for all threads that ask.
    pub(crate) fn get(
        &self,
        scenario: &Scenario,
        context: Context<'_>,
        run: impl FnOnce(&Scenario) -> FinishedRun<Observations>,
    ) -> Option<Arc<Reference>> {
        let mut scenario = scenario.with_steps(&[], first_of_block(context.seed)).ok()?;
        scenario.application.keeps_data = false;
        let key =
            format!("{:?} {}\n{}", scenario.working_directory(), context.shortcuts.skips_shutdown, scenario.to_toml());
        let slot = {
            let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if slots.len() >= REFERENCES_MAX && !slots.contains_key(&key) {
                slots.clear();
            }
            Arc::clone(slots.entry(key).or_default())
        };
        fill(&slot, context.stop, || Reference::of(scenario.clone(), run(&scenario)).map(Arc::new))
    }
}

/// A command can go on after an interruption, so the result of an interrupted run is not kept.
fn fill<T>(slot: &Slot<T>, stop: &AtomicBool, make: impl FnOnce() -> Option<Arc<T>>) -> Option<Arc<T>> {
    let mut slot = slot.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = &*slot {
        return known.clone();
    }

    let made = make();
    if !stop.load(Ordering::Relaxed) {
        *slot = Some(made.clone());
    }
    made
}
