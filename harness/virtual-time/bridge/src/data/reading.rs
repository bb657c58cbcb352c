//! Runs the commands that read the stores. The simulation has ended, so this file steps the supervisor itself.

use std::{collections::BTreeSet, ffi::OsString, io, os::unix::ffi::OsStrExt, path::Path, time::Duration};

use ferret_app::internal::StoredData;
use ferret_model::Scenario;
use ferret_outcome::{Gap, Part, Table};
use ferret_supervisor::{
    Event, ProcessId, Signal,
    internal::{Program, Session},
};
use serde_json::json;

use crate::programs::{KeptServer, Programs};

/// In virtual time.
const DUMP_TIMEOUT: Duration = Duration::from_secs(120);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
const OUTPUT_MEBIBYTES_MAX: usize = 128;
/// Linux limits one variable to 128 KiB.
const SETTINGS_BYTES_MAX: usize = 120 << 10;

/// The time after a run, in which only its stores are alive.
pub(crate) struct Epilogue<'a> {
    programs: &'a Programs,
    servers: Vec<KeptServer>,
    now: Duration,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum DumpError {
    #[error("the dump could not start: {0}")]
    Start(#[from] io::Error),
    #[error("the dump could not continue: {0}")]
    Supervisor(#[from] ferret_supervisor::Error),
    #[error("the dump did not end within {DUMP_TIMEOUT:?}")]
    Timeout,
    #[error("the dump has more than {OUTPUT_MEBIBYTES_MAX} MiB")]
    TooLarge,
    #[error("the dump failed ({status}): {last_line}")]
    Failed { status: std::process::ExitStatus, last_line: String },
    #[error("the dump is not valid: {0}")]
    Invalid(#[from] serde_json::Error),
}

impl<'a> Epilogue<'a> {
    pub fn new(programs: &'a Programs) -> Self {
        Self { programs, servers: programs.kept_servers(), now: programs.now() }
    }

    /// `dumps` are the scenario's own commands. Large data counts only if it has changed after the Unix time `since`.
    pub fn read(
        &mut self,
        scenario: &Scenario,
        data_folder: &Path,
        since: Duration,
        dumps: Vec<Program>,
    ) -> Result<StoredData, DumpError> {
        let mut data = StoredData::default();
        let mut words = Vec::from([ferret_services::program(), "internal", "dump"].map(OsString::from));
        let mut add = |name: &str, value: OsString| words.extend([name.into(), value]);
        add("--since", since.as_secs_f64().to_string().into());

        let paths = self.programs.call(Session::written_paths);
        let list = Vec::from_iter(paths.iter().map(|path| path.as_os_str().as_bytes())).join(&0);
        add("--files", self.programs.call(|supervisor| supervisor.add_file("written-files", &list))?.into());

        for stub in scenario.application.processes.iter().filter(|it| it.command.internal_verb() == Some("stub")) {
            add("--stub", (&stub.name).into());
            data.servers.insert(stub.name.clone());
        }
        for KeptServer { name, store, addresses, .. } in &self.servers {
            let Some(store) = store else { continue };
            add("--server", name.into());
            add("--program", (&store.path).into());
            add("--pid", store.pid.to_string().into());
            addresses.iter().for_each(|address| add("--address", address.to_string().into()));
            data.servers.insert(name.clone());
        }

        let env = [
            ("FERRET_DATA".to_owned(), data_folder.display().to_string()),
            ("FERRET_DUMP_SETTINGS".to_owned(), self.settings(&data.servers)),
        ];
        let folder = scenario.working_directory();
        let program = Program { name: "the dump".to_owned(), words, env: env.into(), folder, container: None };
        for line in self.run(program)?.lines() {
            data.parts.push(serde_json::from_str(line)?);
        }

        for dump in dumps {
            data.parts.retain(|part| part.store() != dump.name);
            data.servers.insert(dump.name.clone());
            data.parts.push(self.run_own_dump(dump));
        }
        Ok(data)
    }

    /// Lets the servers write their data to their files.
    pub fn stop_servers(&mut self) {
        for KeptServer { id, .. } in self.servers.clone() {
            self.programs.call(|supervisor| supervisor.signal(id, Signal::Terminate));
            // A server that does not stop recovers from its log, as after a crash.
            let _ = self.wait_for(id, SHUTDOWN_TIMEOUT);
        }
    }

    fn run_own_dump(&mut self, dump: Program) -> Part {
        let name = dump.name.clone();
        match self.run(Program { name: format!("the dump of {name}"), ..dump }) {
            Ok(text) => {
                let rows = ferret_services::rows_of_text(&text);
                Part::Table(Table { store: name.clone(), name, rows, ..Table::default() })
            }
            Err(error) => Part::Gap(Gap { store: name, table: None, reason: error.to_string(), is_damaged: false }),
        }
    }

    /// Returns the words and the variables of the run's commands, in which the dump finds its logins.
    fn settings(&self, servers: &BTreeSet<String>) -> String {
        let mut programs = self.programs.started();
        programs.sort_by_key(|program| !servers.contains(&program.name));

        let mut entries = Vec::new();
        let mut bytes = 0;
        for Program { name, words, env, .. } in programs {
            let words = Vec::from_iter(words.iter().map(|word| word.to_string_lossy()));
            let entry = json!({ "name": name, "words": words, "env": env }).to_string();
            if bytes + entry.len() <= SETTINGS_BYTES_MAX {
                bytes += entry.len() + 1;
                entries.push(entry);
            }
        }
        format!("[{}]", entries.join(","))
    }

    fn run(&mut self, program: Program) -> Result<String, DumpError> {
        let id = self.programs.call(|supervisor| supervisor.spawn(program))?;
        let output = self.wait_for(id, DUMP_TIMEOUT);
        self.programs.call(|supervisor| supervisor.signal(id, Signal::Kill));
        output
    }

    /// Returns the output of a command when it has exited with status 0.
    fn wait_for(&mut self, command: ProcessId, timeout: Duration) -> Result<String, DumpError> {
        let deadline = self.now + timeout;
        let mut output = Vec::new();
        loop {
            let (step, _) = self.programs.call(|supervisor| supervisor.step(self.now))?;
            let mut exit = None;
            for event in step.events {
                match event {
                    Event::Output(id, bytes) if id == command => output.extend(bytes),
                    Event::Exited(id, status) if id == command => exit = Some(status),
                    _ => {}
                }
            }

            if let Some(status) = exit {
                let text = String::from_utf8_lossy(&output).into_owned();
                if status.success() {
                    return Ok(text);
                }
                let last_line = text.trim_end().lines().next_back().unwrap_or("it printed nothing").to_owned();
                return Err(DumpError::Failed { status, last_line });
            }
            if output.len() > OUTPUT_MEBIBYTES_MAX << 20 {
                return Err(DumpError::TooLarge);
            }
            self.now = step.next.filter(|next| *next <= deadline).ok_or(DumpError::Timeout)?;
        }
    }
}
