//! Notes the instants at which a replay can take stacks. In such a replay, takes them and ends the run.

use std::collections::BTreeMap;

use ferret_app::StackPoint;
use ferret_supervisor::{Dump, DumpError, ProcessId};

use super::Programs;

#[derive(Default)]
pub struct StackPoints {
    /// By fault. Their times are those of the simulation.
    pub noted: BTreeMap<Option<u32>, StackPoint>,
    /// The instant at which this run ends, if it is a replay.
    pub wanted: Option<StackPoint>,
    /// For each process of `wanted`. It is `None` unless the replay has reached the same state.
    pub dumps: Option<Vec<Vec<Result<Dump, DumpError>>>>,
}

impl Programs {
    /// Notes that a fault begins, or with `None` that the run ends. Only the first call for each counts.
    pub fn note_stack_point(&self, fault: Option<u32>, trigger: Option<ProcessId>) {
        let StackPoints { noted, wanted, dumps } = &mut *self.stack_points.borrow_mut();
        if noted.contains_key(&fault) {
            return;
        }
        let processes = &self.state.borrow().processes;
        let running = || processes.iter().filter(|(_, it)| it.is_of_scenario && it.exit.is_none());
        let trace_hash = self.machine.platform().trace_hash();
        let point = StackPoint {
            fault,
            at_ns: self.driver.now().0,
            trace_hash,
            trigger: trigger.and_then(|id| Some(processes.get(&id)?.launch.name.clone())),
            processes: running().map(|(_, it)| it.launch.name.clone()).collect(),
        };
        noted.insert(fault, point);
        let Some(wanted) = wanted.take_if(|wanted| wanted.fault == fault) else { return };
        let find = |name: &String| running().find(|(_, it)| it.launch.name == *name).map(|(id, _)| *id);
        let commands: Option<Vec<_>> = wanted.processes.iter().map(find).collect();
        let commands = commands.filter(|_| trace_hash == wanted.trace_hash);
        *dumps = commands.and_then(|commands| self.call(|supervisor| supervisor.end_with_stacks(&commands)));
        self.failure.replace(Some("the replay has reached the instant of the stacks".to_owned()));
    }
}
