//! Tests of the supervisor with real programs. They need `python3`, `sh`, and permission to create namespaces.
#![cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]

/// Defines tests whose Python scripts run side by side, and must succeed and replay.
macro_rules! replays {
    ($($name:ident: $($script:literal),+;)+) => {$(
        #[test]
        #[ignore = "second tier: real processes"]
        fn $name() {
            crate::driver::replay(1, &[$($script),+]);
        }
    )+};
}

mod descriptors;
mod disk;
mod driver;
mod files;
mod isolation;
mod limits;
mod log;
mod network;
mod power_loss;
mod processes;
mod reuse;
mod servers;
mod snapshots;
mod stacks;
mod tcp;
mod time;
mod transfers;
