//! Runs the commands that read the stores. The simulation has ended, so this file steps the supervisor itself.

use std::{io, path::Path, time::Duration};

use ferret_analysis::outcome::{Gap, Part, Table};
use ferret_app::StoredData;
use ferret_scenario::Scenario;
use ferret_supervisor::{Event, ProcessId, Program, Signal};

use super::commands::Stores;
use crate::programs::{KeptServer, Programs};

/// In virtual time.
const DUMP_TIMEOUT: Duration = Duration::from_secs(120);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
const OUTPUT_MEBIBYTES_MAX: usize = 256;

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
    #[error("the library reads the stores with the program `ferret`, which must be in PATH: {0}")]
    NoProgram(io::Error),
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

    /// `dumps` are the scenario's own commands. A large table that has not changed after the Unix time `since` is read
    /// only with `reads_untouched`.
    pub fn read(
        &mut self,
        scenario: &Scenario,
        data_folder: &Path,
        since: Duration,
        reads_untouched: bool,
        dumps: Vec<Program>,
    ) -> Result<StoredData, DumpError> {
        let rules = &scenario.application.data;
        let mut options = vec![
            ("--since", since.as_secs_f64().to_string()),
            ("--untouched", reads_untouched.to_string()),
            ("--exact", (!rules.is_lenient).to_string()),
        ];
        options.extend(rules.ignored.iter().map(|pattern| ("--ignore", pattern.clone())));

        let stores = Stores { programs: self.programs, servers: &self.servers, scenario, data_folder };
        let mut data = StoredData { servers: stores.names(), parts: Vec::new() };
        let program = stores.command("dump", "the dump", &options)?;
        let output = self.run(program).map_err(|error| match error {
            DumpError::Start(error) if !ferret_app::services::is_own_program() => DumpError::NoProgram(error),
            error => error,
        })?;
        for line in output.lines() {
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
                let rows = ferret_app::services::rows_of_text(&text);
                Part::Table(Table { store: name.clone(), name, rows, ..Table::default() })
            }
            Err(error) => Part::Gap(Gap { store: name, reason: error.to_string(), ..Gap::default() }),
        }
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
            let step = self.programs.call(|supervisor| supervisor.step(self.now))?;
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
