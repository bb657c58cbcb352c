//! Writes a reproducer. A checksum in it shows whether the user has edited it, and then it is not replaced.

use std::{
    io,
    path::{Path, PathBuf},
};

use ferret_app::unmask_copy;
use ferret_scenario::Repro;
use ferret_search::results::text_hash;

use crate::files::{
    layout::REPRODUCER_EXTENSION,
    paths::read_source,
    reading::read_text,
    writing::{NamedFile, OutputFolder},
};

/// Unlike `text-hash`, the checksum covers comments.
const CHECKSUM: &str = "# Checksum: ";

pub(crate) enum ReproducerFile<'a> {
    Named(NamedFile),
    InOutput { output: &'a OutputFolder, path: PathBuf },
}

impl<'a> ReproducerFile<'a> {
    pub(crate) fn named(path: &Path) -> io::Result<Self> {
        NamedFile::reserve(path, "a reproducer as Ferret wrote it", is_unedited).map(Self::Named)
    }

    /// Chooses a name in a run's `folder` that no file of the user has.
    pub(crate) fn in_output(output: &'a OutputFolder, folder: &Path, stem: &str) -> io::Result<Self> {
        Ok(Self::InOutput { output, path: output.free_name(folder, stem, REPRODUCER_EXTENSION)? })
    }

    pub(super) fn path(&self) -> &Path {
        match self {
            Self::Named(file) => file.path(),
            Self::InOutput { path, .. } => path,
        }
    }

    /// `head` has lines of comments.
    pub(super) fn write(&self, head: &str, scenario: &str) -> io::Result<()> {
        let checksum = checksum_of(&format!("{head}\n{scenario}"));
        let text = format!("{head}{CHECKSUM}{checksum}\n\n{scenario}");
        match self {
            Self::Named(file) => file.write(text),
            Self::InOutput { output, path } => output.write(path, text),
        }
    }
}

fn is_unedited(path: &Path) -> bool {
    let Ok(text) = read_text(path) else { return false };
    if let Some(checksum) = text.lines().find_map(|line| line.strip_prefix(CHECKSUM)) {
        return checksum == checksum_of(&text);
    }

    // The reproducer of an earlier release has only `text-hash`, which is that of the text with its secrets.
    let Ok(table) = text.parse::<toml::Table>() else { return false };
    let stored = table.get("repro").and_then(|repro| repro.get("text-hash")?.as_str());
    unmask_copy(text, path, read_source).is_ok_and(|text| stored == Some(&Repro::hash_of(&text)))
}

fn checksum_of(text: &str) -> String {
    let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with(CHECKSUM)).collect();
    text_hash(&lines.join("\n"))
}
