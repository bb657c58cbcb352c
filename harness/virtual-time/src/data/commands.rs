//! Builds the commands that visit every store of a run: `ferret internal dump` and `ferret internal advance`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    io,
    os::unix::ffi::OsStrExt,
    path::Path,
};

use ferret_scenario::Scenario;
use ferret_supervisor::{Program, Session};
use serde_json::json;

use crate::programs::{KeptServer, Programs};

/// Linux limits one variable to 128 KiB.
const SETTINGS_BYTES_MAX: usize = 120 << 10;

pub(super) struct Stores<'a> {
    pub programs: &'a Programs,
    pub servers: &'a [KeptServer],
    pub scenario: &'a Scenario,
    pub data_folder: &'a Path,
}

impl Stores<'_> {
    /// Returns the servers and the stubs that the command visits.
    pub fn names(&self) -> BTreeSet<String> {
        let servers = self.servers.iter().filter(|server| server.store.is_some()).map(|server| &server.name);
        servers.chain(self.stubs()).cloned().collect::<BTreeSet<_>>()
    }

    /// `name` must differ for each command of a run.
    pub fn command(&self, verb: &str, name: &str, options: &[(&str, String)]) -> io::Result<Program> {
        let mut words = Vec::from([ferret_app::services::program(), "internal", verb].map(OsString::from));
        let mut add = |name: &str, value: OsString| words.extend([name.into(), value]);
        for (name, value) in options {
            add(name, value.into());
        }

        let paths = self.programs.call(Session::written_paths);
        let list = Vec::from_iter(paths.iter().map(|path| path.as_os_str().as_bytes())).join(&0);
        let list_name = format!("files-of-{}", name.replace(' ', "-"));
        add("--files", self.programs.call(|supervisor| supervisor.add_file(&list_name, &list))?.into());

        for stub in self.stubs() {
            add("--stub", stub.into());
        }
        for KeptServer { name, store, addresses, .. } in self.servers {
            let Some(store) = store else { continue };
            add("--server", name.into());
            add("--program", (&store.path).into());
            add("--pid", store.pid.to_string().into());
            addresses.iter().for_each(|address| add("--address", address.to_string().into()));
        }

        let env = [
            ("FERRET_DATA".to_owned(), self.data_folder.display().to_string()),
            ("FERRET_DUMP_SETTINGS".to_owned(), self.settings()),
        ];
        let folder = self.scenario.working_directory();
        Ok(Program { name: name.to_owned(), words, env: BTreeMap::from_iter(env), folder, container: None })
    }

    fn stubs(&self) -> impl Iterator<Item = &String> {
        let processes = self.scenario.application.processes.iter();
        processes.filter(|process| process.command.internal_verb() == Some("stub")).map(|stub| &stub.name)
    }

    /// Returns the words and the variables of the run's commands, in which the command finds its logins.
    fn settings(&self) -> String {
        let servers = self.names();
        let mut programs = self.programs.started();
        programs.retain(|program| !program.env.contains_key("FERRET_DUMP_SETTINGS"));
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
}
