//! Tests that the schemas and scenarios in the repository match the program.

use super::*;
use crate::in_process::capture;

#[test]
fn the_schemas_in_the_tree_are_those_that_this_program_prints() {
    for (what, file) in [
        ("scenario", "scenarios/scenario.schema.json"),
        ("gate", "scenarios/gate.schema.json"),
        ("run", "reports/schema/run.schema.json"),
        ("sweep", "reports/schema/sweep.schema.json"),
        ("verdict", "reports/schema/gate.schema.json"),
    ] {
        let output = capture(["schema", what], &FakeSimulator::default());
        assert_eq!(output.code, exit::PASS);
        let kept = fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)).unwrap_or_default();
        assert!(kept == output.out, "the schema is outdated; run: cargo run -- schema {what} > {file}");
    }
}

#[test]
#[ignore = "second tier: slow"]
fn every_scenario_in_the_tree_is_valid() {
    let scenarios = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let output = capture([Path::new("check"), &scenarios], &FakeSimulator::default());
    assert_eq!(output.code, exit::PASS, "{}", output.err);
}

fn scenarios_in(folder: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(folder).expect("the folder is there").map(|file| file.expect("it can be listed").path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "toml")).collect()
}

#[test]
fn every_known_bad_scenario_plants_the_bug_of_its_name_and_says_what_it_violates() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/known-bad");
    for path in scenarios_in(&folder) {
        let text = fs::read_to_string(&path).expect("it can be read");
        let scenario = Scenario::parse("known-bad", &text).expect("the scenario is valid");
        assert_eq!(scenario.sabotage.map(|bug| bug.name()), path.file_stem().and_then(|stem| stem.to_str()));
        assert!(!scenario.expect.violated.is_empty(), "it says what the bug violates");
    }
}

#[test]
fn every_incident_cites_its_source_and_a_matching_planted_bug() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/incidents");
    let mut incidents = 0;
    for path in scenarios_in(&folder) {
        let text = fs::read_to_string(&path).expect("it can be read");
        let scenario = Scenario::parse("incidents", &text).expect("the scenario is valid");
        assert_eq!(Some(scenario.name.as_str()), path.file_stem().and_then(|stem| stem.to_str()));
        assert!(scenario.matching_sabotage.is_some() && scenario.sabotage.is_none(), "{}", scenario.name);
        assert!(text.contains("# Incident: ") && text.contains("# Reported: "), "{}", scenario.name);
        incidents += 1;
    }
    assert!(incidents >= 14, "{incidents}");
}
