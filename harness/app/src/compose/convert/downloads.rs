//! Finds the commands that download packages at their start. A run has no network, so they fail or wait.

use super::container::{Container, Role};
use crate::compose::{draft::Draft, files::base_name, words::Flat};

/// Programs, each with its commands that download.
const INSTALLERS: [(&str, &[&str]); 20] = [
    ("apk", &["add", "update"]),
    ("apt", &["install", "update"]),
    ("apt-get", &["install", "update"]),
    ("bundle", &["install"]),
    ("cargo", &["build", "install", "run"]),
    ("composer", &["install", "update"]),
    ("dotnet", &["restore", "run", "watch"]),
    ("git", &["clone"]),
    ("go", &["get", "install", "mod", "run"]),
    ("gradle", &["bootRun", "build", "run"]),
    ("gradlew", &["bootRun", "build", "run"]),
    ("mvn", &["clean", "package", "spring-boot:run"]),
    ("mvnw", &["clean", "package", "spring-boot:run"]),
    ("npm", &["ci", "i", "install"]),
    ("pip", &["install"]),
    ("pip3", &["install"]),
    ("pnpm", &["i", "install"]),
    ("poetry", &["install"]),
    ("uv", &["sync"]),
    ("yarn", &["add", "install"]),
];

pub(super) fn note(container: &Container<'_>, draft: &mut Draft) {
    let words: Vec<String> = container.words.iter().map(|word| Flat::new(word).text).collect();
    let mut texts = vec![words.join(" ")];
    texts.extend(super::scripts::start_scripts(container).into_iter().map(|script| script.text));

    let mut lines = texts.iter().flat_map(|text| text.lines()).filter(|line| !line.trim_start().starts_with('#'));
    let Some(command) = lines.find_map(installer) else { return };
    let remedy = match container.role {
        Role::Image => "Move that step into the Dockerfile, and build the image",
        _ => "Run that step once yourself, and remove it from the start",
    };
    let text = format!("`{command}` may download packages at each start, and a run has no network. {remedy}.");
    draft.note(&container.service.name, text);
}

fn installer(line: &str) -> Option<String> {
    let words = line.split(|next: char| next.is_whitespace() || ";&|()\"'".contains(next));
    let words: Vec<&str> = words.filter(|word| !word.is_empty() && !word.starts_with('-')).collect();
    words.array_windows().find_map(|[program, command]| {
        let (name, commands) = INSTALLERS.iter().find(|(name, _)| *name == base_name(program))?;
        commands.contains(command).then(|| format!("{name} {command}"))
    })
}
