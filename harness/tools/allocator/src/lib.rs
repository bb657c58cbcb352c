//! Sets the global allocator of the program that links this crate.
//!
//! The allocator's entry points are compiled where it is declared, and a release build does not optimize `ferret`.

/// A simulation makes millions of small allocations, which mimalloc serves faster than the C library.
///
/// It gets its random numbers from a raw system call, so it does not draw from a simulation's generator. On a
/// simulation's thread it reads the virtual clock, which changes only when it returns free memory to the kernel.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
