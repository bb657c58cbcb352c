//! What Ferret orders, and what came of it: a page of memory that both have, as numbers of 64 bits.
//!
//! Ferret has this file too.

/// The numbers, by their place in the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub enum Word {
    /// Whether the node's files matter: if not, nobody asks which file it is.
    Files,
    /// What has to wait: 1 syncs, 2 reads and writes too.
    Stall,
    /// How much longer each sync takes, in nanoseconds: at least, and at most.
    SlowMin,
    SlowMax,
    /// What fails, as a sum of `FAILS_…`.
    Fails,
    /// How much longer each wake-up for events takes, in nanoseconds.
    Wake,
    /// Whether any clock is wrong.
    Clocks,
    /// Odd while the next ones are written.
    ClocksTurn,
    /// The monotonic clock's true time of the last change, and what it is ahead since then, in nanoseconds. The wall
    /// clock is ahead as much.
    Since,
    Ahead,
    /// So many parts per million both clocks gain since then; minus a million: they stand still.
    Gain,
    /// The wall clock is ahead by so much more.
    WallAhead,
    /// What the wall clock shows if it stands still, in nanoseconds; 0: it goes.
    WallStands,
    /// From here on the node counts: operations that had to wait, syncs that took longer, operations that failed,
    /// wake-ups that took longer, and wrong readings of a clock.
    Held,
    Slowed,
    Failed,
    Woken,
    Misread,
}

pub const WORDS: usize = Word::Misread as usize + 1;

pub const FAILS_SYNCS: u64 = 1;
pub const FAILS_READS: u64 = 2;
/// Writes find no room.
pub const FAILS_WRITES: u64 = 4;

/// Parts of a clock's rate.
pub const MILLION: i64 = 1_000_000;

/// Where a process finds the page, the folder whose files are meant, and the file in which it writes down what is not
/// synced yet.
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
