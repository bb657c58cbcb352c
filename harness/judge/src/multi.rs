//! The model of transactions over several registers: `[["r", key, value], ["w", key, value], …]`.
//!
//! Registers are independent objects unless transactions connect them, directly or transitively.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{
    history::{Names, value_to_name},
    micro_operations::{self, Kind, MicroOperation, SYNTAX_HELP},
    search::{Object, mix},
    truncate::shortened,
    values::Values,
};

/// One read or write in a transaction. Keys and values are interned ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    Read { key: u32, value: u32 },
    Write { key: u32, value: u32 },
}

impl Access {
    pub fn key(self) -> u32 {
        let (Self::Read { key, .. } | Self::Write { key, .. }) = self;
        key
    }
}

pub(super) type Action = Vec<Access>;

pub(super) struct Registers<'v> {
    pub initial: u32,
    /// The values of the written registers. All other registers hold `initial`.
    pub written: BTreeMap<u32, u32>,
    pub fingerprint: u128,
    pub keys: &'v [String],
    pub values: &'v Values,
}

impl Registers<'_> {
    fn get(&self, key: u32) -> u32 {
        self.written.get(&key).copied().unwrap_or(self.initial)
    }

    fn set(&mut self, key: u32, value: u32) {
        let before = self.written.insert(key, value).unwrap_or(self.initial);
        // Skip the initial value, so that a register reset to it has the same fingerprint as a register never written.
        for value in [before, value].into_iter().filter(|value| *value != self.initial) {
            self.fingerprint ^= mix(u64::from(key), u64::from(value));
        }
    }
}

impl Object for Registers<'_> {
    type Action = Action;
    /// The key and previous value of each written register, in write order.
    type Undo = Vec<(u32, u32)>;

    fn apply(&mut self, action: &Action) -> Option<Self::Undo> {
        let mut undo = Vec::new();
        for access in action {
            match *access {
                Access::Read { key, value } if self.get(key) != value => {
                    self.undo(action, undo);
                    return None;
                }
                Access::Read { .. } => {}
                Access::Write { key, value } => {
                    undo.push((key, self.get(key)));
                    self.set(key, value);
                }
            }
        }
        Some(undo)
    }

    fn undo(&mut self, _: &Action, undo: Self::Undo) {
        for (key, before) in undo.into_iter().rev() {
            self.set(key, before);
        }
    }

    fn fingerprint(&self) -> u128 {
        self.fingerprint
    }

    fn describe(&self) -> String {
        let shown = self.written.iter().take(6);
        let shown: Vec<String> = shown
            .map(|(key, value)| format!("{} is {}", self.keys[*key as usize], self.values.value(*value)))
            .collect();
        if shown.is_empty() { "nothing has been written".to_owned() } else { shortened(&shown.join(", ")) }
    }

    fn is_read_only(action: &Action) -> bool {
        action.iter().all(|access| matches!(access, Access::Read { .. }))
    }
}

/// Parses the accesses of a transaction, omitting reads with unknown results. If `nil_is_unknown` is set, Knossos-style
/// reads of nil are omitted too.
pub(super) fn accesses(
    value: &Value,
    known: bool,
    nil_is_unknown: bool,
    keys: &mut Names,
    values: &mut Values,
) -> Result<Action, &'static str> {
    let mut action = Action::new();
    for MicroOperation { kind, key, value, knossos_style } in micro_operations::parse(value).ok_or(SYNTAX_HELP)? {
        let key = keys.intern(&value_to_name(key));
        let is_unknown_nil = nil_is_unknown && knossos_style && value.is_null();
        match kind {
            Kind::Read if !known || is_unknown_nil => {}
            Kind::Read => action.push(Access::Read { key, value: values.intern(value) }),
            Kind::Write => action.push(Access::Write { key, value: values.intern(value) }),
            Kind::Append => return Err("registers do not support append: use --model list-append"),
        }
    }
    Ok(action)
}

/// Returns a group id for each key. Keys accessed in the same transaction share a group (union-find).
pub(super) fn groups<'a>(actions: impl Iterator<Item = &'a Action>, keys: usize) -> Vec<u32> {
    let mut parents: Vec<u32> = (0..keys as u32).collect();
    fn root(parents: &mut [u32], mut key: u32) -> u32 {
        while parents[key as usize] != key {
            parents[key as usize] = parents[parents[key as usize] as usize];
            key = parents[key as usize];
        }
        key
    }
    for action in actions {
        for pair in action.windows(2) {
            let a = root(&mut parents, pair[0].key());
            let b = root(&mut parents, pair[1].key());
            parents[a.max(b) as usize] = a.min(b);
        }
    }
    (0..keys as u32).map(|key| root(&mut parents, key)).collect()
}
