//! Runs a scenario in which one queue of Warren loses known messages. Tests compare the account with that set.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::atomic::AtomicBool,
};

use ferret_engine::{BuiltinClients, RawRun, RunOptions, progress::Progress, run_phases};
use ferret_events::{EventKind, History, MessageId};
use ferret_scenario::Scenario;
use warren_platform::{GroupId, LossPoint, Observation};

use super::{SimBackend, drive};
use crate::runner::on_simulation_thread;

/// Which messages a queue loses, and where.
#[derive(Clone, Debug)]
pub struct Destruction {
    pub queue: String,
    pub point: LossPoint,
    /// It loses the messages whose sequence number is a multiple of this.
    pub one_in: u64,
}

/// Returns the run, and the messages that the queue has lost.
///
/// # Panics
/// If the simulation's thread panics.
pub fn simulate_losses(scenario: &Scenario, seed: u64, plan: Option<Destruction>) -> (RawRun, BTreeSet<MessageId>) {
    let scenario = scenario.clone();
    let simulated = on_simulation_thread(seed, &AtomicBool::new(false), &Progress::default(), move |stop, progress| {
        let options = RunOptions::default();
        let mut backend = SimBackend::build(&scenario, seed, &options, progress);
        let destroyed = plan.map(|plan| backend.destroy(plan)).unwrap_or_default();

        let mut clients = BuiltinClients { scenario: &scenario, state: Rc::clone(&backend.workload_state), stop };
        let (result, _) = drive(&options, run_phases(&mut backend, &mut clients, progress));
        (RawRun { failure: result.err(), ..backend.into_raw_run() }, destroyed.take())
    });
    simulated.expect("the simulation has finished")
}

impl SimBackend<'_> {
    fn destroy(&self, Destruction { queue, point, one_in }: Destruction) -> Rc<RefCell<BTreeSet<MessageId>>> {
        let destroyed: Rc<RefCell<BTreeSet<MessageId>>> = Rc::default();
        let recorder = Rc::clone(&self.recorder);
        let is_of_queue: RefCell<BTreeMap<GroupId, bool>> = RefCell::default();

        let found = Rc::clone(&destroyed);
        self.world.destroy_messages(point, move |message| {
            let mut is_of_queue = is_of_queue.borrow_mut();
            let is_own = is_of_queue.entry(message.group);
            if !*is_own.or_insert_with(|| recorder.read(|history| is_group_of(history, message.group, &queue))) {
                return false;
            }

            let id = ferret_clients::body::claimed_id(message.body).filter(|id| id.sequence.is_multiple_of(one_in));
            found.borrow_mut().extend(id);
            id.is_some()
        });
        destroyed
    }
}

fn is_group_of(history: &History, id: GroupId, name: &str) -> bool {
    history.events.iter().any(|event| match &event.kind {
        EventKind::Observed { observation: Observation::GroupOpened { group, queue }, .. } => {
            *group == id && queue == name
        }
        _ => false,
    })
}
