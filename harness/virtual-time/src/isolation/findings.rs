//! Adds a run's contacts with the machine to its result.

use std::path::{Path, PathBuf};

use ferret_app::{Observations, ResultFile};
use ferret_engine::FinishedRun;
use ferret_record::{InvariantResult, Reason, Verdict};
use ferret_scenario::{Scenario, application::Role};
use ferret_supervisor::{Contact, Isolation, Target, WrittenFiles};

use super::announcer::remedy;
use crate::{error::Error, run::replay_warning, trial::abandon};

/// The name of the warning that a contact with a server outside was refused.
pub const OUTSIDE: &str = "outside";
const SHARED_FILES: &str = "shared-files";
/// A stub would answer the load, and the application would get no work.
const LOAD_REMEDY: &str = "Send the load to one of your processes, by its name and the port on which it listens. In a \
                           Compose file, that is the container's port. To reach a real server, add it to `outside`";
/// A note names at most this many files.
const NAMED_FILES_MAX: usize = 5;
/// Compiling fewer modules takes no noticeable time.
const COMPILED_MODULES_MIN: usize = 100;

/// `mask` replaces the secrets in a text.
pub(crate) fn add_isolation(
    judged: &mut FinishedRun<Observations>,
    isolation: &Isolation,
    scenario: &Scenario,
    mask: &dyn Fn(&str) -> String,
) {
    let FinishedRun { record, observations, .. } = judged;
    if let Some(path) = &isolation.file_of_other_run {
        abandon(record, Error::FileOfOtherRun { path: mask(&path.to_string_lossy()), remedy: file_remedy(isolation) });
    } else if let Some(path) = &isolation.shared_change {
        let impact = mask(&format!("the run changed your own {}", path.display()));
        let explanation = format!("A later command starts from that change. {}", file_remedy(isolation));
        record.invariants.push(InvariantResult::warning(
            SHARED_FILES,
            "each run has its own files",
            impact,
            explanation,
        ));
    }

    record.invariants.extend(refusal_warning(&isolation.refusals, scenario, mask));
    // An application can catch the error and skip its work. With the key, the user has chosen the refusals.
    if scenario.application.outside.is_none()
        && record.verdict() == Verdict::Pass
        && let Some(contact) = isolation.refusals.iter().find(|contact| may_carry_work(&contact.target))
    {
        record.add_problem(Reason::Abandoned { error: mask(&undecided_refusal(contact, scenario)) });
    }
    if !isolation.contacts.is_empty() {
        observations.application.replayable = Some(false);
        record.invariants.push(contact_warning(&isolation.contacts, mask));
    }

    if isolation.compiled_modules >= COMPILED_MODULES_MIN {
        observations.application.notes.push(format!(
            "Python compiled {} modules that have no bytecode, and does so in every start-up. To save that time, run \
             `python -m compileall` on the folder of the libraries",
            isolation.compiled_modules
        ));
    }
}

/// Adds the files that the run is to leave, and names those that it does not leave.
pub(crate) fn add_written_files(
    observations: &mut Observations,
    files: WrittenFiles,
    scenario: &Scenario,
    mask: &dyn Fn(&str) -> String,
) {
    let folder = scenario.working_directory();
    let notes = &mut observations.application.notes;
    let results: Vec<PathBuf> = files.results.iter().map(|file| file.path.clone()).collect();
    if !results.is_empty() {
        notes.push(mask(&format!("The run wrote {}", name_files(&results, &folder))));
    }
    if !files.state.is_empty() && !scenario.application.keeps_data {
        let names = name_files(&files.state, &folder);
        notes.push(mask(&format!("The run's changes of {names} were discarded. `keep-data = true` exports them")));
    }

    for file in files.results {
        observations.result_files.push(ResultFile { path: file.path, mode: file.mode, contents: file.contents });
    }
}

fn describe(contact: &Contact) -> String {
    format!("{contact}{}", source_of(contact))
}

fn source_of(contact: &Contact) -> String {
    contact.variable.as_ref().map(|name| format!(" (from {name})")).unwrap_or_default()
}

fn refusal_warning(
    refusals: &[Contact],
    scenario: &Scenario,
    mask: &dyn Fn(&str) -> String,
) -> Option<InvariantResult> {
    let mut attempts = Vec::new();
    for contact in refusals {
        attempts.push(format!("{} could not reach {}{}", contact.command, contact.target, source_of(contact)));
    }

    let impact = format!("{}, which is outside the scenario", attempts.first()?);
    let first = &refusals[0];
    let mut explanation =
        if is_of_load(first, scenario) { LOAD_REMEDY.to_owned() } else { refusal_remedy(first, scenario) };
    if attempts.len() > 1 {
        explanation += &format!(". Also, {}", attempts[1..].join("; "));
    }

    let mut warning = InvariantResult::warning(
        OUTSIDE,
        "the processes need no server outside the scenario",
        mask(&impact),
        mask(&explanation),
    );
    warning.finding.cases = refusals.len() as u64;
    warning.finding.subjects.clients.extend(refusals.iter().map(|contact| contact.command.clone()));
    Some(warning)
}

fn is_of_load(contact: &Contact, scenario: &Scenario) -> bool {
    let mut loads = scenario.application.processes.iter().filter(|process| process.is_simple_load());
    loads.any(|load| load.instances().contains(&contact.command))
}

/// A program must expect that a datagram is lost, and that an address has no name.
fn may_carry_work(target: &Target) -> bool {
    match target {
        Target::Tcp(_) | Target::Unix(_) => true,
        Target::Name(name) => !name.ends_with(".arpa"),
        Target::Udp(_) => false,
    }
}

fn undecided_refusal(contact: &Contact, scenario: &Scenario) -> String {
    format!(
        "{} could not reach {}{}, so it may have skipped a part of its work. Under `[application]`, write `{}` to \
         allow that server, or `outside = []` to test without it",
        contact.command,
        contact.target,
        source_of(contact),
        allowing_line(&contact.target, scenario)
    )
}

/// Returns the scenario's key `outside`, with `target` added.
fn allowing_line(target: &Target, scenario: &Scenario) -> String {
    let entry = match target {
        Target::Name(name) => format!("{name}:PORT"),
        Target::Unix(path) if !path.starts_with(['/', '@']) => format!("./{path}"),
        Target::Tcp(_) | Target::Udp(_) | Target::Unix(_) => target.to_string(),
    };
    let listed = scenario.application.outside.iter().flatten().map(ToString::to_string);
    format!("outside = {:?}", Vec::from_iter(listed.chain([entry])))
}

fn refusal_remedy(contact: &Contact, scenario: &Scenario) -> String {
    let target = &contact.target;
    let setting =
        contact.variable.as_ref().map_or("the application's setting".to_owned(), |name| format!("{name} in `env`"));
    let helpers = scenario.application.processes.iter().filter(|process| process.role == Role::Helper);
    let servers = Vec::from_iter(helpers.filter_map(|process| Some(format!("{}:{}", process.name, process.port?))));
    let is_usual_port = |port| service_for(port).0 != "stub";

    let replacement = match target {
        Target::Tcp(address) if address.ip().is_loopback() && !is_usual_port(address.port()) && !servers.is_empty() => {
            let port = address.port();
            format!(
                "No process listens on {target}. If Compose publishes a server on that port, change {setting} to its own \
                 port ({}), or give it `port = {port}`. Otherwise add the server under `[services]`",
                servers.join(", ")
            )
        }
        Target::Tcp(address) => {
            let (name, line) = service_for(address.port());
            let host = if address.ip().is_loopback() {
                String::new()
            } else {
                format!(", and change the host of {setting} to `{name}`")
            };
            format!("To replace {target}, write `{name} = {{ {line} }}` under `[services]`{host}")
        }
        Target::Name(name) => format!(
            "To replace {name}, write `stub = {{ kind = \"http\" }}` under `[services]` and `\"{name}\" = [\"stub\"]` \
             under `[hosts]`. With `[]` there, it is refused without a warning"
        ),
        Target::Udp(_) => format!(
            "To drop the datagrams without a warning, write `unused = []` under `[hosts]`, and change the host of {setting} to `unused`"
        ),
        Target::Unix(_) => {
            format!("To use a server of the scenario, replace the socket in {setting} by the server's host name")
        }
    };
    let line = allowing_line(target, scenario);
    format!("{replacement}. To reach the real server, write `{line}` under `[application]`")
}

/// Returns the name and the keys of the ready-made service that probably belongs on `port`.
fn service_for(port: u16) -> (&'static str, String) {
    let kind = match port {
        5432 => "postgres",
        3306 => "mysql",
        6379 => "redis",
        _ => return ("stub", format!("kind = \"http\", port = {port}")),
    };
    (kind, format!("kind = \"{kind}\""))
}

fn contact_warning(contacts: &[Contact], mask: &dyn Fn(&str) -> String) -> InvariantResult {
    let mut text = String::new();
    if contacts.iter().all(|contact| matches!(contact.target, Target::Name(_))) {
        text += "That is a lookup of a name outside the scenario. Correct the name, or add it under `[hosts]`";
    } else {
        text += "Start that server in `[services]`, or in `[[processes]]` with `role = \"helper\"`";
    }

    let contacts = mask(&Vec::from_iter(contacts.iter().map(describe)).join(", "));
    replay_warning(format!("this run is not replayable, because {contacts}"), text)
}

fn file_remedy(isolation: &Isolation) -> String {
    match &isolation.no_layer {
        Some(reason) => {
            format!("Runs share that file, because {reason}. Move it into FERRET_DATA, or {}", remedy(reason))
        }
        None => "Runs share that file, because Ferret cannot put an overlay on it. Move it into FERRET_DATA".to_owned(),
    }
}

fn name_files(paths: &[PathBuf], folder: &Path) -> String {
    let named =
        paths.iter().take(NAMED_FILES_MAX).map(|path| path.strip_prefix(folder).unwrap_or(path).to_string_lossy());
    let names = Vec::from_iter(named).join(", ");
    match paths.len().saturating_sub(NAMED_FILES_MAX) {
        0 => names,
        others => format!("{names} and {others} more"),
    }
}
