//! The files of `--against`: the first results of the programs, and a file for each difference.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use ferret_reports::ReleaseComparison;
use ferret_run::programs::{Program, Setup, SyntaxError};
use ferret_search::{FirstRuns, ProgramFinding};
use serde::{Deserialize, Serialize};
use warren_protocol::text::quoted;

use super::{
    layout::{DIFFERENCES_FOLDER, PROGRAMS_FILE},
    stored_runs::{StoredRunsError, read_json},
    writing::OutputFolder,
};

/// A file name can have 255 bytes, and a long one is hard to type.
const STEM_CHARACTERS_MAX: usize = 60;

/// The result of running each program once on both releases. The parts of a gate have disjoint seeds.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct FirstPass {
    /// Names both releases.
    pub(crate) releases: String,
    pub(crate) seeds: BTreeMap<u64, FirstRuns>,
}

impl FirstPass {
    /// Returns `None` if the folder was made without `--against`.
    pub(crate) fn read(folder: &Path) -> Result<Option<Self>, StoredRunsError> {
        let file = folder.join(PROGRAMS_FILE);
        if file.exists() { read_json(&file).map(Some) } else { Ok(None) }
    }

    /// Joins the results of the parts of a gate.
    pub(crate) fn join(folders: &[PathBuf]) -> Result<Option<Self>, StoredRunsError> {
        let Some((first, others)) = folders.split_first() else { return Ok(None) };
        let mut whole = Self::read(first)?;
        for folder in others {
            let mixed = |with: &Path, without: &Path| StoredRunsError::MixedParts {
                with: with.into(),
                without: without.into(),
            };
            match (&mut whole, Self::read(folder)?) {
                (None, None) => {}
                (Some(_), None) => return Err(mixed(first, folder)),
                (None, Some(_)) => return Err(mixed(folder, first)),
                (Some(whole), Some(part)) => {
                    part.require(&whole.releases, folder)?;
                    whole.seeds.extend(part.seeds);
                }
            }
        }
        Ok(whole)
    }

    /// Fails if the results in `folder` are of other releases.
    pub(crate) fn require(&self, releases: &str, folder: &Path) -> Result<(), StoredRunsError> {
        if self.releases == releases {
            return Ok(());
        }
        let made = self.releases.clone();
        Err(StoredRunsError::OtherReleases { folder: folder.to_owned(), made, wanted: releases.to_owned() })
    }

    pub(crate) fn write(&self, output: &OutputFolder) -> io::Result<()> {
        output.write(&output.path().join(PROGRAMS_FILE), serde_json::to_vec(self).map_err(io::Error::other)?)
    }
}

/// The file of one difference, which `ferret replay` reads.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProgramFile {
    pub(crate) against: String,
    #[serde(default)]
    cluster: Setup,
    program: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ProgramFileError {
    #[error("{}", .0.message())]
    Keys(#[from] toml::de::Error),
    #[error(transparent)]
    Steps(#[from] SyntaxError),
}

impl ProgramFile {
    /// Returns `None` if the text is that of another kind of file.
    pub(crate) fn parse(text: &str) -> Option<Result<(Self, Program), ProgramFileError>> {
        let table: toml::Table = text.parse().ok()?;
        table.get("program")?;
        let read = || {
            let file: Self = table.try_into()?;
            let program = Program::parse(file.cluster, &file.program)?;
            Ok((file, program))
        };
        Some(read())
    }
}

/// Writes the program and the logs of a difference into `out`, and enters their places in it.
pub(crate) fn write_difference(
    finding: &mut ProgramFinding,
    number: usize,
    comparison: &ReleaseComparison,
    against: &str,
    out: &OutputFolder,
) -> io::Result<()> {
    let ProgramFinding { difference, program, older_log, newer_log } = finding;
    let plain = difference.name.chars().map(|it| if it.is_ascii_alphanumeric() || it == '_' { it } else { '-' });
    let stem: String = plain.take(STEM_CHARACTERS_MAX).collect();
    difference.file = format!("{DIFFERENCES_FOLDER}/{number}-{}.toml", stem.trim_end_matches('-'));
    let path = out.path().join(&difference.file);
    difference.replay = format!("ferret replay {}", quoted(&path.to_string_lossy()));

    // The outcomes are comments among the steps.
    let file =
        ProgramFile { against: against.to_owned(), cluster: program.setup, program: comparison.listing(difference) };
    let text = toml::to_string_pretty(&file).map_err(io::Error::other)?;
    out.write(&path, format!("# {}\n{text}", difference.name))?;

    let section = |name: &str, log: &[String]| format!("== {name}\n{}\n", log.join("\n"));
    out.write(
        &path.with_extension("log"),
        section(&comparison.older, older_log) + &section(&comparison.newer, newer_log),
    )
}
