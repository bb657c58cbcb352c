//! Finds the paths of the image in the start scripts of a process that runs on the host. Scripts are not changed.

use std::{collections::BTreeSet, path::PathBuf};

use super::{container::Container, paths::is_delimiter};
use crate::compose::{
    draft::Draft,
    files::{join, read_text},
    layout::Mapping,
    words::Flat,
};

const SCRIPTS_MAX: usize = 50;

pub(super) struct Script {
    path: PathBuf,
    pub text: String,
}

impl Script {
    /// Returns each word outside comments, with the number of its line.
    fn words(&self) -> impl Iterator<Item = (&str, usize)> {
        let lines = self.text.lines().zip(1..).filter(|(line, _)| !line.trim_start().starts_with('#'));
        lines.flat_map(|(line, number)| line.split(is_delimiter).map(move |word| (word, number)))
    }
}

/// Names each file of the project that a shell script expects at its place in the image.
pub(super) fn note_copied_files(container: &Container<'_>, folder: &std::path::Path, draft: &mut Draft) {
    let mut named = BTreeSet::new();
    for script in start_scripts(container) {
        for (word, number) in script.words() {
            let Some(Mapping { inside, host }) = file(container, word) else { continue };
            let is_in_path = !word.contains('/') && container.path_folders().iter().any(|it| it.join(word) == host);
            if host != join(folder, word) && !is_in_path && named.insert(inside) {
                let text = format!(
                    "{}:{number} uses {word}, which on this machine is {}. Change the script, or use the image.",
                    draft.path(&script.path),
                    draft.path(&host)
                );
                draft.note(&container.service.name, text);
            }
        }
    }
}

/// Returns the project's shell scripts that the command or the health check names, directly or through another.
pub(super) fn start_scripts(container: &Container<'_>) -> Vec<Script> {
    let mut pending: Vec<PathBuf> = Vec::new();
    for word in container.words.iter().chain(container.health_check()) {
        let text = Flat::new(word).text;
        pending.extend(text.split(is_delimiter).filter_map(|word| file(container, word)).map(|file| file.host));
    }

    let mut scripts: Vec<Script> = Vec::new();
    while let Some(path) = pending.pop() {
        let text = read_text(&path).unwrap_or_default();
        let has_shell = text.lines().next().is_some_and(|line| line.starts_with("#!") && line.contains("sh"));
        let is_shell = has_shell || path.extension().is_some_and(|extension| extension == "sh");
        if is_shell && scripts.len() < SCRIPTS_MAX && scripts.iter().all(|script| script.path != path) {
            let script = Script { path, text };
            pending.extend(script.words().filter_map(|(word, _)| file(container, word)).map(|file| file.host));
            scripts.push(script);
        }
    }
    scripts
}

/// Returns the file or folder of the project that a word of a script names.
fn file(container: &Container<'_>, word: &str) -> Option<Mapping> {
    if !word.contains(char::is_alphanumeric) || word.starts_with("//") {
        return None;
    }
    let inside = container.copied_program(word).unwrap_or_else(|| join(&container.workdir, word));
    let host = container.layout.host_path(&inside)?;
    (host.is_file() || word.starts_with('/') && host.is_dir()).then_some(Mapping { inside, host })
}
