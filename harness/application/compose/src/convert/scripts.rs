//! Finds the paths of the image in the start scripts of a process that runs on the host. Scripts are not changed.

use std::{collections::BTreeSet, path::PathBuf};

use super::{container::Container, paths::is_delimiter};
use crate::{
    draft::Draft,
    files::{join, read_text},
    layout::Mapping,
    words::Flat,
};

const SCRIPTS_MAX: usize = 50;

/// Names each file of the project that a shell script expects at its place in the image.
pub(super) fn note_copied_files(container: &Container<'_>, folder: &std::path::Path, draft: &mut Draft) {
    let mut pending: Vec<PathBuf> = Vec::new();
    for word in container.words.iter().chain(container.health_check()) {
        let text = Flat::new(word).text;
        pending.extend(text.split(is_delimiter).filter_map(|word| file(container, word)).map(|file| file.host));
    }

    let mut scripts = BTreeSet::new();
    let mut named = BTreeSet::new();
    while let Some(script) = pending.pop() {
        let text = read_text(&script).unwrap_or_default();
        let has_shell = text.lines().next().is_some_and(|line| line.starts_with("#!") && line.contains("sh"));
        let is_shell = has_shell || script.extension().is_some_and(|extension| extension == "sh");
        if !is_shell || scripts.len() == SCRIPTS_MAX || !scripts.insert(script.clone()) {
            continue;
        }

        for (line, number) in text.lines().zip(1..).filter(|(line, _)| !line.trim_start().starts_with('#')) {
            for word in line.split(is_delimiter) {
                let Some(Mapping { inside, host }) = file(container, word) else { continue };
                let is_in_path = !word.contains('/') && container.path_folders().iter().any(|it| it.join(word) == host);
                if host != join(folder, word) && !is_in_path && named.insert(inside) {
                    let text = format!(
                        "{}:{number} uses {word}, which on this machine is {}. Change the script, or use the image.",
                        draft.path(&script),
                        draft.path(&host)
                    );
                    draft.note(&container.service.name, text);
                }
                pending.push(host);
            }
        }
    }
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
