//! The lock model. A lock is free or held by one process, and only that process can release it. An unowned lock treats
//! all processes as the same process.

use super::search::{Object, mix};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    /// The given process acquires the lock.
    Acquire(u32),
    Release(u32),
}

/// The process id used for all operations on an unowned lock.
pub(super) const ANY_PROCESS: u32 = u32::MAX;

pub(super) struct Mutex<'n> {
    pub holder: Option<u32>,
    /// Process names, indexed by process id.
    pub names: &'n [String],
}

impl Object for Mutex<'_> {
    type Action = Action;
    type Undo = Option<u32>;

    fn apply(&mut self, action: &Action) -> Option<Option<u32>> {
        let before = self.holder;
        self.holder = match (*action, before) {
            (Action::Acquire(process), None) => Some(process),
            (Action::Release(process), Some(holder)) if process == holder => None,
            _ => return None,
        };
        Some(before)
    }

    fn undo(&mut self, _: &Action, before: Option<u32>) {
        self.holder = before;
    }

    fn fingerprint(&self) -> u128 {
        mix(self.holder.map_or(0, |holder| u64::from(holder) + 1), 0)
    }

    fn describe(&self) -> String {
        match self.holder {
            Some(ANY_PROCESS) => "the lock is held".to_owned(),
            Some(holder) => format!("process {} holds the lock", self.names[holder as usize]),
            None => "the lock is free".to_owned(),
        }
    }

    fn is_read_only(_: &Action) -> bool {
        false
    }
}
