//! What the program's allocator does before a large allocation, and after a failed one.
//!
//! An allocator can neither return an error nor unwind. It can only wait for other threads to free memory, give up a
//! simulation's thread, or end the process. These functions run inside it, so they must not panic.

use std::{
    cell::Cell,
    io::{Write, stderr},
    sync::{Mutex, PoisonError, atomic::Ordering},
    time::Duration,
};

use super::{WATCH, Watch, pause, release_free_memory};
use crate::exit_status::Exit;

/// Smaller blocks cannot use up the margin between two measurements.
pub const LARGE_BYTES: usize = 256 << 10;

/// Long enough for a stop to reach every simulation.
const PAUSE: Duration = Duration::from_millis(100);

/// How often an allocation waits for the stopped runs to free their memory.
const PAUSES_MAX: u32 = 20;

/// Each reserve is a sixteenth of the address space, up to this size.
const RESERVE_BYTES_MAX: u64 = 256 << 20;

/// Address space that is never written, so it takes no physical memory. This one lets the runs come to a stop.
static FOR_STOPPING: Reserve = Reserve(Mutex::new(None));

/// This one is for the results, if a run has used up the other one. No simulation frees it.
static FOR_RESULTS: Reserve = Reserve(Mutex::new(None));

thread_local! {
    static IS_FILLING_RESERVE: Cell<bool> = const { Cell::new(false) };
}

/// Holds a simulation back that is about to fill more memory than is left. The kernel would grant the block, and kill
/// the process later.
pub fn announce_large(bytes: usize) {
    if !ferret_sim::is_watched_thread() {
        return;
    }
    let Some(watch) = WATCH.get() else { return };
    let take = |headroom: u64| headroom.checked_sub(bytes as u64);
    let fits = || watch.headroom_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok();
    if fits() {
        return;
    }

    for _ in 0..PAUSES_MAX {
        // The headroom does not count what was freed since the last measurement.
        release_free_memory();
        watch.measure();
        if fits() {
            return;
        }
        let Some(left) = watch.supply.scarcest() else { return };
        watch.report_shortage(left.limit);
        pause(PAUSE);
    }
    abandon_simulation(watch);
}

/// Handles a failed allocation, which has failed `failures` times before. Returns whether to try it again.
pub fn make_room(failures: u32) -> bool {
    let Some(watch) = WATCH.get() else { return false };
    if IS_FILLING_RESERVE.get() {
        return false;
    }
    let limit = watch.supply.refusal();
    watch.report_shortage(limit);

    if failures < PAUSES_MAX {
        FOR_STOPPING.release();
        release_free_memory();
        pause(PAUSE);
        return true;
    }

    if ferret_sim::is_watched_thread() {
        abandon_simulation(watch);
    }
    FOR_RESULTS.release();
    release_free_memory();
    if failures > PAUSES_MAX {
        exit_without_memory(limit);
    }
    true
}

/// Takes the reserves that are missing, if the address space is limited and has room for them.
pub(super) fn fill_reserves(watch: &Watch) {
    let Some(limit_bytes) = watch.supply.address_space_bytes() else { return };
    let bytes = RESERVE_BYTES_MAX.min(limit_bytes / 16) as usize;
    FOR_RESULTS.fill(bytes);

    // Beside an abandoned simulation, this reserve is all that later runs have.
    if !watch.has_abandoned_run.load(Ordering::SeqCst) {
        FOR_STOPPING.fill(bytes);
    }
}

fn abandon_simulation(watch: &Watch) -> ! {
    watch.has_abandoned_run.store(true, Ordering::SeqCst);
    ferret_sim::abandon_for_lack_of_memory()
}

/// Ends the process with a message. Does not allocate.
pub(super) fn exit_without_memory(limit: &str) -> ! {
    // If the stream is closed, the error cannot be reported.
    let _ = writeln!(stderr(), "ferret: out of memory: {limit}. Give the command more memory, or a smaller input");
    std::process::exit(Exit::Incomplete.code().into())
}

struct Reserve(Mutex<Option<Vec<u8>>>);

impl Reserve {
    fn fill(&self, bytes: usize) {
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if held.is_some() {
            return;
        }

        let mut block = Vec::new();
        IS_FILLING_RESERVE.set(true);
        *held = block.try_reserve_exact(bytes).is_ok().then_some(block);
        IS_FILLING_RESERVE.set(false);
    }

    fn release(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}
