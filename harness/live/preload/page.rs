//! The layout of the memory page that Ferret shares with the preloaded library: fault settings and effect counters, as
//! 64-bit words.
//!
//! This file is compiled into both Ferret and the library.

/// The index of each 64-bit word in the shared page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub enum Word {
    /// Nonzero if file I/O is intercepted. At 0, reads, writes and fsyncs skip the path lookup.
    InterceptsFiles,
    /// The stall level: 1 blocks fsyncs, and 2 also blocks reads and writes.
    Stall,
    /// The minimum extra latency of each fsync, in nanoseconds. `SlowMax` is the maximum.
    SlowMin,
    SlowMax,
    /// The operations that fail, as a bit mask of the `FAILS_*` constants.
    FailingOperations,
    /// The extra delay after each `epoll_wait` that returns events, in nanoseconds.
    WakeDelay,
    /// Nonzero if a clock is skewed.
    SkewsClocks,
    /// The seqlock counter for the clock words below. It is odd while Ferret updates them.
    ClockSequence,
    /// The real monotonic time of the last clock change, in nanoseconds.
    ClockChangedAt,
    /// The offset of the monotonic and wall clocks at that time, in nanoseconds.
    ClockOffset,
    /// The drift of both clocks since the last change, in parts per million. At -1,000,000 the clocks are frozen.
    DriftPpm,
    /// An additional offset of the wall clock only, in nanoseconds.
    WallOffset,
    /// The time at which the wall clock is frozen, in nanoseconds, or 0 if the clock is running.
    WallFrozenAt,
    // The node increments the remaining words.
    StalledOperations,
    SlowedSyncs,
    FailedOperations,
    DelayedWakeUps,
    SkewedReads,
}

pub const WORDS: usize = Word::SkewedReads as usize + 1;

pub const FAILS_SYNCS: u64 = 1;
pub const FAILS_READS: u64 = 2;
/// Writes fail with `ENOSPC`.
pub const FAILS_WRITES: u64 = 4;

/// The scale of clock drift, which is given in parts per million.
pub const MILLION: i64 = 1_000_000;

/// The environment variable with the path of the shared page. `DATA` names the data directory, and `UNSYNCED` the undo
/// journal.
pub const PAGE: &str = "FERRET_PAGE";
pub const DATA: &str = "FERRET_DATA";
pub const UNSYNCED: &str = "FERRET_UNSYNCED";

/// The journal's path with this extension is the directory that holds backups of removed files.
pub const REMOVED: &str = "removed";

/// The file system commits metadata changes by itself after this time, as ext4 does by default.
pub const COMMIT_INTERVAL_NS: u64 = 5_000_000_000;

/// A journal entry begins with this many numbers: its kind, an inode, three arguments, the time, and the lengths of the
/// path and the payload that follow.
pub const FIELDS: usize = 8;

/// The kinds of journal entries, with their arguments.
pub mod entry {
    /// The offset, the number of bytes, and the file's previous length. The payload is the overwritten data.
    pub const WRITE: u64 = 0;
    /// A completed `fsync`: the journal's size when it began.
    pub const SYNC: u64 = 1;
    /// A completed `fdatasync`: the journal's size when it began.
    pub const DATA_SYNC: u64 = 2;
    /// The new length, 0, and the previous length. The payload is the data that was cut off.
    pub const TRUNCATE: u64 = 3;
    /// A new file, link or directory. No arguments.
    pub const CREATE: u64 = 4;
    /// The removed inode and the number of its backup.
    pub const REMOVE: u64 = 5;
    /// The replaced inode, or 0, and the number of its backup. The payload is the previous path.
    pub const RENAME: u64 = 6;
    /// A descriptor that was open for writing is closed. No arguments.
    pub const CLOSE: u64 = 7;
}
