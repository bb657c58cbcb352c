//! Keeps the servers alive whose data is read after the run. To the run, such a server exits at its next signal.

use std::{net::SocketAddr, time::Duration};

use ferret_supervisor::{Executable, Inspection, ProcessId, Program};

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
        let server =
            self.running_processes().into_iter().find(|(_, own)| own == name).map(|(id, own)| self.inspect(id, own));
        self.state.borrow_mut().kept.extend(server.filter(|server| server.store.is_some() || is_wanted));
    }

    pub fn running_stores(&self) -> Vec<KeptServer> {
        let servers = self.running_processes().into_iter().map(|(id, name)| self.inspect(id, name));
        servers.filter(|server| server.store.is_some()).collect()
    }

    fn running_processes(&self) -> Vec<(ProcessId, String)> {
        let state = self.state.borrow();
        let running = state.processes.iter().filter(|(_, process)| process.is_of_scenario && process.exit.is_none());
        running.map(|(id, process)| (*id, process.launch.name.clone())).collect()
    }

    fn inspect(&self, id: ProcessId, name: String) -> KeptServer {
        let Inspection { processes, addresses, .. } = self.call(|supervisor| supervisor.inspect(id));
        let store = processes.into_iter().find(|process| ferret_app::services::is_store_program(&process.path));
        KeptServer { name, id, store, addresses }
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
