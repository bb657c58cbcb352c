//! Checks that each crate of the harness uses only the layers that ARCHITECTURE.md allows.

use std::{collections::BTreeMap, path::Path};

use crate::style::{files, workspace_root};

/// Each folder of `harness/`, with the other folders that its crates may use.
const LAYERS: [(&str, &[&str]); 8] = [
    ("core", &[]),
    ("simulation", &["core"]),
    ("analysis", &["core"]),
    ("application", &["core", "analysis"]),
    ("virtual-time", &["core", "simulation", "analysis", "application"]),
    ("real-time", &["core", "simulation", "analysis", "application"]),
    ("campaigns", &["core", "simulation", "analysis"]),
    ("cli", &["core", "simulation", "analysis", "application", "virtual-time", "real-time", "campaigns"]),
];

struct Crate {
    layer: String,
    dependencies: Vec<String>,
}

/// Returns the crates below `harness/`, by name.
fn crates() -> BTreeMap<String, Crate> {
    let mut crates = BTreeMap::new();
    for (path, text) in files("toml").into_iter().filter(|(path, _)| path.ends_with("Cargo.toml")) {
        let Ok(below) = path.strip_prefix("harness") else { continue };
        let manifest: toml::Table = text.parse().unwrap();
        let dependencies = manifest.get("dependencies").and_then(toml::Value::as_table);
        let found = Crate {
            layer: below.iter().next().unwrap().to_str().unwrap().to_owned(),
            dependencies: dependencies.into_iter().flat_map(toml::Table::keys).cloned().collect(),
        };
        crates.insert(manifest["package"]["name"].as_str().unwrap().to_owned(), found);
    }
    crates
}

fn forbidden_edges(crates: &BTreeMap<String, Crate>) -> Vec<String> {
    let mut forbidden = Vec::new();
    for (name, user) in crates.iter().filter(|(name, it)| *name != "ferret" && it.layer != "tools") {
        let (_, allowed) = LAYERS.iter().find(|(layer, _)| *layer == user.layer).expect("each crate is in a layer");
        for (dependency, used) in user.dependencies.iter().filter_map(|name| crates.get_key_value(name)) {
            if used.layer != user.layer && !allowed.contains(&used.layer.as_str()) {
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

    crates.get_mut("ferret-app").unwrap().dependencies.push("ferret-sim".to_owned());
    assert_eq!(forbidden_edges(&crates), ["ferret-app uses ferret-sim"]);
}

#[test]
fn the_readme_of_each_layer_names_its_crates() {
    for (name, found) in crates().iter().filter(|(name, _)| *name != "ferret") {
        let readme = workspace_root().join(Path::new("harness").join(&found.layer).join("README.md"));
        let short_name = name.strip_prefix("ferret-").unwrap();
        assert!(std::fs::read_to_string(readme).unwrap().contains(&format!("`{short_name}`")), "{name}");
    }
}
