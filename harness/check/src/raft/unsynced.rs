//! The appends to one log that no fsync is known to cover.
//!
//! A node reports an fsync by its last index only. After an overwrite, two pending entries can have that index. A node
//! writes in order, so the report refers to the older one.

use std::collections::VecDeque;

#[derive(Clone, Default)]
pub(crate) struct UnsyncedAppends {
    /// The index of each append, and whether it overwrote other entries.
    appends: VecDeque<(u64, bool)>,
    /// The indexes of the appends that overwrote other entries.
    overwrites: VecDeque<u64>,
}

impl UnsyncedAppends {
    pub(crate) fn append(&mut self, index: u64, overwrites: bool) {
        self.appends.push_back((index, overwrites));
        self.overwrites.extend(overwrites.then_some(index));
    }

    pub(crate) fn persist(&mut self, last: u64) {
        if let Some(written) = self.appends.iter().position(|(index, _)| *index == last) {
            let overwrites = self.appends.drain(..=written).filter(|(_, overwrites)| *overwrites).count();
            self.overwrites.drain(..overwrites);
        }
    }

    /// Returns the lowest index at which a power loss may restore overwritten entries.
    pub(crate) fn overwritten_from(&self) -> Option<u64> {
        self.overwrites.iter().min().copied()
    }
}
