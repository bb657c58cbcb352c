//! The trace hash of a run. Two runs are considered identical if their trace hashes match.
//!
//! Each packet, disk operation, process event, observation and client operation adds a fixed-size record. Only metadata
//! (lengths, positions, numbers) is hashed, because a difference in content soon causes a difference in metadata.

use std::{
    cell::{Cell, RefCell},
    fmt,
};

pub use ferret_events::simulation::{TraceEvent, TraceKind};
use xxhash_rust::xxh3::Xxh3Default;

/// The size of one event in the hash input.
const RECORD_BYTES: usize = 32;

/// The number of records that are hashed together. The hasher copies short inputs twice, and reads long ones in place.
const BATCH_RECORDS: usize = 128;

/// Whether trace events are stored as well as hashed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TraceMode {
    /// Only the rolling hash and the count.
    #[default]
    HashOnly,
    /// Also stores every event (40 bytes each), for comparing two runs.
    Record,
}

/// The first difference between two traces: its index, and each run's event there (`None` if that run had ended).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Divergence {
    pub position: usize,
    pub first: Option<TraceEvent>,
    pub second: Option<TraceEvent>,
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let show = |event: Option<TraceEvent>| event.map_or("nothing more".to_owned(), |event| event.to_string());
        write!(f, "event {}: first run {}; second run {}", self.position, show(self.first), show(self.second))
    }
}

/// Returns the first difference between two recorded traces, or `None` if they are equal.
pub fn first_difference(first: &[TraceEvent], second: &[TraceEvent]) -> Option<Divergence> {
    let position = first.iter().zip(second).position(|(a, b)| a != b).unwrap_or(first.len().min(second.len()));
    let a = first.get(position).copied();
    let b = second.get(position).copied();
    (a != b).then_some(Divergence { position, first: a, second: b })
}

/// The rolling trace hash of one simulation and, optionally, its events.
pub(super) struct Trace {
    hash: RefCell<Xxh3Default>,
    /// The latest records, which `hash` does not include yet.
    batch: RefCell<Vec<[u8; RECORD_BYTES]>>,
    events: Cell<u64>,
    recorded: RefCell<Option<Vec<TraceEvent>>>,
}

impl Trace {
    pub(super) fn new(mode: TraceMode) -> Self {
        Self {
            hash: RefCell::new(Xxh3Default::new()),
            batch: RefCell::default(),
            events: Cell::new(0),
            recorded: RefCell::new((mode == TraceMode::Record).then(Vec::new)),
        }
    }

    pub(super) fn add(&self, event: TraceEvent) {
        let mut record = [0; RECORD_BYTES];
        record[..8].copy_from_slice(&event.at.0.to_le_bytes());
        let machine = event.machine.map_or(u32::MAX, |machine| machine.0);
        record[8..12].copy_from_slice(&machine.to_le_bytes());
        record[12..14].copy_from_slice(&(event.kind as u16).to_le_bytes());
        record[16..24].copy_from_slice(&event.a.to_le_bytes());
        record[24..].copy_from_slice(&event.b.to_le_bytes());
        self.batch.borrow_mut().push(record);
        if self.batch.borrow().len() == BATCH_RECORDS {
            self.hash_batch();
        }
        self.events.set(self.events.get() + 1);
        if let Some(recorded) = &mut *self.recorded.borrow_mut() {
            recorded.push(event);
        }
    }

    fn hash_batch(&self) {
        let mut batch = self.batch.borrow_mut();
        self.hash.borrow_mut().update(batch.as_flattened());
        batch.clear();
    }

    /// Returns the trace hash and the number of events so far.
    pub(super) fn hash(&self) -> (u64, u64) {
        self.hash_batch();
        (self.hash.borrow().digest(), self.events.get())
    }

    /// Takes the recorded events. The result is empty with [`TraceMode::HashOnly`].
    pub(super) fn take(&self) -> Vec<TraceEvent> {
        self.recorded.borrow_mut().as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Discards the recorded events and switches to [`TraceMode::HashOnly`].
    pub(super) fn stop_recording(&self) {
        self.recorded.take();
    }
}
