//! The run without faults, with which the runs of a command are compared, and at whose events a swarm aims.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use ferret_app::internal::Observations;
use ferret_flow::Flow;
use ferret_model::{RequestSpan, Scenario, Survey};

/// A sweep over many scenarios or blocks of seeds keeps only this many references.
const REFERENCES_MAX: usize = 32;

type Slot = Arc<OnceLock<Option<Arc<Reference>>>>;

pub(crate) struct Reference {
    pub flow: Flow,
    pub survey: Survey,
}

impl Reference {
    pub fn of(Observations { events, frames, flow, load_began_ns, .. }: Observations) -> Self {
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
        Self { flow, survey }
    }
}

/// The runs without faults. Like snapshots, they must not outlive a command.
#[derive(Default)]
pub struct References(Mutex<BTreeMap<String, Slot>>);

impl References {
    /// Returns the run of `scenario` without its faults, for `seed`. `run` is called once for all threads that ask.
    pub(crate) fn get(
        &self,
        scenario: &Scenario,
        seed: u64,
        run: impl FnOnce(&Scenario) -> Option<Reference>,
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
        slot.get_or_init(|| run(&scenario).map(Arc::new)).clone()
    }
}
