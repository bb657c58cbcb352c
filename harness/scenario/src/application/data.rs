//! The keys of `[application]` that adjust the comparison of the data.

use std::collections::BTreeMap;

use super::Command;

/// A pattern names a store, `store:table` or `store:table.column`. `*` stands for any text.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DataRules {
    /// Whether the key `compare-data` is `lenient`.
    pub is_lenient: bool,
    /// The key `ignore-data`.
    pub ignored: Vec<String>,
    /// The key `may-repeat`.
    pub may_repeat: Vec<String>,
    /// By the name of a store: the command that prints its data.
    pub dumps: BTreeMap<String, Command>,
}
