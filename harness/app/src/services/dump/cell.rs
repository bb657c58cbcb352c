//! Turns values into the text of a cell.

use std::collections::BTreeMap;

use ferret_analysis::outcome::{Row, digest};
use xxhash_rust::xxh3::xxh3_64;

const TEXT_BYTES_MAX: usize = 256 << 10;
const HEX_BYTES_MAX: usize = 64;

pub(super) fn row<const N: usize>(cells: [(&str, &str); N]) -> Row {
    cells.into_iter().map(|(column, value)| (column.to_owned(), value.to_owned())).collect::<BTreeMap<_, _>>()
}

/// Returns the bytes as text if they are UTF-8, and otherwise in hex. A long value becomes its size and hash.
pub(super) fn of_bytes(bytes: &[u8]) -> String {
    match as_text(bytes) {
        Some(text) if text.len() <= TEXT_BYTES_MAX => text.to_owned(),
        _ if bytes.len() <= HEX_BYTES_MAX => ferret_analysis::outcome::hex(bytes),
        _ => digest(bytes.len() as u64, xxh3_64(bytes)),
    }
}

pub(super) fn as_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Turns SQL's `2026-01-01 10:00:00+00` into `2026-01-01T10:00:00Z`.
pub(super) fn of_timestamp(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replacen(' ', "T", 1).replace("+00", "Z")
}

/// Returns a cell of a query's result. Null is the empty string.
pub(super) fn text<'a>(row: &'a Row, column: &str) -> &'a str {
    row.get(column).map_or("", String::as_str)
}

/// Returns a cell of a query's result. Null is 0.
pub(super) fn number(row: &Row, column: &str) -> u64 {
    text(row, column).parse().unwrap_or_default()
}
