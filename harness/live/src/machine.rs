//! The disk and the clocks of a real node, as the library in its process has them (`harness/preload`).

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

/// Empty where it cannot be compiled.
static LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/preload.so"));

/// Whether nodes can be given the library.
pub const fn is_within_reach() -> bool {
    !LIBRARY.is_empty()
}

/// What is wrong with a machine.
#[derive(Clone, Debug, PartialEq)]
pub enum Ailment {
    Stall(StallWhat),
    SlowSyncs(Spread<Duration>),
    Trouble(Trouble),
}

impl Ailment {
    /// Which count tells that it was felt, and in which words.
    fn felt(&self) -> (Word, &'static str, &'static str) {
        match self {
            Self::Stall(_) => (Word::Held, "held", "disk operation"),
            Self::SlowSyncs(_) => (Word::Slowed, "slowed", "sync"),
            Self::Trouble(Trouble::SlowCpu { .. }) => (Word::Woken, "delayed", "wake-up"),
            Self::Trouble(Trouble::DiskError(_)) => (Word::Failed, "failed", "disk operation"),
            Self::Trouble(_) => (Word::Misread, "falsified", "reading"),
        }
    }

    /// The effect so far, in words, if there was one. `before` was counted when it began.
    pub fn effect(&self, before: u64, now: u64) -> Option<String> {
        let (_, verb, what) = self.felt();
        let count = now.saturating_sub(before);
        (count > 0).then(|| format!("{verb} {count} {what}{}", if count == 1 { "" } else { "s" }))
    }

    /// Whether the node does not get on as it should meanwhile.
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

/// What a wrong clock is like since its last change, in nanoseconds.
#[derive(Default)]
struct Clock {
    since: i64,
    ahead: i64,
    gain: i64,
    wall_ahead: i64,
    wall_stands: i64,
}

pub struct Machine {
    /// The library, and the page on which it is told what to do: files without a name, which nobody has to remove.
    library: fs::File,
    page: fs::File,
    /// Where the node keeps its files, and what it says of those that are not synced.
    data: PathBuf,
    unsynced: PathBuf,
    ailments: Vec<Ailment>,
    clock: Clock,
}

impl Machine {
    /// A healthy one, whose files will be in `data`.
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

    /// What the node's process is to find in its environment.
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

    /// How often such an ailment was felt so far.
    pub fn felt(&self, ailment: &Ailment) -> u64 {
        let (word, ..) = ailment.felt();
        let mut count = [0; 8];
        // The page is there for as long as this is.
        let read = self.page.read_exact_at(&mut count, word as u64 * 8);
        if read.is_ok() { u64::from_ne_bytes(count) } else { 0 }
    }

    /// The power is gone, and with it what was not synced, or some of it. The node must not run. How many bytes.
    pub fn lose_unsynced(&self, seed: u64) -> io::Result<u64> {
        platter::lose_unsynced(&self.unsynced, time(ClockId::Monotonic) as u64, seed)
    }

    /// Flips so many bits in the node's files, or as many as there are bytes.
    pub fn rot(&self, bits: u64, seed: u64) -> io::Result<u64> {
        platter::rot(&self.data, bits, seed)
    }

    fn write(&self, word: Word, value: i64) -> io::Result<()> {
        self.page.write_all_at(&value.to_ne_bytes(), word as u64 * 8)
    }

    /// Writes down what the ailments come to, all together.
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
                // They befall the files, once.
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
        // The power may go at any time.
        self.write(Word::Files, 1)?;
        // A clock that stands has lost all that it could gain.
        let gain = if stands { -MILLION } else { gain.max(1 - MILLION) };
        self.turn_clocks(gain, wall_ahead, wall_stands)
    }

    /// The monotonic clock never goes back: what it gained or lost so far, it keeps.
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
        // It may never have been written.
        let _ = fs::remove_file(&self.unsynced);
        let _ = fs::remove_dir_all(self.unsynced.with_extension(page::REMOVED));
    }
}
