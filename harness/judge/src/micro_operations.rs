//! Parses the micro-operations of a transaction: `["r", key, value]`, `["w", key, value]` and `["append", key, value]`.
//!
//! Jepsen tests name transactions `:txn`, `:read` or `:write`, so a transaction is recognized by its value, not by its
//! name.

use serde_json::Value;

use super::{history::Operation, model::Verb};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Read,
    Write,
    Append,
}

/// One read, write or append in a transaction. A read has no value while its result is unknown.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct MicroOperation<'v> {
    pub kind: Kind,
    pub key: &'v Value,
    pub value: &'v Value,
    /// Whether this is a Knossos-style `:read`, where nil means an unknown result. In an Elle-style `:r`, nil means
    /// that the key had no value.
    pub knossos_style: bool,
}

pub(super) const SYNTAX_HELP: &str =
    r#"a transaction is a list of ["r", key, value], ["w", key, value] and ["append", key, value]"#;

fn parse_one(value: &Value) -> Option<MicroOperation<'_>> {
    let (name, key, value) = match value.as_array()?.as_slice() {
        [name, key, value] => (name, key, value),
        [name, key] => (name, key, &Value::Null),
        _ => return None,
    };
    let name = name.as_str()?;
    let kind = match name {
        "r" | "read" => Kind::Read,
        "w" | "write" => Kind::Write,
        "append" => Kind::Append,
        _ => return None,
    };
    Some(MicroOperation { kind, key, value, knossos_style: name == "read" })
}

/// Returns the micro-operations of a transaction, or `None` if `value` is not a transaction. `null` is an empty
/// transaction.
pub(super) fn parse(value: &Value) -> Option<Vec<MicroOperation<'_>>> {
    match value {
        Value::Null => Some(Vec::new()),
        Value::Array(items) => items.iter().map(parse_one).collect(),
        _ => None,
    }
}

/// Returns whether `value` is a non-empty list of micro-operations.
pub(super) fn is_transaction(value: &Value) -> bool {
    value.as_array().is_some_and(|items| !items.is_empty() && items.iter().all(|item| parse_one(item).is_some()))
}

/// Returns whether `value` is a transaction that appends to a list or reads a list.
pub(super) fn has_lists(value: &Value) -> bool {
    let of_list = |one: &MicroOperation<'_>| one.kind == Kind::Append || one.kind == Kind::Read && one.value.is_array();
    parse(value).is_some_and(|all| all.iter().any(of_list))
}

/// Whether `value` is a transaction that writes registers.
pub(super) fn writes(value: &Value) -> bool {
    parse(value).is_some_and(|all| all.iter().any(|one| one.kind == Kind::Write))
}

/// Returns whether `value` is a transaction that contains a read. If `nil_is_unknown` is set, Knossos-style reads of
/// nil do not count.
pub(super) fn reads(value: &Value, nil_is_unknown: bool) -> bool {
    let has_result = |one: &MicroOperation<'_>| !(nil_is_unknown && one.knossos_style && one.value.is_null());
    parse(value).is_some_and(|all| all.iter().any(|one| one.kind == Kind::Read && has_result(one)))
}

/// Changes the verb to `txn` for reads, writes and appends whose value is a transaction. Other operations keep their
/// verb, so a mixed history is rejected.
pub(super) fn mark_transactions(operations: &mut [Operation]) {
    let reads_or_writes = |operation: &Operation| matches!(operation.verb, Verb::Read | Verb::Write | Verb::Append);
    let is_txn = |operation: &Operation| reads_or_writes(operation) && is_transaction(&operation.value);
    // Skip histories with `add` operations, because set elements can look like micro-operations.
    if !operations.iter().any(is_txn) || operations.iter().any(|operation| operation.verb == Verb::Add) {
        return;
    }
    for operation in operations {
        let is_nothing = operation.value.is_null() || operation.value.as_array().is_some_and(Vec::is_empty);
        let is_empty_transaction = reads_or_writes(operation) && is_nothing;
        if is_txn(operation) || is_empty_transaction {
            operation.verb = Verb::Txn;
        }
    }
}
