//! Sets the program's global allocator. A program that uses the library keeps its own.
//!
//! It is mimalloc, and reports to [`ferret_cli::memory`] the allocations that are large or fail. Rust would abort the
//! process at the first failure.

use std::alloc::{GlobalAlloc, Layout};

use ferret_cli::memory::allocation::{LARGE_BYTES, announce_large, make_room};
use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Gives the memory that the program has freed back to the kernel. Mimalloc would keep it for a while.
pub fn release_free_memory() {
    mimalloc::collect(true);
}

/// A simulation makes millions of small allocations, which mimalloc serves faster than the C library.
///
/// It gets its random numbers from a raw system call, so it does not draw from a simulation's generator. On a
/// simulation's thread it reads the virtual clock, which changes only when it returns free memory to the kernel.
struct Allocator;

// SAFETY: Each method passes its arguments to the same method of mimalloc, and returns the result. A call is repeated
// only if it has failed, which leaves its arguments valid. The functions of `ferret_cli` do not unwind, and are called
// outside mimalloc, so they may allocate.
#[expect(unsafe_code, reason = "an allocator has no safe interface")]
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: See above.
        allocate(layout.size(), || unsafe { MiMalloc.alloc(layout) })
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: See above.
        allocate(layout.size(), || unsafe { MiMalloc.alloc_zeroed(layout) })
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // The copy fills only as much of the new block as the old one has.
        // SAFETY: See above.
        allocate(layout.size(), || unsafe { MiMalloc.realloc(block, layout, new_size) })
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: See above.
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

/// Repeats `attempt` until it succeeds, or no room can be made. `filled_bytes` of the block will soon be written.
#[inline(always)]
fn allocate(filled_bytes: usize, attempt: impl Fn() -> *mut u8) -> *mut u8 {
    if filled_bytes >= LARGE_BYTES {
        announce_large(filled_bytes);
    }

    let mut failures = 0;
    loop {
        let block = attempt();
        if !block.is_null() || !make_room(failures) {
            return block;
        }
        failures += 1;
    }
}
