//! Finds the commit for `ferret --version`, from `FERRET_COMMIT` or from the folder name of `cargo install --git`.
//!
//! A working tree's commit is not used. The tree may differ from it, and every commit, even one to the manual, would
//! change the executable's hash, which reproducers and sweeps compare.

use std::{env, path::Path};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=FERRET_COMMIT");
    let folder = env::var("CARGO_MANIFEST_DIR").unwrap_or_default();
    if let Some(commit) = env::var("FERRET_COMMIT").ok().or_else(|| checkout_commit(Path::new(&folder))) {
        println!("cargo::rustc-env=FERRET_COMMIT={commit}");
    }
}

/// Returns the commit if `folder` is a cargo Git checkout (`…/git/checkouts/NAME-HASH/COMMIT/harness/cli`).
fn checkout_commit(folder: &Path) -> Option<String> {
    let commit = folder.parent()?.parent()?;
    let is_cargo_checkout = commit.parent()?.parent()?.ends_with("git/checkouts");
    let name = commit.file_name()?.to_str()?;
    (is_cargo_checkout && name.chars().all(|c| c.is_ascii_hexdigit())).then(|| name.to_owned())
}
