//! Checks the manual against the program: links, commands, TOML, quoted output, and coverage of keys and names.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use ferret_scenario::{Invariant, Metric, Sometimes, shape, text::problem::Problems};
use serde_json::Value;

/// Returns the text of every manual page, keyed by its path in the repository.
pub fn pages() -> BTreeMap<PathBuf, String> {
    crate::style::files("md")
}

fn is_guide_or_reference(page: &Path) -> bool {
    page.starts_with("docs/guides") || page.starts_with("docs/reference")
}

/// With `--help` at its end, a command parses its arguments and does nothing else. The tutorials' commands also run.
#[test]
fn the_program_accepts_the_arguments_of_each_command_in_the_manual() {
    let mut commands = BTreeMap::new();
    for (path, text) in pages() {
        for block in text.split("```").skip(1).step_by(2) {
            if block.starts_with("sh") || block.starts_with("console") {
                let lines = block.replace("\\\n", " ");
                commands.extend(lines.lines().filter_map(ferret_arguments).map(|arguments| (arguments, path.clone())));
            }
        }
    }
    assert!(commands.len() > 50, "too few commands found: {commands:?}");

    for (arguments, path) in commands {
        let output =
            Command::new(env!("CARGO_BIN_EXE_ferret")).args(&arguments).arg("--help").output().expect("it runs");
        assert!(
            output.status.success(),
            "{}: {arguments:?}: {}",
            path.display(),
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

/// Returns the arguments that are meant for Ferret, if the line of a shell calls it.
fn ferret_arguments(line: &str) -> Option<Vec<String>> {
    let mut words = shlex::split(line)?.into_iter().skip_while(|word| word == "$" || word.contains('='));
    if words.next()? != "ferret" {
        return None;
    }
    Some(words.take_while(|word| word != "--" && !word.starts_with(['|', '>', '&'])).collect())
}

#[test]
fn each_toml_example_is_a_part_of_a_scenario_or_a_policy() {
    let scenario = ferret_scenario::schema().to_value();
    let policy = ferret_search::gate::schema().to_value();

    let mut examples = 0;
    for (path, text) in pages() {
        for block in text.split("```").skip(1).step_by(2).filter(|block| block.starts_with("toml")) {
            let (_, example) = block.split_once('\n').expect("a block has several lines");
            let is_cargo_manifest = example.contains("dependencies]");
            if is_cargo_manifest {
                continue;
            }

            let errors = [&scenario, &policy].map(|schema| schema_errors(schema, example));
            assert!(errors.iter().any(Vec::is_empty), "{}: {errors:?} in\n{example}", path.display());
            examples += 1;
        }
    }
    assert!(examples > 30, "too few examples found: {examples}");
}

/// Validates a part of a file, which may lack required keys.
fn schema_errors(schema: &Value, example: &str) -> Vec<String> {
    let mut schema = schema.clone();
    schema["required"] = Value::Null;
    for table in schema["$defs"].as_object_mut().expect("the schema has tables").values_mut() {
        table["required"] = Value::Null;
    }

    let mut problems = Problems::new("example.toml", example);
    shape::read::<toml::Table>("example", "", &schema, example, &mut problems);
    problems.into_sorted().into_iter().map(|problem| problem.message).collect()
}

#[test]
fn each_page_that_the_code_names_exists() {
    let pages = pages();
    let mut names = 0;
    for (path, text) in ["rs", "toml", "py", "sh", "yml", "yaml"].into_iter().flat_map(crate::style::files) {
        let words = text.split(|c: char| !c.is_alphanumeric() && !"/-.".contains(c));
        let files = words.map(|word| Path::new(word.trim_end_matches('.')));
        for page in files.filter(|file| file.starts_with("docs") && file.extension().is_some_and(|it| it == "md")) {
            assert!(pages.contains_key(page), "{} names {}", path.display(), page.display());
            names += 1;
        }
    }
    assert!(names > 10, "too few names found: {names}");
}

/// Returns GitHub's link anchor for a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().to_lowercase();
    kept.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c)).collect::<String>().replace(' ', "-")
}

#[test]
fn every_link_of_the_manual_leads_somewhere() {
    let pages = pages();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace");
    let mut links = 0;
    for (path, text) in &pages {
        let folder = path.parent().expect("a page is a file");
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            if link.starts_with("https://") {
                continue;
            }
            links += 1;
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { root.join(path) } else { root.join(folder).join(file) };
            assert!(target.exists(), "{}: {link} leads nowhere", path.display());
            if !heading.is_empty() {
                let text = fs::read_to_string(&target).expect("a page");
                let mut headings = text.lines().filter(|line| line.starts_with('#'));
                let found = headings.any(|line| anchor(line.trim_start_matches('#')) == heading);
                assert!(found, "{}: {link} leads to no heading", path.display());
            }
        }
    }
    assert!(links > 20, "too few links found: {links}");
}

#[test]
fn the_manual_quotes_current_trace_hashes() {
    let pages = pages();
    let traces = include_str!("../../../scenarios/smoke/traces.txt");
    let known: BTreeSet<&str> = traces.lines().filter_map(|line| line.rsplit(' ').next()).collect();
    let passes = pages
        .iter()
        .filter(|(path, _)| is_guide_or_reference(path))
        .flat_map(|(_, text)| text.lines())
        .filter(|line| line.starts_with("pass   "));
    let quoted = passes.filter_map(|line| line.split_once("trace ")).map(|(_, rest)| &rest[..16]);
    let quoted: Vec<&str> = quoted.collect();
    assert!(!quoted.is_empty() && quoted.iter().all(|hash| known.contains(hash)), "{quoted:?} {known:?}");
}

/// Returns all keys in a schema, except those of timeline steps, which `ferret faults` documents.
fn keys(schema: &Value) -> BTreeSet<&str> {
    let steps = schema["$defs"]["StepTable"].to_string();
    let is_of_steps = |name: &str| name == "StepTable" || steps.contains(&format!("#/$defs/{name}\""));
    let tables = schema["$defs"].as_object().into_iter().flatten();
    let tables = tables.filter(|(name, _)| !is_of_steps(name)).map(|(_, table)| table);
    let properties = tables.chain([schema]).filter_map(|table| table["properties"].as_object());
    properties.flat_map(|properties| properties.keys().map(String::as_str)).collect()
}

#[test]
fn the_manual_has_every_key_and_name_of_scenarios_and_policies() {
    let pages = pages();
    let scenario = ferret_scenario::schema();
    let policy = ferret_search::gate::schema();
    let names = Invariant::ALL.map(Invariant::name).into_iter().chain(Sometimes::ALL.map(Sometimes::name));
    let of_scenarios = keys(scenario.as_value()).into_iter().chain(names).chain(Metric::ALL.map(Metric::name));
    let of_scenarios: Vec<&str> = of_scenarios.collect();
    assert!(of_scenarios.len() > 80, "too few names found: {of_scenarios:?}");
    let reference: String =
        pages.into_iter().filter(|(path, _)| is_guide_or_reference(path)).map(|(_, text)| text).collect();
    let spellings = |name: &str| [format!("`{name}`"), format!("{name} = "), format!("[{name}]"), format!(".{name}]")];
    let is_missing = |name: &&str| !spellings(name).iter().any(|spelling| reference.contains(spelling));
    let missing: Vec<&str> = of_scenarios.into_iter().chain(keys(policy.as_value())).filter(is_missing).collect();
    assert!(missing.is_empty(), "the guides and the reference lack {missing:?}");
}
