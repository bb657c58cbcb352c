//! The keys that run a process or a check in the container of an image.

use std::{ops::Range, sync::Arc};

use super::{ProcessTable, ready_made::span_of};
use crate::{
    application::{
        Command, Process,
        container::{Container, Volume, is_secret_file, parse_target},
    },
    check::Checker,
    text::problem::suggestion,
    values::At,
};

/// The name of an image with PostgreSQL or MySQL has one of these.
const DATABASE_NAMES: [&str; 7] = ["postgres", "postgis", "pgvector", "timescale", "mysql", "mariadb", "percona"];

impl ProcessTable {
    /// Makes each entry of `files` a variable, so that it is interpolated and masked as those are.
    pub(super) fn derive_file_variables(&mut self) {
        for (index, (target, contents)) in self.files.iter().enumerate() {
            self.env.insert(file_variable(index, target), contents.clone());
        }
    }

    pub(super) fn looks_like_database(&self) -> bool {
        let is_server = self.role.name() != Some("job");
        is_server && self.image.value().is_some_and(|image| DATABASE_NAMES.iter().any(|name| image.contains(name)))
    }
}

impl Checker<'_> {
    pub(super) fn container(&mut self, table: &ProcessTable, span: &Range<usize>) -> Option<Arc<Container>> {
        let Some(image) = table.image.value() else {
            self.check_process_without_image(table, span);
            return None;
        };
        if let Some(folder) = table.folder.0.as_ref().filter(|folder| !folder.value.starts_with('/')) {
            let label = "with `image`, it is a path in the image";
            self.problems.add(&folder.span, "`folder` must be absolute", label, Some("write `/app`".to_owned()));
        }

        let mut container = Container {
            process: table.name.value().cloned().unwrap_or_default(),
            image: image.clone(),
            entrypoint: table.entrypoint.value().cloned(),
            user: table.user.value().cloned(),
            folder: table.folder.value().cloned(),
            uses_health_check: table.ready.value().is_none_or(super::ReadyTable::has_only_required)
                && table.role.name() != Some("job"),
            ..Container::default()
        };
        for At { value, span } in &table.volumes {
            match Volume::parse(value) {
                Ok(volume) => container.volumes.push(volume),
                Err(error) => {
                    let help = Some("write `./src:/app`, or `data:/var/lib/data`".to_owned());
                    self.problems.add(span, "this volume is not valid", error.to_string(), help);
                }
            }
        }
        for (index, (target, At { span, .. })) in table.files.iter().enumerate() {
            match parse_target(target) {
                Ok(path) => _ = container.files.insert(path, file_variable(index, target)),
                Err(error) => self.problems.add(span, format!("`{target}` is not valid"), error.to_string(), None),
            }
        }
        Some(Arc::new(container))
    }

    fn check_process_without_image(&mut self, table: &ProcessTable, span: &Range<usize>) {
        if table.command.0.is_none() && !self.problems.any_within(span) {
            let help = Some("add `command = [\"python3\", \"worker.py\"]`, or `image = \"shop-worker\"`".to_owned());
            self.problems.add(span, "`processes` lacks `command`", "`command` is missing", help);
        }

        let keys = [
            ("entrypoint", span_of(&table.entrypoint)),
            ("user", span_of(&table.user)),
            ("volumes", table.volumes.first().map(|at| at.span.clone())),
            ("files", table.files.values().next().map(|at| at.span.clone())),
        ];
        self.refuse_keys(&keys, "a process without `image`");
    }

    /// Returns the command of the process in whose container a check runs.
    pub(super) fn container_command(&mut self, name: &At<String>, processes: &[Process]) -> Command {
        let candidates = Vec::from_iter(processes.iter().filter(|process| process.command.container.is_some()));
        if let Some(process) = candidates.iter().find(|process| process.name == name.value) {
            return process.command.clone();
        }

        let names = Vec::from_iter(candidates.iter().map(|process| process.name.as_str()));
        let help = if names.is_empty() { "remove `process`".to_owned() } else { suggestion(&name.value, &names) };
        let message = format!("`{}` has no container", name.value);
        self.problems.add(&name.span, message, "not a process with `image`", Some(help));
        Command::default()
    }
}

fn file_variable(index: usize, target: &str) -> String {
    format!("FERRET_FILE_{index}{}", if is_secret_file(target.as_ref()) { "_SECRET" } else { "" })
}

#[cfg(test)]
mod tests {
    use crate::Scenario;

    const HEAD: &str = "version = 1\nname = 's'\nrun.duration = '1s'\ncluster = { nodes = 1, image = 'rabbitmq:4' }\n\
                        [[processes]]\nname = 'db'\n";

    #[test]
    fn a_written_scenario_has_the_same_containers() {
        let keys = "image = 'postgres'\nentrypoint = []\nuser = '5'\nfolder = '/a'\nready.port = 1\n\
                    volumes = ['./a:/a:ro', '/b']\nfiles = { '/c' = 'd' }\n[[checks]]\nname = 'c'\nsql = 'select 1'";
        let scenario = Scenario::parse("s.toml", &format!("{HEAD}{keys}")).unwrap();
        let written = Scenario::parse("s.toml", &scenario.to_toml()).unwrap();

        assert_eq!(written.application.processes, scenario.application.processes);
        assert_eq!(written.application.checks, scenario.application.checks);
        assert_eq!(written.rabbitmq.image.as_deref(), Some("rabbitmq:4"));
    }

    #[test]
    fn the_keys_of_a_container_need_an_image() {
        for (keys, expected) in [
            ("", "lacks `command`"),
            ("command = ['db']\nvolumes = ['/a']", "`volumes` does not apply"),
            ("command = ['db']\n[[checks]]\nname = 'c'\nprocess = 'db'\ncommand = ['c']", "`db` has no container"),
            ("image = 'db'\nfolder = 'api'", "must be absolute"),
        ] {
            let problems = Scenario::parse("s.toml", &format!("{HEAD}{keys}")).unwrap_err();
            assert!(problems[0].message.contains(expected), "{keys}: {problems:?}");
        }
    }
}
