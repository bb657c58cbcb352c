//! Hides the processor's random numbers, `rdrand` and `rdseed`, from a program that is starting.
//!
//! Those instructions cannot be trapped, but programs detect them with `cpuid`. If `std::random_device` of libstdc++
//! finds neither, it uses the seeded numbers of the kernel. Some x86-64 machines can make `cpuid` fault.
//!
//! The trap lasts only for a program's start. Linux changes a register of the processor at each switch to or from a
//! thread that has it, which in a virtual machine makes every stop four times as costly.

use std::io;

use serde::{Deserialize, Serialize};

use crate::guest::{Caller, Sysno, arch::ARCH_SET_CPUID};

/// MongoDB 5.3 asks within 400 stops, of which most load its libraries.
const STOPS_MAX: u32 = 1_000;

/// Whether `cpuid` faults in a process.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum CpuidTrap {
    /// The program has made no call yet. The C library's loader executes `cpuid` up to hundreds of times before that.
    Pending,
    Active {
        stops_left: u32,
    },
    Off,
}

impl CpuidTrap {
    pub fn is_active(self) -> bool {
        matches!(self, Self::Active { .. })
    }

    /// Begins or ends the trap, at the entry of a call.
    pub fn before_call(&mut self, caller: &Caller) -> io::Result<()> {
        if *self == Self::Off {
            return Ok(());
        }

        // A new thread or process would inherit the trap.
        let call = Sysno::new(caller.registers.number() as usize);
        let creates_thread = matches!(call, Some(Sysno::clone | Sysno::clone3 | Sysno::fork | Sysno::vfork));
        *self = match *self {
            Self::Pending if creates_thread => Self::Off,
            Self::Pending if allow_cpuid(caller, false)? => Self::Active { stops_left: STOPS_MAX },
            Self::Pending | Self::Off => Self::Off,
            Self::Active { stops_left } if stops_left == 0 || creates_thread => {
                allow_cpuid(caller, true)?;
                Self::Off
            }
            Self::Active { stops_left } => Self::Active { stops_left: stops_left - 1 },
        };
        Ok(())
    }
}

/// Returns false if the machine cannot trap `cpuid`.
fn allow_cpuid(caller: &Caller, is_allowed: bool) -> io::Result<bool> {
    if !cfg!(target_arch = "x86_64") {
        return Ok(false);
    }
    Ok(caller.inject(Sysno::arch_prctl, &[ARCH_SET_CPUID, is_allowed.into()])? == 0)
}
