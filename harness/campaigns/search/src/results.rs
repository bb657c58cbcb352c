//! One hash over the results of many runs.

use xxhash_rust::xxh3::xxh3_64;

pub use crate::compat::results::{results_hash, slim};

/// Returns a hash of `text` as 16 hexadecimal digits.
pub fn text_hash(text: &str) -> String {
    format!("{:016x}", xxh3_64(text.as_bytes()))
}
