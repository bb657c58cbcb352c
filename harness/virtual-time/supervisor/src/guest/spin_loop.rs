//! Moves a preempted thread to a fixed instruction of the loop in which it spins.
//!
//! The watchdog stops a thread at an instruction that depends on real time. Other threads can see the difference if the
//! loop writes shared memory. For example, an idle thread of the Erlang VM takes and releases a lock in each iteration.
//! So the thread is single-stepped to an instruction that depends only on the loop's code. A counter in the loop still
//! differs between runs.

use std::io;

use super::{
    PAGE_MIN, Tracee,
    arch::Registers,
    sys::Request,
    tracee::Stop,
    vdso::{IMAGE, LOCAL_CALL},
};

/// The number of instructions in the longest loop that is recognised.
const LOOP_LENGTH_MAX: usize = 2048;

/// Steps a stopped thread to the fixed instruction of its loop. Returns the stop at which it left the loop, if it did.
pub(crate) fn align(tracee: &Tracee) -> io::Result<Option<Stop>> {
    // A step raises SIGTRAP. If that is blocked, the kernel also removes the program's handler.
    let mask = tracee.block_signals(0)?;
    tracee.block_signals(mask & !(1 << (libc::SIGTRAP - 1)))?;

    let other_stop = step_to_fixed_instruction(tracee)?;
    tracee.block_signals(mask)?;
    Ok(other_stop)
}

fn step_to_fixed_instruction(tracee: &Tracee) -> io::Result<Option<Stop>> {
    let mut addresses = Vec::new();
    for _ in 0..2 * LOOP_LENGTH_MAX {
        addresses.push(Registers::load(tracee.tid)?.instruction());
        if let Some(stop) = step(tracee)? {
            return Ok(Some(stop));
        }
    }

    for _ in 0..remaining_steps(&addresses) {
        if let Some(stop) = step(tracee)? {
            return Ok(Some(stop));
        }
    }

    // A local call keeps its state in memory that the next thread uses too.
    while (LOCAL_CALL..IMAGE + PAGE_MIN).contains(&Registers::load(tracee.tid)?.instruction()) {
        if let Some(stop) = step(tracee)? {
            return Ok(Some(stop));
        }
    }
    Ok(None)
}

/// Executes one instruction. Returns the stop if the instruction was a traced call or raised a signal.
fn step(tracee: &Tracee) -> io::Result<Option<Stop>> {
    match tracee.resume(Request::SingleStep, 0)? {
        Stop::Signal(libc::SIGTRAP) => Ok(None),
        other => Ok(Some(other)),
    }
}

/// Returns the number of steps from the end of `executed` to the fixed instruction, or 0 if `executed` is no loop.
fn remaining_steps(executed: &[u64]) -> usize {
    let count = executed.len();
    let Some(period) = (1..=count / 2).find(|&period| executed[period..] == executed[..count - period]) else {
        return 0;
    };

    // An iteration may call a function twice, so an address alone is no position. The least rotation is unique.
    let two_iterations = &executed[count - 2 * period..];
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
