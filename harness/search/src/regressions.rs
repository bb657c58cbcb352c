//! Regression seeds: seeds that have failed are stored next to the scenario and always run first.
//!
//! The seeds of `scenarios/gate/loss.toml` are in `scenarios/gate/regressions/loss.seeds`, a TOML file with one line
//! per seed. The file is sorted by seed and has no dates, so additions on different branches merge automatically.
//!
//! A seed gives another run on RabbitMQ, so those seeds are in `regressions/rabbitmq/loss.seeds`.

use std::{
    fmt::Write,
    path::{Path, PathBuf},
};

use ferret_scenario::text::{
    problem::{Problem, Problems},
    toml_writer,
};
use serde::Deserialize;

const FOLDER: &str = "regressions";
const RABBITMQ_FOLDER: &str = "regressions/rabbitmq";

/// A seed that once failed: one line of a seeds file.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct StoredSeed {
    pub seed: u64,
    /// The invariant that was violated, or the verdict's name if none was.
    #[serde(default)]
    pub invariant: String,
    #[serde(default)]
    pub reason: String,
    /// Whether a swarm aims the seed's steps at processes or at RabbitMQ's replicas. Older entries lack the key.
    #[serde(default)]
    pub aimed: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    version: u32,
    seeds: Vec<StoredSeed>,
}

/// Returns the path of the seeds file for the scenario in `file`, on Warren or on RabbitMQ.
pub fn path_for_broker(file: &Path, uses_rabbitmq: bool) -> PathBuf {
    let folder = if uses_rabbitmq { RABBITMQ_FOLDER } else { FOLDER };
    let name = Path::new(file.file_stem().unwrap_or_default()).with_added_extension("seeds");
    file.parent().unwrap_or(Path::new("")).join(folder).join(name)
}

/// Returns the path of the scenario that the seeds file `file` belongs to.
pub fn scenario_of(file: &Path) -> PathBuf {
    let name = Path::new(file.file_stem().unwrap_or_default()).with_added_extension("toml");
    let levels = if file.parent().is_some_and(|folder| folder.ends_with(RABBITMQ_FOLDER)) { 3 } else { 2 };
    file.ancestors().nth(levels).unwrap_or(Path::new("")).join(name)
}

/// Parses a seeds file.
///
/// # Errors
/// Returns a diagnostic with its location if the file is malformed or has an unknown version.
pub fn parse(path: &str, text: &str) -> Result<Vec<StoredSeed>, Problem> {
    let diagnostic = |span, message: String, help: &str| {
        let mut problems = Problems::new(path, text);
        problems.add(&span, "these stored seeds cannot be read", message, Some(help.to_owned()));
        problems.into_sorted().remove(0)
    };
    let line = "write `{ seed = 17, invariant = \"durability\", reason = \"…\" },`, one for each seed";
    let file: File = toml::from_str(text)
        .map_err(|error| diagnostic(error.span().unwrap_or(0..0), error.message().replace('\n', "; "), line))?;
    if file.version != 1 {
        return Err(diagnostic(0..0, format!("version {} is not known", file.version), "write `version = 1`"));
    }
    Ok(file.seeds)
}

/// Returns the text of a seeds file with these seeds, sorted and without duplicates.
pub fn render(seeds: &[StoredSeed]) -> String {
    let mut sorted: Vec<&StoredSeed> = seeds.iter().collect();
    sorted.sort_by_key(|stored| stored.seed);
    sorted.dedup_by_key(|stored| stored.seed);
    let mut text = String::from(
        "# Seeds that once failed. They run first, whatever other seeds are asked for. Written by --save-failures.\n\
         version = 1\n\
         seeds = [\n",
    );
    for StoredSeed { seed, invariant, reason, aimed } in sorted {
        let aimed = if *aimed { ", aimed = true" } else { "" };
        let invariant = toml_writer::string(invariant);
        let reason = toml_writer::string(reason);
        let _ = writeln!(text, "  {{ seed = {seed}, invariant = {invariant}, reason = {reason}{aimed} }},");
    }
    text + "]\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_kept_beside_their_scenario() {
        assert_eq!(path_for_broker(Path::new("a/b/loss.toml"), false), Path::new("a/b/regressions/loss.seeds"));
        assert_eq!(path_for_broker(Path::new("loss.v2.toml"), false), Path::new("regressions/loss.v2.seeds"));
        for file in ["a/b/loss.toml", "loss.v2.toml"] {
            assert_eq!(scenario_of(&path_for_broker(Path::new(file), false)), Path::new(file));
        }
    }

    #[test]
    fn a_seeds_file_round_trips() {
        let stored =
            |seed| StoredSeed { seed, invariant: "durability".into(), reason: "a \"b\" \\ c\td".into(), aimed: false };
        let text = render(&[stored(9), stored(2), stored(9)]);
        assert_eq!(parse("x.seeds", &text).expect("it is valid"), [stored(2), stored(9)]);
        assert_eq!(text.lines().filter(|line| line.contains("seed = ")).count(), 2, "one line each: {text}");
    }

    #[test]
    fn a_parse_error_has_a_span() {
        let text = "version = 1\nseeds = [\n  { sede = 3 },\n]\n";
        let problem = parse("x.seeds", text).expect_err("it is invalid");
        assert_eq!(&text[problem.span()], "sede");
        assert!(parse("x.seeds", "version = 2\nseeds = []").is_err());
    }
}
