//! The scheduler's fault records. A released method returns a reference to one, so the released form needs an owner.

use std::{
    cell::OnceCell,
    ops::{Deref, DerefMut},
};

use ferret_record::{FaultRecord, compat};

use crate::Scheduler;

#[derive(Default)]
pub(crate) struct FaultRecords {
    typed: Vec<FaultRecord>,
    /// Filled on demand, and emptied by any change of `typed`.
    released: OnceCell<Vec<compat::FaultRecord>>,
}

impl Scheduler {
    pub fn record(&self, fault: u32) -> &compat::FaultRecord {
        &self.records.released()[fault as usize]
    }

    /// Returns the records as if the run ended now. A step that has not begun has the reason as its effect.
    pub fn records(&self) -> Vec<compat::FaultRecord> {
        self.fault_records().into_iter().map(Into::into).collect()
    }
}

impl FaultRecords {
    fn released(&self) -> &[compat::FaultRecord] {
        self.released.get_or_init(|| self.typed.iter().cloned().map(Into::into).collect())
    }
}

impl Deref for FaultRecords {
    type Target = Vec<FaultRecord>;

    fn deref(&self) -> &Self::Target {
        &self.typed
    }
}

impl DerefMut for FaultRecords {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.released.take();
        &mut self.typed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_record_follows_a_change() {
        let mut records = FaultRecords::default();
        records.push(FaultRecord::default());
        assert_eq!(records.released()[0].began_ns, None);

        records[0].began_ns = Some(7);
        assert_eq!(records.released()[0].began_ns, Some(7));
    }
}
