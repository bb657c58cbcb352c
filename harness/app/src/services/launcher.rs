//! Starts the scenario's commands with their variables, and collects their output.

use std::{
    cell::RefCell, env, ffi::OsString, io, os::unix::process::ExitStatusExt, path::PathBuf, process::ExitStatus, rc::Rc,
};

use ferret_model::application::Command;

use super::output::Output;
use crate::{Child, Launch, Variables, assertions::Assertions, host::Host, passwords::Secrets, recording::Recorder};

pub type SharedOutput = Rc<RefCell<Output>>;

pub struct Launcher {
    pub recorder: Rc<Recorder>,
    pub folder: PathBuf,
    /// The variables of every command. A process has its own addresses of the nodes.
    pub variables: Variables,
    pub secrets: Rc<Secrets>,
    pub assertions: RefCell<Assertions>,
}

impl Launcher {
    pub fn new_output(&self) -> SharedOutput {
        Rc::new(Output::new(&self.secrets).into())
    }

    pub fn prepare(&self, name: &str, command: &Command, own: &Variables, output: &SharedOutput) -> Launch {
        let mut variables = self.variables.clone();
        variables.extend(own.clone());
        variables.extend(self.assertions.borrow_mut().prepare_start(name));
        let inherited = |name: &str| variables.get(name).cloned().or_else(|| env::var(name).ok());
        let set: Variables = command.env.iter().map(|(name, value)| (name.clone(), expand(value, inherited))).collect();
        variables.extend(set);
        // Other variables are left for a shell that the command may start.
        let words = command.words.iter().map(|word| OsString::from(expand(word, |name| variables.get(name).cloned())));
        let recorder = Rc::clone(&self.recorder);
        let output = Rc::clone(output);
        Launch {
            name: name.to_owned(),
            words: words.collect(),
            env: variables,
            folder: self.folder.clone(),
            is_attached: false,
            output: Rc::new(move |bytes| output.borrow_mut().write(recorder.now(), bytes)),
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("cannot start `{}` for {name}: {source}", program.display())]
pub struct SpawnError {
    program: OsString,
    /// The process or the check that the command belongs to.
    name: String,
    source: io::Error,
}

pub fn spawn(host: &mut impl Host, launch: Launch) -> Result<Rc<dyn Child>, SpawnError> {
    let program = launch.words[0].clone();
    let name = launch.name.clone();
    host.spawn(launch).map_err(|source| SpawnError { program, name, source })
}

/// Describes an exit as a predicate: "exited with status 1".
pub fn describe_exit(status: ExitStatus) -> String {
    match status.code() {
        Some(code) => format!("exited with status {code}"),
        None => format!("was ended by signal {}", status.signal().unwrap_or(0)),
    }
}

/// Replaces each `${NAME}` that has a value.
fn expand(text: &str, value_of: impl Fn(&str) -> Option<String>) -> String {
    let mut parts = text.split("${");
    let first = parts.next().map(str::to_owned);
    let rest = parts.map(|part| {
        let expanded = part.split_once('}').and_then(|(name, rest)| Some(value_of(name)? + rest));
        expanded.unwrap_or_else(|| format!("${{{part}"))
    });
    first.into_iter().chain(rest).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_known_variables_are_expanded() {
        let value_of = |name: &str| (name == "A").then(|| "${B}".to_owned());
        assert_eq!(super::expand("x${A}/${B} $A ${A", value_of), "x${B}/${B} $A ${A");
    }
}
