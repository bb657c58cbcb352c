//! Advances the sequences of the stores in one reference, and the process ids in another.
//!
//! Any process may create tables at its start, and any may write the first row. So each process waits for one more
//! advance before it starts.

use std::{collections::BTreeSet, path::Path, rc::Rc};

use ferret_app::{Child, Launch};
use ferret_scenario::Scenario;

use super::commands::Stores;
use crate::programs::Programs;

#[derive(Default)]
pub(crate) struct Advances {
    running: Option<Rc<dyn Child>>,
    /// The processes that wait for `running`.
    waiting: BTreeSet<String>,
    finished: BTreeSet<String>,
    has_skipped_process_id: bool,
}

impl Advances {
    /// Starts a command and kills it at once, so that each later process has another id than usual.
    pub fn skip_process_id(&mut self, programs: &Rc<Programs>, scenario: &Scenario, data_folder: &Path) {
        if !std::mem::replace(&mut self.has_skipped_process_id, true) {
            drop(start(&Stores { programs, servers: &[], scenario, data_folder }, programs, "all"));
        }
    }

    /// Returns whether the sequences have been advanced for this process. Otherwise it begins that.
    pub fn is_done_for(
        &mut self,
        process: &str,
        programs: &Rc<Programs>,
        scenario: &Scenario,
        data_folder: &Path,
    ) -> bool {
        if self.running.take_if(|command| command.status().is_some()).is_some() {
            self.finished.append(&mut self.waiting);
        }
        if self.finished.contains(process) {
            return true;
        }

        if self.running.is_none() {
            let stores = Stores { programs, servers: &programs.running_stores(), scenario, data_folder };
            // Without the command, the comparison is only stricter.
            let Ok(command) = start(&stores, programs, process) else { return true };
            self.running = Some(command);
        }
        self.waiting.insert(process.to_owned());
        false
    }
}

fn start(stores: &Stores<'_>, programs: &Rc<Programs>, process: &str) -> std::io::Result<Rc<dyn Child>> {
    let program = stores.command("advance", &format!("the advance before {process}"), &[])?;
    let launch = Launch {
        name: program.name.clone(),
        words: program.words.clone(),
        env: program.env.clone(),
        folder: program.folder.clone(),
        is_attached: false,
        secrets: Default::default(),
        output: Rc::new(|_| {}),
    };
    programs.spawn(program, launch, false)
}
