//! Keeps a process from changing files of the host, in a live run or on a machine without private files.

use std::path::Path;

use ferret_scenario::text::variables::Template;

use crate::compose::{
    draft::{Draft, Process},
    words::{Flat, find_word, reference},
};

/// These write a log to the home folder, and ask their registry for a newer version.
const NODE_TOOLS: [&str; 4] = ["npm", "npx", "pnpm", "yarn"];
/// The endings of the names of variables whose value is a file or a folder.
const PATH_NAMES: [&str; 5] = ["DIR", "DIRECTORY", "FOLDER", "FILE", "ROOT"];

pub(crate) fn isolate_files(draft: &mut Draft) {
    draft.processes.iter_mut().filter(|process| process.image.is_none()).for_each(isolate_node_tools);
    for process in draft.processes.clone().into_iter().filter(|process| process.image.is_none()) {
        let is_missing = |value: &Template| value.as_literal().is_some_and(is_missing_path);
        let paths = process.env.iter().filter(|(name, _)| PATH_NAMES.iter().any(|ending| name.ends_with(ending)));
        for (name, _) in paths.filter(|(_, value)| is_missing(value)) {
            let text = format!(
                "{name} has a path that this machine lacks. If the program writes there, begin it with \
                 ${{FERRET_DATA}}."
            );
            draft.note(&process.name, text);
        }
    }
}

fn is_missing_path(text: &str) -> bool {
    text.starts_with('/') && !Path::new(text).exists()
}

fn isolate_node_tools(process: &mut Process) {
    let uses_tool = |word: &Template| NODE_TOOLS.iter().any(|tool| !find_word(&Flat::new(word).text, tool).is_empty());
    if process.command.iter().chain(&process.ready).any(uses_tool) {
        let mut cache = reference("FERRET_DATA");
        cache.push_text("/npm");
        process.env.entry("npm_config_cache".to_owned()).or_insert(cache);
        process.env.entry("npm_config_update_notifier".to_owned()).or_insert(Template::literal("false"));
    }
}
