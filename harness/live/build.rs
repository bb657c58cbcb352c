//! Compiles `preload`, the library that injects disk and clock faults into real nodes. The crate embeds it.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
};

fn main() {
    println!("cargo::rerun-if-changed=preload");
    let library = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default()).join("preload.so");
    if let Err(why) = preload(&library) {
        // Not fatal: `ferret live` reports the steps that need the library.
        println!("cargo::warning=disk and clock faults are unavailable in live runs: {why}");
        fs::write(&library, []).expect("OUT_DIR is writable");
    }
}

/// Compiles the preload library to `library`.
///
/// # Errors
/// Fails if the target is unsupported or rustc fails.
fn preload(library: &Path) -> io::Result<()> {
    let is = |name: &str, value: &str| env::var(name).is_ok_and(|found| found == value);
    let is_supported = is("CARGO_CFG_TARGET_OS", "linux")
        && is("CARGO_CFG_TARGET_ENV", "gnu")
        && is("CARGO_CFG_TARGET_POINTER_WIDTH", "64");
    if !is_supported {
        return Err(io::Error::other("they require 64-bit Linux with glibc"));
    }
    let mut compiler = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    compiler.args(["--edition=2024", "--crate-name=preload", "--crate-type=cdylib", "preload/main.rs", "-o"]);
    compiler.arg(library);
    compiler.args(["-Copt-level=s", "-Cpanic=abort", "-Clto=fat", "-Ccodegen-units=1", "-Cstrip=symbols"]);
    if let Some(target) = env::var_os("TARGET") {
        compiler.arg("--target").arg(target);
    }
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        compiler.arg(format!("-Clinker={linker}"));
    }
    let output = compiler.output()?;
    let why = || io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned());
    if output.status.success() { Ok(()) } else { Err(why()) }
}
