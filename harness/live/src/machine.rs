//! Injects disk, CPU and clock faults into a real node by controlling the library that is preloaded into its process
//! (`harness/preload`).

use std::{
    env, fs, io,
    os::{fd::AsRawFd, unix::fs::FileExt},
    path::{Path, PathBuf},
    process,
    time::Duration,
};

use ferret_scenario::{DiskError, Spread, StallWhat, Trouble};
use rustix::{
    fs::{MemfdFlags, memfd_create},
    time::{ClockId, clock_gettime},
};

use self::page::{DATA, FAILS_READS, FAILS_SYNCS, FAILS_WRITES, MILLION, PAGE, UNSYNCED, WORDS, Word};
use super::platter;

#[path = "../preload/page.rs"]
pub mod page;

/// The compiled preload library. Empty on platforms that do not support it.
static LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/preload.so"));

/// Returns whether this build includes the preload library.
pub const fn is_within_reach() -> bool {
    !LIBRARY.is_empty()
}

/// A disk, CPU or clock fault on a real node.
#[derive(Clone, Debug, PartialEq)]
pub enum Ailment {
    Stall(StallWhat),
    SlowSyncs(Spread<Duration>),
    Trouble(Trouble),
}

impl Ailment {
    /// Returns the counter for this fault's effects, and the verb and noun that describe them.
    fn felt(&self) -> (Word, &'static str, &'static str) {
        match self {
            Self::Stall(_) => (Word::Held, "held", "disk operation"),
            Self::SlowSyncs(_) => (Word::Slowed, "slowed", "sync"),
            Self::Trouble(Trouble::SlowCpu { .. }) => (Word::Woken, "delayed", "wake-up"),
            Self::Trouble(Trouble::DiskError(_)) => (Word::Failed, "failed", "disk operation"),
            Self::Trouble(_) => (Word::Misread, "skewed", "clock reading"),
        }
    }

    /// Describes the fault's effect, or returns `None` if it had none. `before` and `now` are the effect counts at the
    /// fault's start and at present.
    pub fn effect(&self, before: u64, now: u64) -> Option<String> {
        let (_, verb, what) = self.felt();
        let count = now.saturating_sub(before);
        (count > 0).then(|| format!("{verb} {count} {what}{}", if count == 1 { "" } else { "s" }))
    }

    /// Returns whether the fault slows the node's processing or timers.
    pub fn slows(&self) -> bool {
        match self {
            Self::Trouble(Trouble::ClockDrift { gain }) => *gain < 0,
            Self::Trouble(trouble) => {
                matches!(trouble, Trouble::SlowCpu { .. } | Trouble::ClockFreeze { wall_only: false })
            }
            _ => false,
        }
    }
}

/// The skew of a node's clocks as of the last change. Times are in nanoseconds, and `gain` is in parts per million.
#[derive(Default)]
struct Clock {
    since: i64,
    ahead: i64,
    gain: i64,
    wall_ahead: i64,
    wall_stands: i64,
}

pub struct Machine {
    /// The preload library. Like the shared control `page`, it is an anonymous in-memory file that needs no cleanup.
    library: fs::File,
    page: fs::File,
    /// The node's data directory. `unsynced` is the path of the undo journal for its unsynced changes.
    data: PathBuf,
    unsynced: PathBuf,
    ailments: Vec<Ailment>,
    clock: Clock,
}

impl Machine {
    /// Creates a machine without faults, whose data directory is `data`.
    pub fn new(data: &Path) -> io::Result<Self> {
        let file = |name| memfd_create(name, MemfdFlags::CLOEXEC).map(fs::File::from);
        let (library, page) = (file("ferret-preload")?, file("ferret-page")?);
        library.write_all_at(LIBRARY, 0)?;
        page.write_all_at(&[0; WORDS * 8], 0)?;
        let folder = data.parent().unwrap_or(Path::new(".")).canonicalize()?;
        let data = folder.join(data.file_name().unwrap_or_default());
        let unsynced = data.with_extension("unsynced");
        let mut machine = Self { library, page, data, unsynced, ailments: Vec::new(), clock: Clock::default() };
        machine.order()?;
        Ok(machine)
    }

    /// Returns the environment variables that load and configure the library in the node's process.
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        let own = |file: &fs::File| format!("/proc/{}/fd/{}", process::id(), file.as_raw_fd());
        let others = env::var("LD_PRELOAD").unwrap_or_default();
        vec![
            ("LD_PRELOAD", format!("{} {others}", own(&self.library)).trim_end().to_owned()),
            (PAGE, own(&self.page)),
            (DATA, format!("{}/", self.data.display())),
            (UNSYNCED, self.unsynced.display().to_string()),
        ]
    }

    pub fn ail(&mut self, ailment: Ailment) -> io::Result<()> {
        self.ailments.push(ailment);
        self.order()
    }

    pub fn cure(&mut self, ailment: &Ailment) -> io::Result<()> {
        if let Some(place) = self.ailments.iter().position(|other| other == ailment) {
            self.ailments.remove(place);
        }
        self.order()
    }

    pub fn is_slowed(&self) -> bool {
        self.ailments.iter().any(Ailment::slows)
    }

    /// Returns how many operations this kind of fault has affected so far.
    pub fn felt(&self, ailment: &Ailment) -> u64 {
        let (word, ..) = ailment.felt();
        let mut count = [0; 8];
        // The read is not expected to fail, because `self` keeps the page open.
        let read = self.page.read_exact_at(&mut count, word as u64 * 8);
        if read.is_ok() { u64::from_ne_bytes(count) } else { 0 }
    }

    /// Simulates a power loss by discarding a random part of the unsynced changes. Returns the number of bytes lost.
    /// The node must not be running.
    pub fn lose_unsynced(&self, seed: u64) -> io::Result<u64> {
        platter::lose_unsynced(&self.unsynced, time(ClockId::Monotonic) as u64, seed)
    }

    /// Flips `bits` random bits in the node's files. The number of flips is capped at the files' size in bytes.
    pub fn rot(&self, bits: u64, seed: u64) -> io::Result<u64> {
        platter::rot(&self.data, bits, seed)
    }

    fn write(&self, word: Word, value: i64) -> io::Result<()> {
        self.page.write_all_at(&value.to_ne_bytes(), word as u64 * 8)
    }

    /// Writes the combined settings of all active faults to the shared page.
    fn order(&mut self) -> io::Result<()> {
        let (mut stall, mut fails, mut wake, mut slow) = (0, 0, Duration::ZERO, [Duration::ZERO; 2]);
        let (mut gain, mut stands, mut wall_ahead, mut wall_stands) = (0, false, 0, false);
        for ailment in &self.ailments {
            match ailment {
                Ailment::Stall(StallWhat::Sync) => stall = stall.max(1),
                Ailment::Stall(StallWhat::All) => stall = 2,
                Ailment::SlowSyncs(sync) => slow = [slow[0] + sync.min, slow[1] + sync.max],
                Ailment::Trouble(Trouble::DiskError(error)) => {
                    fails |= match error {
                        DiskError::Sync => FAILS_SYNCS,
                        DiskError::Read => FAILS_READS,
                        DiskError::NoSpace => FAILS_WRITES,
                    }
                }
                Ailment::Trouble(Trouble::SlowCpu { poll }) => wake += *poll,
                Ailment::Trouble(Trouble::ClockJump { by_nanos }) => wall_ahead += by_nanos,
                Ailment::Trouble(Trouble::ClockDrift { gain: more }) => gain += i64::from(*more),
                Ailment::Trouble(Trouble::ClockFreeze { wall_only: true }) => wall_stands = true,
                Ailment::Trouble(Trouble::ClockFreeze { wall_only: false }) => stands = true,
                // These faults change files once, and need no setting in the page.
                Ailment::Trouble(
                    Trouble::BitRot { .. }
                    | Trouble::Misdirect { .. }
                    | Trouble::LoseFile { .. }
                    | Trouble::BackUp
                    | Trouble::Restore,
                ) => {}
            }
        }
        let nanos = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
        self.write(Word::Stall, stall)?;
        self.write(Word::SlowMin, nanos(slow[0]))?;
        self.write(Word::SlowMax, nanos(slow[1]))?;
        self.write(Word::Fails, fails as i64)?;
        self.write(Word::Wake, nanos(wake))?;
        // Always journal writes, because a power loss can occur at any time.
        self.write(Word::Files, 1)?;
        // A frozen clock is a drift of -100%. Other drifts are clamped just above that.
        let gain = if stands { -MILLION } else { gain.max(1 - MILLION) };
        self.turn_clocks(gain, wall_ahead, wall_stands)
    }

    /// Writes new clock settings to the shared page. Keeps the drift accumulated so far, so that the monotonic clock
    /// never goes backwards.
    fn turn_clocks(&mut self, gain: i64, wall_ahead: i64, wall_stands: bool) -> io::Result<()> {
        let (now, wall) = (time(ClockId::Monotonic), time(ClockId::Realtime));
        let clock = &mut self.clock;
        clock.ahead += (i128::from(now - clock.since) * i128::from(clock.gain) / i128::from(MILLION)) as i64;
        (clock.since, clock.gain, clock.wall_ahead) = (now, gain, wall_ahead);
        clock.wall_stands = match wall_stands {
            true if clock.wall_stands == 0 => wall + clock.ahead + wall_ahead,
            true => clock.wall_stands,
            false => 0,
        };
        let Clock { since, ahead, gain, wall_ahead, wall_stands } = *clock;
        let turn = since | 1;
        self.write(Word::ClocksTurn, turn)?;
        self.write(Word::Since, since)?;
        self.write(Word::Ahead, ahead)?;
        self.write(Word::Gain, gain)?;
        self.write(Word::WallAhead, wall_ahead)?;
        self.write(Word::WallStands, wall_stands)?;
        self.write(Word::ClocksTurn, turn + 1)?;
        let is_wrong = ahead != 0 || gain != 0 || wall_ahead != 0 || wall_stands != 0;
        self.write(Word::Clocks, is_wrong.into())
    }
}

fn time(clock: ClockId) -> i64 {
    let time = clock_gettime(clock);
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}

impl Drop for Machine {
    fn drop(&mut self) {
        // The journal and its backups may not exist.
        let _ = fs::remove_file(&self.unsynced);
        let _ = fs::remove_dir_all(self.unsynced.with_extension(page::REMOVED));
    }
}
