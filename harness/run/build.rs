//! Passes on the level of optimization, for `crate::OPT_LEVEL`.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=FERRET_OPT_LEVEL={}", std::env::var("OPT_LEVEL").unwrap_or_default());
}
