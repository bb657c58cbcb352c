//! Tests for `[[live]]` and `[[explore]]` that start no process: validation, and missing results.

use super::*;

pub(super) const HEAD: &str = "version = 1\nname = 'main'\n";
pub(super) const CLIENTS: &str = "version = 1\nname = 'plain'\nrun = { duration = '1s' }\ncluster = { nodes = 1 }\n\
    queues = [{ name = 'q' }]\npublishers = [{ name = 'p', queue = 'q', rate = 20 }]\n";
const SERVICES: &str = "version = 1\nname = 'shop'\nrun = { duration = '1s' }\ncluster = { nodes = 1 }\n\
    processes = [{ name = 'a', command = ['no-such-program'], count = 2 }]\n\
    checks = [{ name = 'c', command = ['true'] }]\n";

#[test]
fn check_and_gate_refuse_an_entry_that_cannot_run_in_full() {
    let step = "timeline.steps = [{ at = '0.5s', duplicate = { from = 'all', to = 'n2', share = 0.5 } }]";
    let workspace = Workspace::new(&[
        ("plain", CLIENTS),
        ("shop", SERVICES),
        ("bare", CLIENTS.split("publishers").next().unwrap()),
        ("step", &(CLIENTS.replace("nodes = 1", "nodes = 3") + step)),
        ("limit", &format!("{CLIENTS}expect.thresholds.'disk.max' = '< 1MiB'")),
    ]);
    for (entry, expected) in [
        ("live = []", "lacks `scenarios`"),
        ("[[live]]", "lacks `scenarios`"),
        ("live = [{ scenarios = ['plain'], repeat = 0 }]", "`repeat`"),
        ("live = [{ scenarios = ['plain'], broker = 'rabitmq' }]", "did you mean `rabbitmq`"),
        ("live = [{ scenarios = ['plain'] }]\nseeds = '1..2'", "`seeds` does not apply"),
        ("live = [{ scenarios = ['plain'] }]\nbaseline = { file = 'plain' }", "`[baseline]` does not apply"),
        ("live = [{ scenarios = ['plain'], command = ['no-such-app'] }]", "no program `no-such-app`"),
        ("live = [{ scenarios = ['bare'] }]", "needs an application"),
        ("live = [{ scenarios = ['step'] }]", "step:7: not possible with this broker"),
        ("live = [{ scenarios = ['limit'] }]", "cannot measure disk.max"),
        ("explore = [{ scenarios = ['shop'] }]", "no program `no-such-program`"),
        ("explore = [{ scenarios = ['plain'], live = true }]", "only virtual time shows its steps"),
        ("explore = [{ scenarios = ['shop'], depth = 3 }]", "`depth`"),
    ] {
        workspace.write("gate.toml", &format!("{HEAD}{entry}"));
        let checked = workspace.ferret(&["check", "@gate.toml"], &good());
        assert!(checked.code == exit::INVALID_SCENARIO && checked.err.contains(expected), "{entry}: {}", checked.err);
        let output = gate(&workspace, &["--annotate", "github"], &good());
        assert_eq!((output.code, output.err), (checked.code, checked.err));
        assert!(output.out.starts_with("::error file=FOLDER/gate.toml"), "{}", output.out);
    }
}

#[test]
fn check_counts_processes_and_only_warns_about_a_missing_program() {
    let output = Workspace::new(&[("shop.toml", SERVICES)]).ferret(&["check", "@shop.toml"], &good());
    assert_eq!(output.code, exit::PASS, "{}", output.err);
    assert!(output.out.contains("2 processes, 1 check, "), "{}", output.out);
    assert!(output.out.contains("warning: FOLDER/shop.toml: there is no program"), "{}", output.out);
}

#[test]
fn simulated_runs_do_not_satisfy_an_entry() {
    let workspace = workspace();
    workspace.write("shop.toml", SERVICES);
    for (table, name) in [("live", "shop.warren"), ("explore", "shop.explore")] {
        let policy = format!("{POLICY}[[{table}]]\nscenarios = ['shop.toml']");
        workspace.write("gate.toml", &policy);
        assert_eq!(gate(&workspace, &["--from", "@base"], &good()).code, exit::INCOMPLETE);
        assert_eq!(workspace.read("out/gate.json").contains("live runs are not compared"), table == "live");
        assert!(workspace.read("out/junit.xml").contains("<skipped"));
        let merged = workspace.ferret(&["merge", "@out", "--out", "@whole"], &good());
        assert!(merged.code == exit::INCOMPLETE && merged.err.contains(name), "{}", merged.err);
        let mixed = workspace.ferret(&["baseline", "save", "@out", "@new.json"], &good());
        assert_eq!(mixed.code, exit::INCOMPLETE);
    }
}

#[test]
fn sabotage_skips_the_entries_and_needs_simulated_scenarios() {
    let workspace = workspace();
    for (head, code, expected) in [(POLICY, 100, "skips the policy's live runs"), (HEAD, exit::USAGE, "it has none")] {
        workspace.write("gate.toml", &format!("{head}[[live]]\nscenarios = ['s']"));
        let output = gate(&workspace, &["--sabotage", "forget-vote"], &good());
        assert!(output.code == code && output.err.contains(expected), "{}", output.err);
    }
}

#[test]
fn the_schema_of_a_sweep_describes_its_entries() {
    let workspace = workspace();
    workspace.write("gate.toml", &format!("{POLICY}[[live]]\nscenarios = ['s']"));
    let output = gate(&workspace, &["--from", "@base"], &good());
    assert!(output.out.contains("gate main: incomplete (1 of 7 checks failed)"), "{}", output.out);
    let parse = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
    let schema = parse(&workspace.ferret(&["schema", "sweep"], &good()).out);
    let sweep = parse(&workspace.read("out/sweep.json"));
    let types = &schema["$defs"];
    let entries = &sweep["entries"];
    for (value, schema) in [(&sweep, &schema), (entries, &types["StoredUnits"]), (&entries["units"][0], &types["Unit"])]
    {
        for key in value.as_object().unwrap().keys() {
            assert!(schema["properties"].get(key).is_some(), "{key}");
        }
    }
}
