//! Sets the global allocator of the program that links this crate.
//!
//! This package is released under its name, and has no public items.

/// A simulation makes millions of small allocations, which mimalloc serves faster than the C library.
///
/// It gets its random numbers from a raw system call, so it does not draw from a simulation's generator. On a
/// simulation's thread it reads the virtual clock, which changes only when it returns free memory to the kernel.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
