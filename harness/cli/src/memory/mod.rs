//! Stops the runs that outgrow the memory, while enough is left to write the results.
//!
//! | Limit | Without this module | How a shortage shows |
//! |---|---|---|
//! | address space or data segment | an allocation fails, and Rust aborts | [`allocation`] frees a reserve |
//! | cgroup, physical memory | the kernel kills the process | a thread measures what is left, with `supply` |
//!
//! All runs share one heap, so a shortage stops all of them. `runs` repeats each one alone. Nothing here affects a run
//! before it is stopped, so traces do not depend on the memory.

pub mod allocation;
pub(crate) mod runs;
pub(crate) mod supply;

use std::{
    io,
    sync::{
        Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use self::supply::Supply;
use crate::runner::interrupt::Interrupt;

/// Runs are stopped when less than an eighth of the memory at the start is left, or this much if that is less. They
/// need some of it until they have stopped, and their results need the rest.
const MARGIN_BYTES_MAX: u64 = 512 << 20;

/// No process fills memory faster. The next measurement comes before the margin could be reached at this speed.
const BYTES_PER_MILLISECOND_MAX: u64 = 16 << 20;

/// The shortest and the longest time between two measurements.
const INTERVAL_MIN: Duration = Duration::from_millis(10);
const INTERVAL_MAX: Duration = Duration::from_millis(200);

/// Only the program sets it. A library user's process is not watched.
static WATCH: OnceLock<Watch> = OnceLock::new();

static RELEASE: OnceLock<fn()> = OnceLock::new();

/// Registers the allocator's function that gives freed memory back to the kernel.
pub fn register_memory_release(release: fn()) {
    RELEASE.get_or_init(|| release);
}

/// Starts to watch the memory of this process. `warn` prints a warning.
pub(crate) fn watch(warn: fn(&str)) -> io::Result<()> {
    let supply = Supply::of_this_process();
    let available = supply.scarcest().map_or(u64::MAX, |left| left.bytes);
    let watch = WATCH.get_or_init(|| Watch {
        supply,
        margin_bytes: MARGIN_BYTES_MAX.min(available / 8),
        headroom_bytes: AtomicU64::new(u64::MAX),
        shortages: AtomicU64::new(0),
        has_abandoned_run: AtomicBool::new(false),
        reached_limit: OnceLock::new(),
        command: Mutex::new(None),
        warn,
    });

    allocation::fill_reserves(watch);
    thread::Builder::new().name("memory".to_owned()).spawn(move || watch.keep_measuring()).map(drop)
}

/// Makes a shortage interrupt the command, as Ctrl-C does. This is for commands without simulated runs.
pub(crate) fn interrupt_at_shortage(interrupt: &Interrupt) {
    if let Some(watch) = WATCH.get() {
        *watch.command.lock().unwrap_or_else(PoisonError::into_inner) = Some(interrupt.clone());
    }
}

struct Watch {
    supply: Supply,
    margin_bytes: u64,
    /// What the simulations may take in large blocks until the next measurement. It leaves half of the margin.
    headroom_bytes: AtomicU64,
    /// It grows while memory is short. A run is stopped when it changes.
    shortages: AtomicU64,
    /// Whether a simulation could not be stopped. Its memory is lost until the process ends.
    has_abandoned_run: AtomicBool,
    /// Describes the limit of the first shortage.
    reached_limit: OnceLock<&'static str>,
    command: Mutex<Option<Interrupt>>,
    warn: fn(&str),
}

impl Watch {
    fn keep_measuring(&'static self) {
        let mut has_warned = false;
        loop {
            let spare_bytes = self.measure();

            if !has_warned && let Some(limit) = self.reached_limit.get() {
                has_warned = true;
                if let Some(command) = &*self.command.lock().unwrap_or_else(PoisonError::into_inner) {
                    (self.warn)(&format!("out of memory: {limit}. The command stops, with the results so far"));
                    runs::note_unfinished();
                    command.ask();
                }
            }

            pause(Duration::from_millis(spare_bytes / BYTES_PER_MILLISECOND_MAX).clamp(INTERVAL_MIN, INTERVAL_MAX));
        }
    }

    /// Reports a shortage if less than the margin is left. Returns the bytes beyond the margin.
    fn measure(&'static self) -> u64 {
        let Some(mut left) = self.supply.scarcest() else { return u64::MAX };
        if left.bytes < self.margin_bytes {
            release_free_memory();
            left = self.supply.scarcest().unwrap_or(left);
        }
        self.headroom_bytes.store(left.bytes.saturating_sub(self.margin_bytes / 2), Ordering::Relaxed);

        if left.bytes < self.margin_bytes {
            self.report_shortage(left.limit);
        }
        // The stop has not helped, and the kernel is about to kill the largest process.
        if left.bytes < self.margin_bytes / 8 && supply::resident_bytes() > 4 * self.margin_bytes {
            allocation::exit_without_memory(left.limit);
        }
        left.bytes.saturating_sub(self.margin_bytes)
    }

    /// Does not allocate.
    fn report_shortage(&self, limit: &'static str) {
        self.reached_limit.get_or_init(|| limit);
        self.shortages.fetch_add(1, Ordering::SeqCst);
    }
}

fn release_free_memory() {
    if let Some(release) = RELEASE.get() {
        release();
    }
}

fn pause(duration: Duration) {
    #[expect(clippy::disallowed_methods, reason = "memory fills in real time")]
    thread::sleep(duration);
}
