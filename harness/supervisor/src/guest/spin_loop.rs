//! Runs a thread to its next stop, and preempts it if it waits in a loop without a system call.
//!
//! Only one thread runs at a time, so such a wait would never end. The watchdog interrupts a thread that runs for long,
//! and each interrupt gives a sample of its state. If a sample repeats, single steps test whether the states form a
//! cycle. The thread is then *spinning*. It does not matter how often it has gone round, so the real time of the
//! interrupt has no effect on the run.
//!
//! Other threads can see where it stops. For example, MongoDB's shutdown takes and releases a lock in each iteration,
//! and waits for a thread that needs this lock. So the seed chooses the position in the cycle at each preemption.
//!
//! A loop with a counter has no cycle, and looks like a computation. It is preempted after a [`SLICE`], at an
//! instruction that depends only on its code. Its counter differs between runs.

use std::{io, time::Duration};

use super::{
    PAGE_MIN, Tracee,
    arch::{ExtendedRegisters, Registers},
    sys::{self, Request},
    tracee::{Awaited, Preemption, Stop},
    vdso::{IMAGE, LOCAL_CALL},
    watchdog::{FACTOR, Interrupt},
};

/// The CPU time after which a thread is preempted although it has no cycle.
pub(crate) const SLICE: Duration = Duration::from_millis(2500);
/// The number of instructions in the longest loop that is recognised.
const LOOP_LENGTH_MAX: usize = 2048;
/// x86-64 can count in memory without a register. Its parity flag then differs within this many rounds.
const ROUNDS: usize = 3;
/// With less CPU time, the thread may have executed nothing between two samples.
const SAMPLE_DISTANCE_MIN: Duration = Duration::from_micros(50);
/// A function may have variables this far below its stack pointer.
const RED_ZONE_BYTES: u64 = 128;
const STACK_BYTES: usize = 512;

/// The part of a thread's state that is cheap to read.
#[derive(PartialEq)]
struct Sample {
    registers: Registers,
    extended: ExtendedRegisters,
    stack: [u8; STACK_BYTES],
}

/// Why a series of single steps has ended early.
enum Departure {
    /// An instruction was a traced call, or raised a signal.
    Stop(Stop),
    Failed(io::Error),
}

impl From<io::Error> for Departure {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}

/// `draw` returns a number below its argument. It is called only for a spinning thread.
pub(crate) fn run(
    tracee: &Tracee,
    signal: i32,
    awaited: Awaited,
    draw: &mut dyn FnMut(usize) -> usize,
) -> io::Result<Stop> {
    if let Some(stop) = tracee.resume_until_interrupt(signal, awaited, Interrupt::AfterUserTime)? {
        return Ok(stop);
    }

    let began = sys::cpu_time(tracee.pid);
    let mut samples = Vec::new();
    let mut next_sample = Duration::ZERO;
    loop {
        let used = sys::cpu_time(tracee.pid).saturating_sub(began) / *FACTOR;
        let mut stop = None;
        if used > SLICE {
            stop = with_single_steps(tracee, || step_to_fixed_instruction(tracee))?;
        } else if used >= next_sample {
            let sample = Sample::of(tracee)?;
            next_sample = used + SAMPLE_DISTANCE_MIN;
            if samples.contains(&sample) {
                stop = with_single_steps(tracee, || step_within_cycle(tracee, draw))?;
                // Single steps are slow, so each further test comes after twice the time.
                next_sample = 2 * sys::cpu_time(tracee.pid).saturating_sub(began) / *FACTOR;
            }
            samples.push(sample);
        }

        if stop.is_none() {
            stop = tracee.resume_until_interrupt(0, awaited, Interrupt::Allowed)?;
        }
        if let Some(stop) = stop {
            return Ok(stop);
        }
    }
}

impl Sample {
    fn of(tracee: &Tracee) -> io::Result<Self> {
        let registers = Registers::load(tracee.tid)?;
        let mut stack = [0; STACK_BYTES];
        // At an end of the stack, only a part can be read.
        let _ = sys::read_memory(tracee.tid, registers.stack().address().wrapping_sub(RED_ZONE_BYTES), &mut stack);
        Ok(Self { registers, extended: ExtendedRegisters::load(tracee.tid)?, stack })
    }
}

fn with_single_steps(
    tracee: &Tracee,
    steps: impl FnOnce() -> Result<Option<Preemption>, Departure>,
) -> io::Result<Option<Stop>> {
    // A step raises SIGTRAP. If that is blocked, the kernel also removes the program's handler.
    let mask = tracee.block_signals(0)?;
    let trap = mask & 1 << (libc::SIGTRAP - 1);
    tracee.block_signals(mask & !trap)?;

    let stop = match steps() {
        Ok(preemption) => preemption.map(Stop::Preempted),
        Err(Departure::Stop(stop)) => Some(stop),
        Err(Departure::Failed(error)) => return Err(error),
    };

    // The thread may have set another mask itself.
    let present = tracee.block_signals(0)?;
    tracee.block_signals(if present == mask & !trap { mask } else { present })?;
    Ok(stop)
}

/// Moves the thread to a drawn position of its cycle, if it has one.
fn step_within_cycle(tracee: &Tracee, draw: &mut dyn FnMut(usize) -> usize) -> Result<Option<Preemption>, Departure> {
    let mut cycle = vec![step(tracee)?];
    let start = Sample::of(tracee)?;
    loop {
        let registers = step(tracee)?;
        if registers == start.registers && Sample::of(tracee)? == start {
            break;
        }
        if cycle.len() == LOOP_LENGTH_MAX {
            return Ok(None);
        }
        cycle.push(registers);
    }

    let length = cycle.len();
    for index in 1..=(ROUNDS - 1) * length {
        if step(tracee)? != cycle[index % length] {
            return Ok(None);
        }
    }

    // The order of the addresses is the same even if the machine places the code at random.
    let states: Vec<_> = cycle.repeat(2).into_iter().map(|registers| (registers.instruction(), registers)).collect();
    for _ in 0..(least_rotation(&states) + draw(length)) % length {
        step(tracee)?;
    }
    leave_local_call(tracee)?;
    Ok(Some(Preemption::Spinning))
}

fn step_to_fixed_instruction(tracee: &Tracee) -> Result<Option<Preemption>, Departure> {
    let mut addresses = Vec::new();
    let mut registers = Registers::load(tracee.tid)?;
    for _ in 0..2 * LOOP_LENGTH_MAX {
        addresses.push(registers.instruction());
        registers = step(tracee)?;
    }

    for _ in 0..remaining_steps(&addresses) {
        step(tracee)?;
    }
    leave_local_call(tracee)?;
    Ok(Some(Preemption::Busy))
}

/// A local call keeps its state in memory that the next thread uses too.
fn leave_local_call(tracee: &Tracee) -> Result<(), Departure> {
    let mut registers = Registers::load(tracee.tid)?;
    while (LOCAL_CALL..IMAGE + PAGE_MIN).contains(&registers.instruction()) {
        registers = step(tracee)?;
    }
    Ok(())
}

/// Executes one instruction, and returns the registers after it.
fn step(tracee: &Tracee) -> Result<Registers, Departure> {
    match tracee.resume(Request::SingleStep, 0)? {
        Stop::Signal(libc::SIGTRAP) => Ok(Registers::load(tracee.tid)?),
        other => Err(Departure::Stop(other)),
    }
}

/// Returns the number of steps from the end of `executed` to the fixed instruction, or 0 if `executed` is no loop.
fn remaining_steps(executed: &[u64]) -> usize {
    let count = executed.len();
    let Some(period) = (1..=count / 2).find(|&period| executed[period..] == executed[..count - period]) else {
        return 0;
    };

    least_rotation(&executed[count - 2 * period..])
}

/// An iteration may call a function twice, so an address alone is no position. The least rotation is unique.
fn least_rotation(two_iterations: &[impl Ord]) -> usize {
    let period = two_iterations.len() / 2;
    (0..period).min_by_key(|&start| &two_iterations[start..start + period]).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::remaining_steps;

    #[test]
    fn every_point_of_preemption_leads_to_the_same_position() {
        let iteration = [50, 10, 11, 52, 10, 11, 51];
        for preempted_at in 0..iteration.len() {
            let executed: Vec<u64> = iteration.into_iter().cycle().skip(preempted_at).take(24).collect();
            let position = (preempted_at + executed.len() + remaining_steps(&executed)) % iteration.len();
            assert_eq!(position, 4, "preempted at {preempted_at}");
        }
    }

    #[test]
    fn a_thread_outside_a_loop_stays_where_it_is() {
        assert_eq!(remaining_steps(&[5, 1, 2, 1, 2, 3]), 0);
    }
}
