//! The run without faults, with which the runs of a command are compared, and at whose events a swarm aims.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use ferret_app::internal::{Judged, Observations, RunData};
use ferret_flow::Flow;
use ferret_model::{RequestSpan, Scenario, Survey};
use ferret_outcome::{Outcome, Variant};
use ferret_record::Verdict;

use crate::data::Loads;

/// A sweep over many scenarios or blocks of seeds keeps only this many references.
const REFERENCES_MAX: usize = 32;

type Slot<T> = Arc<OnceLock<Option<Arc<T>>>>;

pub(crate) struct Reference {
    pub flow: Flow,
    pub survey: Survey,
    pub data: Option<RunData>,
    /// The scenario without its faults.
    scenario: Scenario,
    verdict: Verdict,
    variants: Mutex<BTreeMap<Variant, Slot<Outcome>>>,
}

impl Reference {
    /// Returns `None` if the run was not completed.
    fn of(scenario: Scenario, Judged { output, observations }: Judged) -> Option<Self> {
        let verdict = output.record.verdict();
        if matches!(verdict, Verdict::Incomplete | Verdict::Internal) || output.record.invariants.is_empty() {
            return None;
        }

        let Observations { events, frames, flow, load_began_ns, data, .. } = observations;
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
        Some(Self { flow, survey, data: data.and_then(Result::ok), scenario, verdict, variants: Mutex::default() })
    }

    /// Returns the outcome of a variant of this run. `run` is called once for all threads that ask.
    pub fn variant(&self, variant: &Variant, run: impl FnOnce(&Scenario) -> Judged) -> Option<Arc<Outcome>> {
        if *variant == Variant::default() {
            return self.data.as_ref().map(|data| Arc::clone(&data.outcome));
        }

        let make = || {
            let mut scenario = self.scenario.clone();
            scenario.run.duration += Loads::new(&self.scenario, variant).extra_duration();

            let Judged { output, observations } = run(&scenario);
            // The data of a run that fails must not excuse another.
            let is_sound = output.record.violated().next().is_none() || self.verdict == Verdict::Violated;
            is_sound.then_some(observations.data?.ok()?.outcome)
        };
        let mut slots = self.variants.lock().unwrap_or_else(PoisonError::into_inner);
        let slot = Arc::clone(slots.entry(variant.clone()).or_default());
        drop(slots);
        slot.get_or_init(make).clone()
    }
}

/// The runs without faults. Like snapshots, they must not outlive a command.
#[derive(Default)]
pub struct References(Mutex<BTreeMap<String, Slot<Reference>>>);

impl References {
    /// Returns the run of `scenario` without its faults, for `seed`. `run` is called once for all threads that ask.
    pub(crate) fn get(
        &self,
        scenario: &Scenario,
        seed: u64,
        run: impl FnOnce(&Scenario) -> Judged,
    ) -> Option<Arc<Reference>> {
        let mut scenario = scenario.with_steps(&[], seed).ok()?;
        scenario.application.keeps_data = false;
        let key = format!("{:?}\n{}", scenario.working_directory(), scenario.to_toml());
        let slot = {
            let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if slots.len() >= REFERENCES_MAX && !slots.contains_key(&key) {
                slots.clear();
            }
            Arc::clone(slots.entry(key).or_default())
        };
        slot.get_or_init(|| Reference::of(scenario.clone(), run(&scenario)).map(Arc::new)).clone()
    }
}
