//! Micro-operations, which transactions are made of: `["r", key, value]`, `["w", key, value]`, `["append", key,
//! value]`.
//!
//! Jepsen's tests call what has them `:txn`, but also `:read` and `:write`: the value tells, not the name.

use serde_json::Value;

use super::{history::Operation, model::Verb};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Read,
    Write,
    Append,
}

/// A read without a value is one whose result is not known yet.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct MicroOperation<'v> {
    pub kind: Kind,
    pub key: &'v Value,
    pub value: &'v Value,
    /// It is written as Knossos does (`:read`), where a read of nil says nothing. To Elle (`:r`) it says that there was
    /// nothing.
    pub of_knossos: bool,
}

pub(super) const SHAPE: &str =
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
    Some(MicroOperation { kind, key, value, of_knossos: name == "read" })
}

/// The micro-operations of a transaction; `None` if `value` is none. Nothing at all is a transaction that does nothing.
pub(super) fn parse(value: &Value) -> Option<Vec<MicroOperation<'_>>> {
    match value {
        Value::Null => Some(Vec::new()),
        Value::Array(items) => items.iter().map(parse_one).collect(),
        _ => None,
    }
}

/// Whether `value` cannot be anything but a list of micro-operations.
pub(super) fn is_transaction(value: &Value) -> bool {
    value.as_array().is_some_and(|items| !items.is_empty() && items.iter().all(|item| parse_one(item).is_some()))
}

/// Whether `value` is a transaction of lists: it appends something, or found a list.
pub(super) fn has_lists(value: &Value) -> bool {
    let of_list = |one: &MicroOperation<'_>| one.kind == Kind::Append || one.kind == Kind::Read && one.value.is_array();
    parse(value).is_some_and(|all| all.iter().any(of_list))
}

/// Whether `value` is a transaction that writes registers.
pub(super) fn writes(value: &Value) -> bool {
    parse(value).is_some_and(|all| all.iter().any(|one| one.kind == Kind::Write))
}

/// Whether `value` is a transaction that reads something. `nil_is_unknown`: see [`MicroOperation::of_knossos`].
pub(super) fn reads(value: &Value, nil_is_unknown: bool) -> bool {
    let says = |one: &MicroOperation<'_>| !(nil_is_unknown && one.of_knossos && one.value.is_null());
    parse(value).is_some_and(|all| all.iter().any(|one| one.kind == Kind::Read && says(one)))
}

/// Names transactions as such that are called reads and writes. Others keep their names, so that a history of both is
/// refused.
pub(super) fn name_transactions(operations: &mut [Operation]) {
    let reads_or_writes = |operation: &Operation| matches!(operation.verb, Verb::Read | Verb::Write | Verb::Append);
    let is_one = |operation: &Operation| reads_or_writes(operation) && is_transaction(&operation.value);
    // The elements of a set may look like anything.
    if !operations.iter().any(is_one) || operations.iter().any(|operation| operation.verb == Verb::Add) {
        return;
    }
    for operation in operations {
        let is_nothing = operation.value.is_null() || operation.value.as_array().is_some_and(Vec::is_empty);
        if is_one(operation) || (reads_or_writes(operation) && is_nothing) {
            operation.verb = Verb::Txn;
        }
    }
}
