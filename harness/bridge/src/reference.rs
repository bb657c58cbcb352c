//! The run without faults, with which the runs of a command are compared.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use ferret_flow::Flow;
use ferret_model::Scenario;

/// A sweep over many scenarios or blocks of seeds keeps only this many flows.
const FLOWS_MAX: usize = 32;

type Slot = Arc<OnceLock<Option<Arc<Flow>>>>;

/// The flows of runs without faults. Like snapshots, they must not outlive a command.
#[derive(Default)]
pub struct References(Mutex<BTreeMap<String, Slot>>);

impl References {
    /// Returns the flow of `scenario` without its faults, for `seed`. `run` is called once for all threads that ask.
    pub(crate) fn flow(
        &self,
        scenario: &Scenario,
        seed: u64,
        run: impl FnOnce(&Scenario) -> Option<Flow>,
    ) -> Option<Arc<Flow>> {
        let mut scenario = scenario.with_steps(&[], seed).ok()?;
        scenario.application.keeps_data = false;
        let key = format!("{:?}\n{}", scenario.working_directory(), scenario.to_toml());
        let slot = {
            let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if slots.len() >= FLOWS_MAX && !slots.contains_key(&key) {
                slots.clear();
            }
            Arc::clone(slots.entry(key).or_default())
        };
        slot.get_or_init(|| run(&scenario).map(Arc::new)).clone()
    }
}
