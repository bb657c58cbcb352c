//! The `[repro]` table: the failure that a reproducer expects, and a hash that detects edits to the file.

pub use ferret_record::PANIC;
use xxhash_rust::xxh3::xxh3_64;

/// The key of [`Repro::text_hash`].
pub(super) const TEXT_HASH: &str = "text-hash";

/// The failure that a reproducer must reproduce.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repro {
    /// The name of the invariant, or [`PANIC`].
    pub violates: String,
    /// The trace hash of the failing run, as 16 hexadecimal digits.
    pub trace: String,
    /// The Ferret build that produced the failing run.
    pub build: String,
    /// The command that found the failure first.
    pub found_by: String,
    /// The result of [`Repro::hash_of`] when the file was written. Empty if unknown.
    pub text_hash: String,
}

impl Repro {
    /// Hashes a reproducer's text to 16 hexadecimal digits. Ignores comments, blank lines, line endings and the
    /// `text-hash` line, which do not affect a run.
    pub fn hash_of(text: &str) -> String {
        let counts = |line: &&str| !line.is_empty() && !line.starts_with('#') && !line.starts_with(TEXT_HASH);
        let lines: Vec<&str> = text.lines().map(str::trim).filter(counts).collect();
        format!("{:016x}", xxh3_64(lines.join("\n").as_bytes()))
    }

    /// Returns whether `text` no longer matches the stored hash. Returns `false` if no hash is stored.
    pub fn was_edited(&self, text: &str) -> bool {
        !self.text_hash.is_empty() && self.text_hash != Self::hash_of(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_ignores_comments_and_blank_lines_but_not_values() {
        let written = "# Violates it.\n\nname = \"a\"\n[repro]\ntrace = \"1\"\ntext-hash = \"2\"\n";
        let hash = Repro::hash_of(written);
        for same in [
            written.replace("# Violates it.\n", ""),
            written.replace('\n', "\r\n"),
            written.replace("text-hash = \"2\"\n", ""),
            format!("{written}\n# Found on a Monday.\n"),
        ] {
            assert_eq!(Repro::hash_of(&same), hash, "{same}");
        }
        for other in [written.replace("\"a\"", "\"b\""), written.replace("trace = \"1\"", "trace = \"3\"")] {
            assert_ne!(Repro::hash_of(&other), hash, "{other}");
        }
    }
}
