use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use serde_json::json;

use super::*;
use crate::{Scenario, application::Ready, parse_with_definitions};

const BASE: &str = r#"# The shop.
version = 1
name = "shop"
run = { duration = "5s", drain = "9s" }

[cluster]
nodes = 3

[[processes]]
name = "api"
command = ["api", "-v"]
env = { A = "1", B = "2" }
ready = { output = "up" }

[timeline]
steps = [{ at = "1s", kill = { node = "n1" } }, { at = "2s", kill = { node = "n2" } }]

[[processes]]
name = "worker"
command = ["worker"]
"#;

/// Loads the first of `files`.
fn load(files: &[(&str, &str)]) -> Result<Scenario, Vec<Problem>> {
    let read = |path: &Path| {
        let file = files.iter().find(|(name, _)| Path::new(name) == path);
        file.map(|(_, text)| (*text).to_owned()).ok_or(io::ErrorKind::NotFound.into())
    };
    parse_with_definitions(files[0].0, files[0].1.to_owned(), read, Scenario::parse)
}

fn places(files: &[(&str, &str)]) -> Vec<String> {
    let describe = |problem: &Problem| format!("{}:{}: {}", problem.path(), problem.line(), problem.message);
    load(files).unwrap_err().iter().map(describe).collect()
}

#[test]
fn tables_merge_by_key_and_named_tables_by_name() {
    let own = r#"extends = "base.toml"
name = "own"
[run]
duration = "7s" # longer
[[processes]]
name = "mailer"
command = ["mailer"]
[[processes]]
name = "api"
command = ["other"]
ready.consumes = "q"
[processes.env]
B = "3"
[[timeline.steps]]
at = "3s"
kill = { process = "api" }
"#;
    let scenario = load(&[("own.toml", own), ("base.toml", BASE)]).unwrap();
    assert_eq!(scenario.name, "own");
    assert_eq!([scenario.run.duration.as_secs(), scenario.run.drain.as_secs()], [7, 9]);
    assert_eq!(scenario.steps.len(), 1);
    let processes = &scenario.application.processes;
    assert_eq!(processes.iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), ["api", "worker", "mailer"]);
    assert_eq!(processes[0].command.words, ["other"]);
    assert_eq!(processes[0].command.env.values().collect::<Vec<_>>(), ["1", "3"]);
    assert_eq!(processes[0].ready, Ready::Consumes("q".to_owned()));
    assert_eq!(Scenario::parse("own.toml", &scenario.text).unwrap(), scenario);
}

#[test]
fn the_paths_of_a_base_stay_relative_to_its_own_folder() {
    let base = BASE.replace("nodes = 3", "nodes = 3\ndefinitions = 'broker.json'");
    let files = [
        ("own.toml", "extends = 'a/middle.toml'\nname = 'own'"),
        ("a/middle.toml", "extends = 'b/base.toml'"),
        ("a/b/base.toml", &base),
        ("a/b/broker.json", r#"{"queues": [{"name": "q", "durable": true}]}"#),
    ];
    let scenario = load(&files).unwrap();
    assert_eq!(scenario.application.folder, Path::new("a/b"));
    assert_eq!(scenario.definitions.file.as_deref(), Some("a/b/broker.json"));

    let own = "extends = 'a/base.toml'\nname = 'own'\napplication.folder = 'src'";
    assert_eq!(load(&[("own.toml", own), ("a/base.toml", BASE)]).unwrap().application.folder, Path::new("src"));
}

#[test]
fn an_error_points_at_the_file_that_has_it() {
    let base = BASE.replace("nodes = 3", "nodes = 3\nspears = 1").replace("[\"worker\"]", "[\"worker\"]\ncount = 0");
    let own = "extends = 'base.toml'\n\n[[processes]]\nname = 'worker'\nrestart = 'sometimes'\n\
               [[processes]]\nname = 'new'\n[timeline]\nsteps = [\n{ at = 'soon', kill = { node = 'n1' } }]";
    let expected = [
        "own.toml:1: the file lacks `name`",
        "own.toml:5: unknown restart policy `sometimes`",
        "own.toml:6: `processes` lacks `command`",
        "own.toml:10: invalid duration",
        "base.toml:8: unknown key `spears`",
        "base.toml:22: `count` is out of range",
    ];
    assert_eq!(places(&[("own.toml", own), ("base.toml", &base)]), expected);
}

#[test]
fn a_name_that_one_file_has_twice_is_an_error() {
    let own = "extends = 'base.toml'\nname = 'own'\n[[checks]]\nname = 'c'\ncommand = ['a']\n\
               [[checks]]\nname = 'c'\ncommand = ['b']";
    let problems = load(&[("own.toml", own), ("base.toml", BASE)]).unwrap_err();
    assert_eq!(problems[0].line(), 7);
    assert!(problems[0].help.as_ref().unwrap().contains("in line 4 of own.toml;"), "{problems:?}");
}

#[test]
fn a_base_that_is_missing_broken_or_in_a_cycle_is_an_error() {
    let own = ("own.toml", "name = 'own'\nextends = 'base.toml'");
    assert_eq!(places(&[own]), ["own.toml:2: cannot extend `base.toml`"]);
    assert_eq!(places(&[own, ("base.toml", "\n\nextends = 'own.toml'")]), ["base.toml:3: cannot extend `own.toml`"]);
    assert_eq!(places(&[own, ("base.toml", "a = 1\nb =")]), ["base.toml:2: this is not TOML"]);
    let unread = Scenario::parse(own.0, own.1).unwrap_err();
    assert!(unread.iter().any(|problem| problem.message == "`base.toml` was not read"));
}

#[test]
fn editors_require_the_keys_of_a_base_only_without_extends() {
    let schema = editor_schema().to_value();
    assert_eq!(schema["required"], json!(["name"]));
    assert_eq!(schema["then"]["required"], crate::schema().as_value()["required"]);
    assert_eq!(schema["then"]["properties"]["run"]["required"], json!(["duration"]));
    assert_eq!(schema["$defs"]["RunTable"].get("required"), None);
    assert_eq!(schema["$defs"]["ProcessTable"]["required"], json!(["name"]));
}

/// Returns a file that sets each of a few keys to `value` or leaves it out, in a random syntax.
fn random_file(random: &mut Pcg64, value: u8) -> String {
    let syntaxes: [&[&str]; 2] = [
        &[
            "",
            "t = { a = V, u = { b = V } } # c\n",
            "t.c = V # c\nt.u.b = V\n",
            "[t] # c\n# c\na = V # c\n[t.u]\nd = V # c\n",
            "[t.u]\nb = V\n[[t.u.list]]\nx = V\n",
        ],
        &[
            "",
            "p = [\n{ name = 'a', e.x = V }, # c\n{ name = 'b', k = V }]\n",
            "[[p]]\nname = 'b' # c\nk = V\n[p.e]\ny = V\n[[p]]\nname = 'c'\n",
            "[[p]]\n# c\nname = 'a'\ne.y = V # c\n[other]\n[p.f]\nz = V\n",
        ],
    ];
    let mut parts = syntaxes.map(|choices| choices[random.random_range(0..choices.len())]);
    parts.sort_by_key(|part| part.starts_with('['));
    parts.concat().replace('V', &value.to_string())
}

/// The rules of the merge, on plain values.
fn merge_values(base: &mut toml::Value, own: toml::Value) {
    match (base, own) {
        (toml::Value::Table(base), toml::Value::Table(own)) => {
            for (key, value) in own {
                merge_values(base.entry(key).or_insert(false.into()), value);
            }
        }
        (toml::Value::Array(base), toml::Value::Array(own)) if own[0].get("name").is_some() => {
            for table in own {
                match base.iter_mut().find(|other| other["name"] == table["name"]) {
                    Some(other) => merge_values(other, table),
                    None => base.push(table),
                }
            }
        }
        (base, own) => *base = own,
    }
}

#[test]
fn the_merge_does_not_depend_on_the_syntax_of_the_files() {
    let mut random = Pcg64::seed_from_u64(1);
    let parse = |text: &str| toml::Value::Table(text.parse().unwrap_or_else(|error| panic!("{text}\n{error}")));
    for _ in 0..1000 {
        let texts = [1, 2, 3].map(|value| random_file(&mut random, value));
        let mut expected = parse(&texts[0]);
        texts[1..].iter().for_each(|text| merge_values(&mut expected, parse(text)));
        let read = |path: &Path| match path.to_str() {
            Some("middle") => Ok(format!("extends = 'base'\n{}", texts[1])),
            _ => Ok(texts[0].clone()),
        };
        let files = ScenarioFiles::read("own", format!("extends = 'middle'\n{}", texts[2]), read).unwrap();
        assert_eq!(parse(&files.merged_text()), expected, "{texts:#?}");
    }
}
