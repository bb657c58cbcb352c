//! Injects disk, CPU and clock faults into a real node by controlling the library that is preloaded into its process
//! (`harness/live/preload`).

use std::{
    env, fs, io,
    os::{fd::AsRawFd, unix::fs::FileExt},
    path::{Path, PathBuf},
    process,
    time::Duration,
};

use ferret_scenario::{DiskError, MachineFault, Spread, StallScope, faults::overlap};
use rustix::{
    fs::{MemfdFlags, memfd_create},
    time::{ClockId, clock_gettime},
};

use self::page::{DATA, FAILS_READS, FAILS_SYNCS, FAILS_WRITES, MILLION, PAGE, UNSYNCED, WORDS, Word};
use super::disk_faults;

#[path = "../preload/page.rs"]
pub mod page;

/// The compiled preload library. Empty on platforms that do not support it.
static LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/preload.so"));

/// Returns whether this build includes the preload library.
pub const fn is_preload_available() -> bool {
    !LIBRARY.is_empty()
}

/// A disk, CPU or clock fault on a real node.
#[derive(Clone, Debug, PartialEq)]
pub enum PreloadFault {
    Stall(StallScope),
    SlowSyncs(Spread<Duration>),
    Trouble(MachineFault),
}

impl PreloadFault {
    /// Returns the word of the shared page that counts the fault's effects.
    fn effect_counter(&self) -> Word {
        match self {
            Self::Stall(_) => Word::StalledOperations,
            Self::SlowSyncs(_) => Word::SlowedSyncs,
            Self::Trouble(MachineFault::SlowCpu { .. }) => Word::DelayedWakeUps,
            Self::Trouble(MachineFault::DiskError(_)) => Word::FailedOperations,
            Self::Trouble(_) => Word::SkewedReads,
        }
    }

    /// Returns whether the fault slows the node's processing or timers.
    pub(crate) fn slows(&self) -> bool {
        match self {
            Self::Trouble(MachineFault::ClockDrift { gain }) => *gain < 0,
            Self::Trouble(trouble) => {
                matches!(trouble, MachineFault::SlowCpu { .. } | MachineFault::ClockFreeze { wall_only: false })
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
    wall_frozen_at: i64,
}

pub struct Machine {
    /// The preload library. Like the shared control `page`, it is an anonymous in-memory file that needs no cleanup.
    library: fs::File,
    page: fs::File,
    /// The node's data directory. `unsynced` is the path of the undo journal for its unsynced changes.
    data: PathBuf,
    unsynced: PathBuf,
    faults: Vec<PreloadFault>,
    clock: Clock,
}

impl Machine {
    /// Creates a machine without faults, whose data directory is `data`.
    pub fn new(data: &Path) -> io::Result<Self> {
        let file = |name| memfd_create(name, MemfdFlags::CLOEXEC).map(fs::File::from);
        let library = file("ferret-preload")?;
        let page = file("ferret-page")?;
        library.write_all_at(LIBRARY, 0)?;
        page.write_all_at(&[0; WORDS * 8], 0)?;
        let folder = data.parent().unwrap_or(Path::new(".")).canonicalize()?;
        let data = folder.join(data.file_name().unwrap_or_default());
        let unsynced = data.with_extension("unsynced");
        let mut machine = Self { library, page, data, unsynced, faults: Vec::new(), clock: Clock::default() };
        machine.write_settings()?;
        Ok(machine)
    }

    /// Returns the environment variables that load and configure the library in the node's process.
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        let fd_path = |file: &fs::File| format!("/proc/{}/fd/{}", process::id(), file.as_raw_fd());
        let others = env::var("LD_PRELOAD").unwrap_or_default();
        vec![
            ("LD_PRELOAD", format!("{} {others}", fd_path(&self.library)).trim_end().to_owned()),
            (PAGE, fd_path(&self.page)),
            (DATA, format!("{}/", self.data.display())),
            (UNSYNCED, self.unsynced.display().to_string()),
        ]
    }

    pub fn inject(&mut self, fault: PreloadFault) -> io::Result<()> {
        self.faults.push(fault);
        self.write_settings()
    }

    pub fn heal(&mut self, fault: &PreloadFault) -> io::Result<()> {
        if let Some(index) = self.faults.iter().position(|other| other == fault) {
            self.faults.remove(index);
        }
        self.write_settings()
    }

    pub fn is_slowed(&self) -> bool {
        self.faults.iter().any(PreloadFault::slows)
    }

    /// Returns how many operations this kind of fault has affected so far.
    pub(crate) fn effect_count(&self, fault: &PreloadFault) -> u64 {
        let word = fault.effect_counter();
        let mut count = [0; 8];
        // The read is not expected to fail, because `self` keeps the page open.
        let read = self.page.read_exact_at(&mut count, word as u64 * 8);
        if read.is_ok() { u64::from_ne_bytes(count) } else { 0 }
    }

    /// Simulates a power loss by discarding a random part of the unsynced changes. Returns the number of bytes lost.
    /// The node must not be running.
    pub(crate) fn lose_unsynced(&self, seed: u64) -> io::Result<u64> {
        disk_faults::lose_unsynced(&self.unsynced, time(ClockId::Monotonic) as u64, seed)
    }

    /// Flips `bits` random bits in the node's files. The number of flips is capped at the files' size in bytes.
    pub(crate) fn flip_bits(&self, bits: u64, seed: u64) -> io::Result<u64> {
        disk_faults::flip_bits(&self.data, bits, seed)
    }

    fn write(&self, word: Word, value: i64) -> io::Result<()> {
        self.page.write_all_at(&value.to_ne_bytes(), word as u64 * 8)
    }

    /// Writes the combined settings of all active faults to the shared page.
    fn write_settings(&mut self) -> io::Result<()> {
        let mut stall = 0;
        let mut fails = 0;
        let mut wake = Duration::ZERO;
        let mut slow = [Duration::ZERO; 2];
        let mut gains = Vec::new();
        let mut frozen = false;
        let mut jumps = Vec::new();
        let mut wall_frozen = false;
        for fault in &self.faults {
            match fault {
                PreloadFault::Stall(StallScope::Sync) => stall = stall.max(1),
                PreloadFault::Stall(StallScope::All) => stall = 2,
                PreloadFault::SlowSyncs(sync) => slow = [slow[0] + sync.min, slow[1] + sync.max],
                PreloadFault::Trouble(MachineFault::DiskError(error)) => {
                    fails |= match error {
                        DiskError::Sync => FAILS_SYNCS,
                        DiskError::Read => FAILS_READS,
                        DiskError::NoSpace => FAILS_WRITES,
                    }
                }
                PreloadFault::Trouble(MachineFault::SlowCpu { poll }) => wake += *poll,
                PreloadFault::Trouble(MachineFault::ClockJump { by_nanos }) => jumps.push(*by_nanos),
                PreloadFault::Trouble(MachineFault::ClockDrift { gain }) => gains.push(*gain),
                PreloadFault::Trouble(MachineFault::ClockFreeze { wall_only: true }) => wall_frozen = true,
                PreloadFault::Trouble(MachineFault::ClockFreeze { wall_only: false }) => frozen = true,
                // The preload library has no part in the other faults.
                PreloadFault::Trouble(_) => {}
            }
        }
        let nanos = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
        self.write(Word::Stall, stall)?;
        self.write(Word::SlowMin, nanos(slow[0]))?;
        self.write(Word::SlowMax, nanos(slow[1]))?;
        self.write(Word::FailingOperations, fails as i64)?;
        self.write(Word::WakeDelay, nanos(wake))?;
        // Always journal writes, because a power loss can occur at any time.
        self.write(Word::InterceptsFiles, 1)?;
        // A frozen clock is a drift of -100%. Other drifts are clamped just above that.
        let gain = i64::from(overlap::strongest_drift(gains).unwrap_or(0));
        let gain = if frozen { -MILLION } else { gain.max(1 - MILLION) };
        self.set_clocks(gain, overlap::strongest_jump(jumps).unwrap_or(0), wall_frozen)
    }

    /// Writes new clock settings to the shared page. Keeps the drift accumulated so far, so that the monotonic clock
    /// never goes backwards.
    fn set_clocks(&mut self, gain: i64, wall_ahead: i64, wall_frozen: bool) -> io::Result<()> {
        let now = time(ClockId::Monotonic);
        let wall = time(ClockId::Realtime);
        let clock = &mut self.clock;
        clock.ahead += (i128::from(now - clock.since) * i128::from(clock.gain) / i128::from(MILLION)) as i64;
        clock.since = now;
        clock.gain = gain;
        let jump = wall_ahead - std::mem::replace(&mut clock.wall_ahead, wall_ahead);
        clock.wall_frozen_at = match wall_frozen {
            true if clock.wall_frozen_at == 0 => wall + clock.ahead + wall_ahead,
            true => clock.wall_frozen_at + jump,
            false => 0,
        };
        let Clock { since, ahead, gain, wall_ahead, wall_frozen_at: wall_frozen } = *clock;
        let sequence = since | 1;
        self.write(Word::ClockSequence, sequence)?;
        self.write(Word::ClockChangedAt, since)?;
        self.write(Word::ClockOffset, ahead)?;
        self.write(Word::DriftPpm, gain)?;
        self.write(Word::WallOffset, wall_ahead)?;
        self.write(Word::WallFrozenAt, wall_frozen)?;
        self.write(Word::ClockSequence, sequence + 1)?;
        let is_skewed = ahead != 0 || gain != 0 || wall_ahead != 0 || wall_frozen != 0;
        self.write(Word::SkewsClocks, is_skewed.into())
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
