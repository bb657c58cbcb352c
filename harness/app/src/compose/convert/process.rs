//! Turns a service that has its source in the project into a process.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use ferret_scenario::text::variables::Template;

use super::{container::Container, notes, paths::Paths, scripts};
use crate::compose::{
    draft::{COUNT_MAX, Draft, Env, Process},
    files::{base_name, join, parent, read_text},
    project::service::Condition,
    words::{Edit, Flat, find_word, reference, script_index},
};

/// Programs that only prepare a container's first process. The host may lack them.
const INIT_PROGRAMS: [&str; 3] = ["tini", "tini-static", "dumb-init"];

/// Returns a process with the settings that are the same on the host and in an image.
pub(super) fn common(container: &Container<'_>, all: &[Container<'_>], name: &str, draft: &mut Draft) -> Process {
    let service = container.service;
    if service.replicas > COUNT_MAX {
        draft.note(&service.name, format!("A group has at most {COUNT_MAX} processes."));
    }

    let mut dependents =
        all.iter().flat_map(|other| &other.service.dependencies).filter(|it| it.service == service.name);
    let http_port = service.ports.iter().map(|port| port.inside).find(may_be_http);
    Process {
        name: name.to_owned(),
        env_files: container.env_files.clone(),
        file_values: container.file_values.clone(),
        count: service.replicas.min(COUNT_MAX),
        is_job: dependents.clone().any(|it| it.condition == Condition::Completed),
        must_be_healthy: dependents.any(|it| it.condition == Condition::Healthy && it.is_required),
        restart: service.restart,
        port: http_port,
        is_published: http_port.is_some(),
        ..Process::default()
    }
}

/// Completes the result of [`common`] for the host.
pub(super) fn convert(container: &Container<'_>, process: Process, draft: &mut Draft) -> Process {
    let service = container.service;
    let mut paths = Paths::new(container, parent(&draft.sources[0]));
    let mut command = paths.command(without_init(&container.words));
    note_missing_files(&command, &paths.folder, &service.name, draft);
    add_interpreter(&mut command, &paths.folder);

    let mut env = Env::new();
    for (name, value) in container.file_values.iter().filter(|(name, _)| !container.env.contains_key(*name)) {
        let value = Template::literal(value);
        env.extend(Some(paths.value(&value, true)).filter(|mapped| *mapped != value).map(|it| (name.clone(), it)));
    }
    env.extend(container.env.iter().map(|(name, value)| (name.clone(), paths.value(value, true))));
    if let Some(path) = paths.search_path()
        && !container.file_values.contains_key("PATH")
    {
        env.entry("PATH".to_owned()).or_insert(path);
    }

    let health_check = paths.command(container.health_check());
    let mut ready: Vec<Template> = health_check.iter().map(|word| with_host(word, &process.name)).collect();
    add_interpreter(&mut ready, &paths.folder);

    let mut setup = Vec::new();
    for folder in &paths.data_folders {
        let mut path = reference("FERRET_DATA");
        path.push_text(&format!("/{folder}"));
        setup.push(path);
    }
    if !setup.is_empty() {
        setup.splice(..0, ["mkdir", "-p"].map(Template::literal));
    }

    notes::note_process(container, &paths, draft);
    scripts::note_copied_files(container, &paths.folder, draft);
    Process { folder: paths.folder, command, setup, ready, env, ..process }
}

/// Excludes the usual ports of SSH, mail, TLS, debuggers and gRPC.
pub(super) fn may_be_http(port: &u16) -> bool {
    ![22, 25, 143, 443, 465, 587, 993, 2345, 5005, 5678, 8443, 9229, 50051].contains(port)
}

fn without_init(words: &[Template]) -> &[Template] {
    let is = |word: &Template, test: &dyn Fn(&str) -> bool| word.as_literal().is_some_and(test);
    if !words.first().is_some_and(|first| is(first, &|text| INIT_PROGRAMS.contains(&base_name(text)))) {
        return words;
    }
    let program = words[1..].iter().position(|word| !is(word, &|text| text.starts_with('-')));
    program.map_or(words, |program| &words[1 + program..])
}

/// `localhost:PORT` also reaches other processes, so a health check could pass because of one of them.
fn with_host(word: &Template, host: &str) -> Template {
    let flat = Flat::new(word);
    let ranges = ["localhost", "127.0.0.1", "0.0.0.0"].iter().flat_map(|name| find_word(&flat.text, name));
    flat.edited(ranges.map(|range| Edit { range, replacement: Template::literal(host) }).collect())
}

/// Puts the interpreter in front of a script that only the Dockerfile makes executable.
fn add_interpreter(command: &mut Vec<Template>, folder: &Path) {
    let Some(program) = command.first().and_then(Template::as_literal).filter(|it| it.contains('/')) else { return };
    let path = join(folder, program);
    if fs::metadata(&path).is_ok_and(|file| file.permissions().mode() & 0o111 == 0) {
        let text = read_text(&path).unwrap_or_default();
        let line = text.lines().next().and_then(|line| line.strip_prefix("#!")).unwrap_or_default();
        let words = line.split_whitespace().skip_while(|word| base_name(word) == "env" || *word == "-S");
        command.splice(..0, words.map(Template::literal));
    }
}

/// Names the programs and scripts of a command that the host does not have.
fn note_missing_files(command: &[Template], folder: &Path, service: &str, draft: &mut Draft) {
    const ENDINGS: [&str; 10] = [".py", ".js", ".mjs", ".cjs", ".ts", ".rb", ".php", ".sh", ".jar", ".dll"];
    if let Some(program) = command.first().and_then(Template::as_literal)
        && ENDINGS.iter().any(|ending| program.ends_with(ending))
        && !(program.contains('/') && read_text(&join(folder, program)).is_ok_and(|text| text.starts_with("#!")))
        && join(folder, program).exists()
    {
        let text = format!("{program} may need the entrypoint of the base image. Put its interpreter into `command`.");
        draft.note(service, text);
    }

    let script = script_index(command);
    for (index, word) in command.iter().enumerate() {
        let text = Flat::new(word).text;
        let parts: Vec<&str> = if Some(index) == script { text.split_whitespace().collect() } else { vec![&text] };
        // After `cd`, the folder is unknown.
        for part in parts.iter().take_while(|part| **part != "cd").map(|part| part.trim_end_matches(';')) {
            let is_file = index == 0 && part.contains('/') || ENDINGS.iter().any(|ending| part.ends_with(ending));
            let is_plain = part.chars().all(|c| c.is_alphanumeric() || "/._-*".contains(c)) && !part.starts_with('-');
            let path = join(folder, part);
            if is_file && is_plain && !path.exists() {
                let shown = if part.starts_with('/') { part.to_owned() } else { draft.path(&path) };
                draft.note(service, format!("{shown} does not exist. Build it, or correct `command` and `folder`."));
            }
        }
    }
}
