//! Keeps the servers alive whose data is read after the run. To the run, such a server exits at its next signal.

use std::{net::SocketAddr, time::Duration};

use ferret_supervisor::{
    ProcessId,
    internal::{Executable, Inspection, Program},
};

use super::Programs;

#[derive(Clone)]
pub struct KeptServer {
    pub name: String,
    pub id: ProcessId,
    /// `None` if only a command of the scenario can read it.
    pub store: Option<Executable>,
    pub addresses: Vec<SocketAddr>,
}

impl Programs {
    /// Keeps the process `name` if it is a known store. With `is_wanted`, it is kept in any case.
    pub fn keep_server(&self, name: &str, is_wanted: bool) {
        let state = &mut *self.state.borrow_mut();
        let mut running = state.processes.iter().filter(|(_, it)| it.is_of_scenario && it.exit.is_none());
        let Some((&id, _)) = running.find(|(_, it)| it.launch.name == name) else { return };

        let Inspection { processes, addresses, .. } = self.call(|supervisor| supervisor.inspect(id));
        let store = processes.into_iter().find(|process| ferret_services::is_store_program(&process.path));
        if store.is_some() || is_wanted {
            state.kept.push(KeptServer { name: name.to_owned(), id, store, addresses });
        }
    }

    pub fn kept_servers(&self) -> Vec<KeptServer> {
        self.state.borrow().kept.clone()
    }

    pub fn started(&self) -> Vec<Program> {
        self.state.borrow().started.iter().cloned().collect()
    }

    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.driver.now().0)
    }

    /// Returns false unless the process is kept.
    pub(super) fn report_exit_if_kept(&self, id: ProcessId) -> bool {
        let state = &mut *self.state.borrow_mut();
        let is_kept = state.kept.iter().any(|server| server.id == id);
        if is_kept && let Some(process) = state.processes.get_mut(&id) {
            process.exit.get_or_insert_default();
        }
        is_kept
    }
}
