//! Replaces the container's paths in commands and variables by those of the host.

use std::{
    collections::BTreeSet,
    ops::Range,
    path::{Path, PathBuf},
};

use ferret_scenario::text::variables::Template;

use super::container::Container;
use crate::compose::{
    draft::valid_name,
    files::{join, relative},
    layout::Mapping,
    words::{Edit, Flat, HOLE, change_defaults, find_word, reference, script_index},
};

pub(super) struct Paths<'a> {
    container: &'a Container<'a>,
    /// The working directory on the host.
    pub(super) folder: PathBuf,
    /// The folders below `FERRET_DATA` that stand for named volumes.
    pub(super) data_folders: BTreeSet<String>,
}

impl<'a> Paths<'a> {
    pub(super) fn new(container: &'a Container<'a>, project_folder: &Path) -> Self {
        let folder = container.layout.host_folder(&container.workdir).or_else(|| container.context.clone());
        Self { container, folder: folder.unwrap_or_else(|| project_folder.to_owned()), data_folders: BTreeSet::new() }
    }

    pub(super) fn command(&mut self, words: &[Template]) -> Vec<Template> {
        let script = script_index(words);
        let mut mapped: Vec<Template> = Vec::new();
        for (index, word) in words.iter().enumerate() {
            let is_argument = Some(index) != script;
            let moved = word.as_literal().filter(|_| is_argument).and_then(|text| self.moved_file(text, index == 0));
            mapped.push(moved.map_or_else(|| self.value(word, false), |path| Template::literal(&path)));
        }
        // A program without a `/` would be searched for in PATH.
        if let Some(program) = mapped.first_mut().filter(|program| **program != words[0])
            && let Some(name) = program.as_literal().filter(|name| !name.contains('/'))
        {
            *program = Template::literal(&format!("./{name}"));
        }
        mapped
    }

    /// Replaces the absolute paths in a text. A variable may also hold the path of a URL, so its path `must_exist`,
    /// unless a mount other than that of the code has it.
    pub(super) fn value(&mut self, template: &Template, must_exist: bool) -> Template {
        let flat = Flat::new(template);
        let mut edits = Vec::new();
        let mut changes = find_word(&flat.text, "cd").into_iter().peekable();
        let mut folder = self.folder.clone();
        for range in absolute_paths(&flat.text) {
            // A script's relative paths start from its last `cd`.
            let argument = |change: &Range<usize>| flat.text.len() - flat.text[change.end..].trim_start().len();
            while let Some(change) = changes.next_if(|change| argument(change) < range.start) {
                let target = flat.text[argument(&change)..].split(is_delimiter).next().unwrap_or_default();
                let mapped = target.starts_with('/').then(|| self.container.layout.host_path(Path::new(target)));
                folder = mapped.flatten().unwrap_or_else(|| join(&folder, target));
            }
            let path = join(Path::new("/"), &flat.text[range.clone()]);
            let is_in_url = flat.text[..range.start].ends_with('/');
            let is_data_mount = |mount: &Mapping| !self.container.workdir.starts_with(&mount.inside);
            let is_data =
                self.container.layout.mounts.iter().any(|it| is_data_mount(it) && path.starts_with(&it.inside));
            let host = self.container.layout.host_path(&path).filter(|host| !must_exist || is_data || host.exists());
            let on_host = host.filter(|_| !is_in_url).map(|host| {
                let shown = relative(&folder, &host);
                let prefix = if shown.starts_with(['.', '/']) { "" } else { "./" };
                Template::literal(&format!("{prefix}{shown}"))
            });
            let Some(mut replacement) = self.in_volume(&path).or(on_host) else { continue };
            if flat.text[range.clone()].ends_with('/') {
                replacement.push_text("/");
            }
            edits.push(Edit { range, replacement });
        }
        let mut mapped = flat.edited(edits);
        change_defaults(&mut mapped, |_, default| self.value(default, must_exist));
        mapped
    }

    /// Returns the host's `PATH` behind the folders of the project that the image's has, if there are any.
    pub(super) fn search_path(&self) -> Option<Template> {
        let folders = self.container.path_folders();
        if folders.is_empty() {
            return None;
        }

        let mut path = Template::default();
        for folder in folders {
            path.push_text(&format!("{}:", relative(&self.folder, &folder)));
        }
        path.parts.extend(reference("PATH").parts);
        Some(path)
    }

    /// A named volume holds state, which belongs in `FERRET_DATA`. One that keeps code or packages does not.
    fn in_volume(&mut self, path: &Path) -> Option<Template> {
        let volume = self.container.service.volumes.iter().find(|volume| path.starts_with(&volume.inside))?;
        let has_packages = ["node_modules", "vendor", ".venv", "venv"].iter().any(|name| volume.inside.ends_with(name));
        if has_packages || self.container.workdir.starts_with(&volume.inside) {
            return None;
        }
        let name = valid_name(&volume.name);
        let mut template = reference("FERRET_DATA");
        template
            .push_text(&join(&Path::new("/").join(&name), path.strip_prefix(&volume.inside).ok()?).to_string_lossy());
        self.data_folders.insert(name);
        Some(template)
    }

    /// Returns the host's path for a relative one, if the image has the file at another place than the project.
    fn moved_file(&self, word: &str, is_program: bool) -> Option<String> {
        let layout = &self.container.layout;
        let inside = if is_program && !word.contains('/') {
            self.container.copied_program(word)?
        } else {
            let is_like_path = word.contains(['/', '.']) && !word.starts_with(['/', '-']) && !word.contains(':');
            is_like_path.then(|| join(&self.container.workdir, word))?
        };
        let host = layout.host_path(&inside).filter(|host| host.exists() || is_program || layout.is_target(&inside))?;
        let is_in_place = host == join(&self.folder, word) && (word.contains('/') || !is_program);
        let path = relative(&self.folder, &host);
        (!is_in_place).then(|| if is_program && !path.contains('/') { format!("./{path}") } else { path })
    }
}

/// Finds the absolute paths in a command, a list of paths, or a URL such as `sqlite:////data/shop.db`.
fn absolute_paths(text: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    for (start, _) in text.match_indices('/') {
        let before = &text[..start];
        let begins_path = before.is_empty()
            || before.ends_with(is_delimiter)
            || before.ends_with(":///")
            || before.ends_with("file://");
        if begins_path && !text[start..].starts_with("//") {
            let length = text[start..].find(|next| is_delimiter(next) || next == HOLE || next == '?');
            found.push(start..length.map_or(text.len(), |length| start + length));
        }
    }
    found.retain(|range| range.len() > 1);
    found
}

pub(super) fn is_delimiter(character: char) -> bool {
    character.is_whitespace() || "=:;,\"'()<>|&".contains(character)
}
