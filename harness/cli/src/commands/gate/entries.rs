//! Loads the scenarios of a policy's `[[live]]` and `[[explore]]` entries, and checks that they can run here.

use std::path::Path;

use ferret_app::{CodeVersion, program_problems};
use ferret_live::{Broker, Commands, unsupported, unsupported_thresholds};
use ferret_reports::FileError;
use ferret_scenario::{Scenario, text::visible::escape_line};
use ferret_search::{
    Unit, UnitState,
    gate::{
        Policy,
        entry::{Entry, EntryBroker, Mode},
    },
    results::text_hash,
};
use serde_json::json;

use crate::{
    commands::{
        gate::inputs::{ErrorOutput, validate},
        live::{broker_arg::BrokerArg, brokers::BrokerError},
    },
    error::{CommandError, print_error},
    files::{
        layout::folder_names,
        paths::{Selection, place_of_step},
    },
    runner::{
        broker::{BrokerName, BrokerOption},
        simulate::Simulate,
        simulation,
    },
    terminal::{escape::Shown, streams::Streams},
};

/// One scenario of an entry.
pub(crate) struct Task {
    pub(super) entry: Entry,
    pub(super) scenario: Scenario,
    /// The name of its units, which is unique in the gate.
    pub(super) name: String,
    /// The application's code before any run. `None` if the task has no commands.
    pub(super) code: Option<CodeVersion>,
    /// The hash of the scenario and the settings. It omits the installed version of RabbitMQ, which a gate that judges
    /// existing runs does not know.
    input_hash: String,
}

/// Loads the entries' scenarios, and names them apart from the `simulated` ones. Fails if any is invalid.
pub(super) fn load(
    entries: &[Entry],
    simulated: &[Scenario],
    error_output: ErrorOutput,
    streams: &mut Streams<'_>,
) -> Result<Vec<Task>, CommandError> {
    let mut tasks = Vec::new();
    for entry in entries {
        let mut selection = match &entry.mode {
            Mode::Live { command, .. } if !command.is_empty() => Selection::read_for_application(&entry.scenarios),
            _ => Selection::read_for_any_clients(&entry.scenarios),
        };
        virtual_broker(entry).select(&mut selection);
        let suffix = |scenario: &Scenario| match (&entry.mode, broker_arg(entry, scenario).label()) {
            (Mode::Live { .. }, broker) => broker.to_owned(),
            (Mode::Explore { live: true, .. }, broker) => format!("explore-{broker}"),
            (Mode::Explore { .. }, _) if scenario.uses_rabbitmq() => "explore-virtual-rabbitmq".to_owned(),
            (Mode::Explore { .. }, _) => "explore".to_owned(),
        };
        let settings = match &entry.mode {
            Mode::Live { command, .. } => json!({ "command": command }),
            Mode::Explore { depth, .. } => json!({ "depth": depth }),
        };
        let command = if let Mode::Live { command, .. } = &entry.mode { &command[..] } else { &[] };
        let task = |scenario: Scenario| Task {
            entry: entry.clone(),
            name: format!("{}.{}", scenario.name, suffix(&scenario)),
            input_hash: text_hash(&format!("{settings}{}", scenario.text)),
            code: CodeVersion::of(&scenario, command),
            scenario,
        };
        tasks.extend(validate(selection, error_output, streams)?.scenarios.into_iter().map(task));
    }
    let names = simulated.iter().map(|scenario| &scenario.name).chain(tasks.iter().map(|task| &task.name));
    let unique = folder_names(&names.map(String::as_str).collect::<Vec<_>>()).split_off(simulated.len());
    tasks.iter_mut().zip(unique).for_each(|(task, name)| task.name = name);
    Ok(tasks)
}

/// Returns the broker of each task. If any task cannot run in full, reports why and fails.
pub(super) fn brokers(
    policy: &Policy,
    tasks: &mut [Task],
    simulate: &dyn Simulate,
    error_output: ErrorOutput,
    streams: &mut Streams<'_>,
) -> Result<Vec<Broker>, CommandError> {
    let mut brokers = Vec::new();
    let mut errors = Vec::new();
    for task in tasks {
        let broker = match broker_arg(&task.entry, &task.scenario).broker(Commands::default(), None) {
            Err(BrokerError::Io(error)) => return Err(error.into()),
            broker => broker,
        };
        let mut obstacles = broker.as_ref().map_or_else(|why| vec![why.to_string()], |broker| task.obstacles(broker));
        if obstacles.is_empty() && task.needs_virtual_time() {
            let prepared = virtual_broker(&task.entry).prepare_for_exploration(&mut task.scenario, simulate);
            obstacles.extend(prepared.err().map(|why| why.to_string()));
        }
        errors.extend(obstacles.into_iter().map(|message| FileError {
            file: policy.path.clone(),
            line: task.entry.line,
            title: "Cannot run".to_owned(),
            message,
        }));
        brokers.extend(broker);
    }
    errors.dedup();
    error_output.annotate(&errors, streams)?;
    for FileError { file, line, message, .. } in &errors {
        let why = format!("{}:{line}: {}", file.shown(), escape_line(message));
        print_error(&why, error_output.format, streams)?;
    }
    if errors.is_empty() { Ok(brokers) } else { Err(CommandError::InvalidInput) }
}

/// Returns the broker that the entry names for virtual time, if any.
fn virtual_broker(entry: &Entry) -> BrokerOption {
    let name = match entry.broker {
        EntryBroker::Warren => BrokerName::Warren,
        EntryBroker::RabbitMq => BrokerName::Rabbitmq,
    };
    let is_virtual = matches!(entry.mode, Mode::Explore { live: false, .. });
    BrokerOption { broker: (is_virtual && entry.names_broker).then_some(name) }
}

fn broker_arg(entry: &Entry, scenario: &Scenario) -> BrokerArg {
    match entry.broker {
        _ if !entry.names_broker => BrokerArg::default_for(scenario),
        EntryBroker::Warren => BrokerArg::Warren,
        EntryBroker::RabbitMq => BrokerArg::RabbitMq,
    }
}

impl Task {
    /// Returns the number of its live runs, or 1 for an exploration.
    pub(super) fn unit_count(&self) -> u64 {
        if let Mode::Live { repeat, .. } = self.entry.mode { repeat.into() } else { 1 }
    }

    /// Returns the task's units, without results.
    pub(super) fn units(&self) -> impl Iterator<Item = Unit> {
        (1..=self.unit_count()).map(move |seed| Unit {
            name: self.name.clone(),
            seed,
            path: self.scenario.path.clone(),
            line: self.entry.line,
            is_exploration: matches!(self.entry.mode, Mode::Explore { .. }),
            input_hash: self.input_hash.clone(),
            state: UnitState::Missing,
            runs: Vec::new(),
        })
    }

    /// Returns the options of `ferret live` or `ferret run` that select the broker, after a space.
    pub(super) fn broker_options(&self) -> &'static str {
        match broker_arg(&self.entry, &self.scenario) {
            BrokerArg::RabbitMq => " --broker rabbitmq",
            _ if self.scenario.uses_rabbitmq() => " --broker warren",
            _ => "",
        }
    }

    /// Lists the reasons why the task cannot run. A gate skips nothing, because it would pass with less than it names.
    fn obstacles(&self, broker: &Broker) -> Vec<String> {
        let scenario = &self.scenario;
        let path = &self.scenario.path;
        let mut found = Vec::from_iter(program_problems(scenario).iter().map(ToString::to_string));
        let mut has_app = scenario.has_processes();
        match &self.entry.mode {
            Mode::Live { command, .. } => {
                has_app |= !command.is_empty();
                found.extend(live_obstacles(scenario, command, broker));
            }
            Mode::Explore { .. } if self.is_simulated() => return found,
            Mode::Explore { .. } if has_app => {}
            Mode::Explore { .. } => found.push(format!(
                "{path} has no `[[processes]]`, so the broker is explored, and only virtual time shows its steps. Add \
                 `live = false` to the entry"
            )),
        }
        found.extend(
            unsupported_thresholds(scenario)
                .map(|limit| format!("{path}: a live run cannot measure {}. Remove the limit", limit.metric.name())),
        );
        found.extend(
            scenario
                .from
                .iter()
                .map(|from| format!("{path} begins with the older version {from}: use `ferret live --upgrade-from`")),
        );
        found.extend(unsupported(scenario, broker, has_app).map(|why| format!("{path}: {why}")));
        found
    }

    /// An exploration uses virtual time where it can.
    pub(super) fn is_simulated(&self) -> bool {
        let prefers_virtual_time = matches!(self.entry.mode, Mode::Explore { live: false, .. });
        self.needs_virtual_time() || (prefers_virtual_time && simulation::check_support(&self.scenario).is_ok())
    }

    /// An exploration whose entry or scenario selects a broker for virtual time never uses real time instead.
    fn needs_virtual_time(&self) -> bool {
        let has_broker = self.entry.names_broker || self.scenario.uses_rabbitmq() || !self.scenario.has_processes();
        has_broker && matches!(self.entry.mode, Mode::Explore { live: false, .. })
    }
}

fn live_obstacles(scenario: &Scenario, command: &[String], broker: &Broker) -> Vec<String> {
    let path = &scenario.path;
    let mut found = Vec::new();
    match command.first() {
        None if scenario.needs_application() => {
            found.push(format!("{path} needs an application: add `command = [\"PROGRAM\", …]` to the entry"));
        }
        Some(program) if ferret_app::find_program(program.as_ref(), Path::new(".")).is_none() => found.push(format!(
            "there is no program `{}`. Install it, or give its path from the current folder",
            ferret_live::mask_urls_in(program)
        )),
        _ => {}
    }
    found.extend(scenario.steps.iter().filter_map(|step| {
        let why = ferret_live::refusal(scenario, step, broker, !command.is_empty())?;
        Some(format!("{}: not possible with this broker: {why}. Remove the step", place_of_step(scenario, step)))
    }));
    if scenario.swarm.is_some() {
        found.push(format!("{path}: `[swarm]` needs the simulation. Move the file to the top-level `scenarios`"));
    }
    found
}
