//! Identifies this build of Ferret. A trace hash is guaranteed to be reproducible only on the same build.

use std::{
    env,
    fs::File,
    io::{self, BufRead, BufReader},
    sync::OnceLock,
};

use xxhash_rust::xxh3::Xxh3Default;

const READ_BYTES: usize = 64 << 10;

/// Returns the hash of the running executable as 16 hex digits, or `unknown` if it cannot be read. Builds that behave
/// differently always have different ids. Builds of the same source may also differ.
pub(crate) fn build_id() -> &'static str {
    static ID: OnceLock<String> = OnceLock::new();
    ID.get_or_init(|| hash_executable().map_or_else(|_| "unknown".to_owned(), |hash| format!("{hash:016x}")))
}

/// Reads the file in parts, because it is larger than all other memory of a short command.
fn hash_executable() -> io::Result<u64> {
    let mut file = BufReader::with_capacity(READ_BYTES, File::open(env::current_exe()?)?);
    let mut hasher = Xxh3Default::new();
    loop {
        let part = file.fill_buf()?;
        if part.is_empty() {
            return Ok(hasher.digest());
        }
        hasher.update(part);
        let length = part.len();
        file.consume(length);
    }
}

/// Returns the text for `ferret --version`. It includes the commit if Ferret was installed from a repository or built
/// with `FERRET_COMMIT` set (see `build.rs`).
pub(crate) fn version() -> String {
    let commit = option_env!("FERRET_COMMIT").map(|commit| format!("commit {commit}, ")).unwrap_or_default();
    format!("ferret {} ({commit}build {})", env!("CARGO_PKG_VERSION"), build_id())
}

/// Returns the version and [`build_id`], as recorded in sweeps and baselines.
pub(crate) fn build_label() -> String {
    format!("ferret {} {}", env!("CARGO_PKG_VERSION"), build_id())
}
