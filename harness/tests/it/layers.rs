//! Checks that each crate of the harness uses only the layers that ARCHITECTURE.md allows.

use std::{collections::BTreeMap, fs};

use crate::style::{files, workspace_root};

/// Each layer, with its crates and the other layers that they may use.
const LAYERS: [(&str, &[&str], &[&str]); 6] = [
    ("core", &["events", "check", "scenario", "judge", "engine"], &[]),
    ("application", &["analysis", "app"], &["core"]),
    ("simulation", &["sim", "clients", "rabbitmq", "run"], &["core"]),
    ("real programs", &["supervisor", "virtual-time", "live"], &["core", "application", "simulation"]),
    ("many runs", &["search"], &["core", "application", "simulation"]),
    ("program", &["cli", "upgrades"], &["core", "application", "simulation", "real programs", "many runs"]),
];

/// Returns the crates in the folders of `harness/`, each with those of them that it uses.
fn crates() -> BTreeMap<String, Vec<String>> {
    let mut crates = BTreeMap::new();
    for (path, text) in files("toml") {
        let Some(folder) = path.to_str().unwrap().strip_prefix("harness/") else { continue };
        let Some(name) = folder.strip_suffix("/Cargo.toml") else { continue };

        let manifest: toml::Table = text.parse().unwrap();
        let used = manifest["dependencies"].as_table().unwrap().keys().filter_map(|it| it.strip_prefix("ferret-"));
        let used = used.filter(|name| !["record", "reports"].contains(name));
        crates.insert(name.to_owned(), used.map(str::to_owned).collect());
    }
    crates
}

fn forbidden_edges(crates: &BTreeMap<String, Vec<String>>) -> Vec<String> {
    let layer_of = |name: &str| LAYERS.iter().find(|(_, crates, _)| crates.contains(&name)).expect("it has a layer");

    let mut forbidden = Vec::new();
    for (name, dependencies) in crates {
        let (own, _, allowed) = layer_of(name);
        for dependency in dependencies {
            let (used, ..) = layer_of(dependency);
            if used != own && !allowed.contains(used) {
                forbidden.push(format!("{name} uses {dependency}"));
            }
        }
    }
    forbidden
}

#[test]
fn a_crate_uses_only_the_layers_below_it() {
    let mut crates = crates();
    assert_eq!(forbidden_edges(&crates), [""; 0]);

    crates.get_mut("app").unwrap().push("sim".to_owned());
    assert_eq!(forbidden_edges(&crates), ["app uses sim"]);
}

#[test]
fn the_architecture_names_each_crate() {
    let page = fs::read_to_string(workspace_root().join("ARCHITECTURE.md")).unwrap();
    for name in crates().keys() {
        assert!(page.contains(&format!("| `harness/{name}` |")), "{name}");
    }
}
