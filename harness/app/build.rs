//! Compiles `preload`, the library that lets PostgreSQL run as root under the supervisor. The crate embeds it.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
};

fn main() {
    println!("cargo::rerun-if-changed=preload");
    let library = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default()).join("preload.so");
    fs::write(&library, []).expect("OUT_DIR is writable");
    let target = env::var("TARGET").unwrap_or_default();
    let has_supervisor = matches!(&*target, "x86_64-unknown-linux-gnu" | "aarch64-unknown-linux-gnu");
    if has_supervisor && let Err(why) = compile(&library, &target) {
        // Not fatal: the server's start reports it.
        println!("cargo::warning=PostgreSQL cannot run as root in virtual time: {why}");
    }
}

fn compile(library: &Path, target: &str) -> io::Result<()> {
    let mut compiler = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    compiler.args(["--edition=2024", "--crate-name=preload", "--crate-type=cdylib", "preload/main.rs", "-o"]);
    compiler.arg(library).args(["--target", target]);
    compiler.args(["-Copt-level=s", "-Cpanic=abort", "-Clto=fat", "-Ccodegen-units=1", "-Cstrip=symbols"]);
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        compiler.arg(format!("-Clinker={linker}"));
    }
    let output = compiler.output()?;
    let why = || io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned());
    if output.status.success() { Ok(()) } else { Err(why()) }
}
