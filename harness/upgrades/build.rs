//! Unpacks the older Warren, for `src/older.rs` to include.

use std::{
    env,
    error::Error,
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

use flate2::read::GzDecoder;
use tar::Archive;

/// The older Warren's sources, created with `git archive --format=tar 4a93df2 broker/src | gzip -9n`.
const OLDER: &str = "warren-4a93df2.tar.gz";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed={OLDER}");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    for entry in Archive::new(GzDecoder::new(File::open(OLDER)?)).entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        if path.extension().is_none_or(|extension| extension != "rs") {
            entry.unpack_in(&out)?;
            continue;
        }
        let mut text = String::new();
        entry.read_to_string(&mut text)?;
        // Disable the old unit tests. They already ran at that commit, and lint runs would compile them.
        text = text.replace("#[cfg(test)]", "#[cfg(any())]");
        if path == Path::new("broker/src/lib.rs") {
            // `include!` does not allow inner doc comments, so remove them.
            text = text.lines().filter(|line| !line.starts_with("//!")).collect::<Vec<_>>().join("\n");
        }
        let file = out.join(path);
        fs::create_dir_all(file.parent().expect("it is in a folder"))?;
        fs::write(file, text)?;
    }
    Ok(())
}
