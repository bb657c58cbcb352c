//! Tests that `ferret check` refuses the policies that `ferret gate` refuses, with the same words.

use crate::{
    cli::{FakeSimulator, named},
    exit,
    workspace::Workspace,
};

fn workspace(policy: &str) -> Workspace {
    Workspace::new(&[
        ("gate.toml", &format!("version = 1\nname = 'g'\n{policy}")),
        ("a.toml", &named("first")),
        ("b.toml", &named("second")),
        ("broken.toml", &named("broken").replace("nodes = 3", "nodes = 99")),
        ("rabbit.toml", &named("rabbit").replace("nodes = 3", "nodes = 3, broker = 'rabbitmq'")),
    ])
}

#[test]
fn check_and_gate_refuse_the_same_policies() {
    let planted = |keys: &str| format!("scenarios = ['a.toml', 'b.toml']\n[[planted]]\nbug = 'forget-vote'\n{keys}");
    for (policy, expected) in [
        ("scenarios = ['broken.toml']".to_owned(), "nodes"),
        ("scenarios = ['a.toml']\nfilter = 'tag(none)'".to_owned(), "matches none"),
        ("scenarios = ['a.toml']\nbaseline.file = 'b.toml'".to_owned(), "is not a valid baseline"),
        ("scenarios = ['a.toml']\nseeds = '1..1000000000'".to_owned(), "the limit is 100,000"),
        (planted("scenarios = ['broken.toml']"), "nodes"),
        (planted("scenarios = ['rabbit.toml']"), "needs --broker warren"),
        (planted("seeds = '1..49999'"), "100,002 runs"),
        (planted("seeds = '0..18446744073709551615'"), "the limit is 100,000"),
        ("scenarios = ['a.toml']\nseeds = '1..100000'\nlive = [{ scenarios = ['b.toml'] }]".to_owned(), "100,001 runs"),
    ] {
        let workspace = workspace(&policy);
        let simulator = FakeSimulator::default();
        let checked = workspace.ferret_line("check @gate.toml", &simulator);
        assert_eq!(checked.code, exit::INVALID_SCENARIO, "{policy}");
        assert!(checked.err.contains(expected), "{policy}: {}", checked.err);

        let gated = workspace.ferret_line("gate @gate.toml --out @out", &simulator);
        assert_eq!(gated.err, checked.err);
        assert!(!workspace.path("out").exists(), "{policy}");
    }
}

#[test]
fn a_policy_may_have_exactly_the_most_runs() {
    let workspace = workspace("scenarios = ['a.toml']\nplanted = [{ bug = 'forget-vote', seeds = '1..99998' }]");
    let checked = workspace.ferret_line("check @gate.toml", &FakeSimulator::default());
    assert_eq!(checked.code, exit::PASS, "{}", checked.err);
}
