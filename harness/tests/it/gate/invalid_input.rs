//! Tests for input that a gate rejects before running, and for how each output format reports the error.

use super::*;

#[test]
fn annotations_are_not_mixed_into_json() {
    let output = gate(&workspace(), &["--annotate", "github", "--message-format", "json"], &good());
    assert_eq!((output.code, output.out.as_str()), (exit::USAGE, ""));
    assert!(output.err.contains("omit one of them"), "{}", output.err);
}

#[test]
fn a_filter_of_the_policy_that_picks_nothing_is_quoted() {
    let policy = POLICY.replace("!name(soak)", "tag(nobody)");
    let policy = policy.split("[baseline]").next().expect("it begins without a baseline");
    let workspace = Workspace::new(&[("s/a.toml", &named("first")), ("gate.toml", policy)]);
    let output = gate(&workspace, &[], &good());
    assert_eq!(output.code, exit::NOTHING_SELECTED, "{}", output.err);
    assert!(output.err.contains("the filter `tag(nobody)` matches none of 1 scenarios"), "{}", output.err);
}

#[test]
fn invalid_files_are_reported_as_json() {
    let json_error = |file: &str, from: &str, to: &str| {
        let workspace = workspace();
        workspace.write(file, &workspace.read(file).replace(from, to));
        let output = gate(&workspace, &["--message-format", "json"], &good());
        assert_eq!(output.code, exit::INVALID_SCENARIO, "{}", output.err);
        serde_json::from_str::<serde_json::Value>(&output.out).unwrap_or_else(|error| panic!("{error}: {}", output.out))
    };
    let scenario = json_error("s/a.toml", "version = 1", "version = 9");
    assert_eq!((&scenario["verdict"], &scenario["problems"][0]["line"]), (&"invalid".into(), &1.into()), "{scenario}");
    let policy = json_error("gate.toml", "tolerance = \"5%\"", "tolerance = \"much\"");
    assert_eq!((policy["verdict"].as_str(), policy["problems"][0]["message"].is_string()), (Some("invalid"), true));
    assert!(policy["policy"].as_str().is_some_and(|path| path.ends_with("gate.toml")), "{policy}");
}

#[test]
fn every_gate_startup_error_is_reported_as_json() {
    let json_error = |change: (&str, &str), options: &[&str], code: u8| {
        let workspace = workspace();
        assert!(POLICY.contains(change.0), "{change:?}");
        workspace.write("gate.toml", &POLICY.replacen(change.0, change.1, 1));
        let output = gate(&workspace, &[&["--message-format", "json"], options].concat(), &good());
        assert_eq!(output.code, code, "{change:?} {options:?}: {}", output.err);
        let object: serde_json::Value = serde_json::from_str(&output.out)
            .unwrap_or_else(|error| panic!("{error}: {:?} {}", output.out, output.err));
        assert_eq!(object["verdict"], "refused", "{object}");
        object["explanation"].as_str().expect("it is a sentence").to_owned()
    };
    let long = json_error(("seeds = \"1..3\"", "seeds = \"1..900000\""), &[], exit::INVALID_SCENARIO);
    assert!(long.contains("900,004"), "the planted bug has four seeds: {long}");
    let nowhere = json_error(("", ""), &["--from", "@nowhere"], exit::INCOMPLETE);
    assert!(nowhere.contains("nowhere"), "{nowhere}");
    let nothing = json_error(("!name(soak)", "name(soak)"), &[], exit::NOTHING_SELECTED);
    assert!(nothing.contains("matches none of 1 scenarios"), "{nothing}");
    let workspace = workspace();
    let args = ["gate", "@gate.toml", "--message-format", "json", "--out", "@gate.toml/out"];
    let output = workspace.ferret(&args, &good());
    assert_eq!(output.code, exit::USAGE, "{}", output.err);
    assert!(output.out.contains("gate.toml/out") && output.out.contains("\"refused\""), "{}", output.out);
}

#[test]
fn a_refused_run_is_reported_as_json() {
    let workspace = workspace();
    for (options, code) in [
        (&["-E", "name(soak)"][..], exit::NOTHING_SELECTED),
        (&["-E", "nmae(soak)"], exit::USAGE),
        (&["--seeds", "1.."], exit::USAGE),
        (&["--seeds", "1..900000"], exit::USAGE),
        (&["--sabotage", "matching"], exit::USAGE),
        (&["--out", "@gate.toml/out"], exit::USAGE),
    ] {
        let output = workspace.ferret(&[&["run", "@s", "--message-format", "json"], options].concat(), &good());
        assert_eq!(output.code, code, "{options:?}: {}", output.err);
        let object: serde_json::Value = serde_json::from_str(&output.out).unwrap_or_else(|_| panic!("{options:?}"));
        assert_eq!(object["verdict"], "refused", "{object}");
    }
}

#[test]
fn file_errors_are_annotated_with_their_line() {
    let marked = |file: &str, from: &str, to: &str| {
        let workspace = workspace();
        workspace.write(file, &workspace.read(file).replacen(from, to, 1));
        let output = gate(&workspace, &["--annotate", "github"], &good());
        assert_eq!(output.code, exit::INVALID_SCENARIO, "{}", output.err);
        output.out
    };
    let policy = marked("gate.toml", "max-fail", "max-fial");
    assert!(policy.starts_with("::error file=FOLDER/gate.toml,line=7,title=Invalid policy::"), "{policy}");
    let scenario = marked("s/a.toml", "nodes = 3", "nods = 3");
    assert!(scenario.starts_with("::error file=FOLDER/s/a.toml,line=4,title=Invalid scenario::"), "{scenario}");
    let baseline = marked("base.json", "{", "[");
    assert!(baseline.starts_with("::error file=FOLDER/base.json,line=1,title=No baseline::"), "{baseline}");
}

#[test]
fn utf16_files_are_read_and_code_pages_are_diagnosed() {
    let workspace = workspace();
    for name in ["gate.toml", "s/a.toml", "base.json"] {
        let text = format!("\u{feff}{}", workspace.read(name).replace('\n', "\r\n"));
        let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(workspace.path(name), bytes).expect("it can be written");
    }
    let output = gate(&workspace, &[], &good());
    assert_eq!(output.code, exit::PASS, "{}{}", output.out, output.err);
    let text = named("first").replace("nodes = 3 }", "nodes = 3 } # Zo?");
    let bytes: Vec<u8> = text.bytes().map(|byte| if byte == b'?' { 0xeb } else { byte }).collect();
    fs::write(workspace.path("s/a.toml"), bytes).expect("it can be written");
    let output = workspace.ferret(&["check", "@s"], &good());
    assert_eq!(output.code, exit::INVALID_SCENARIO);
    for part in ["is neither UTF-8", "save the file as UTF-8"] {
        assert!(output.err.contains(part), "{}", output.err);
    }
}
