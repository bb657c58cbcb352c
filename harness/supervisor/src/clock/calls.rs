//! The calls that read a clock.

use std::io;

use super::{Clock, Nanos, SECOND, TICK, UPTIME, is_cpu_clock};
use crate::container::machine::MEMORY_BYTES;
use crate::guest::{
    Caller,
    abi::{ProcessTimes, SystemInfo, TimeZone, Usage},
    call::{ClockCall, Unit},
    invalid,
    memory::field,
};

impl Clock {
    /// Handles a call, and returns its result. `cpu_time` is the virtual CPU time of the caller's process.
    pub fn handle(&mut self, caller: &Caller, call: ClockCall, cpu_time: Nanos) -> io::Result<i64> {
        match call {
            ClockCall::GetTime => {
                let time = match caller.args[0] as i32 {
                    clock if is_cpu_clock(clock) => cpu_time,
                    clock if clock > libc::CLOCK_TAI => return Err(invalid()),
                    clock => self.read(clock),
                };
                caller.write_time(caller.pointer(1), time, Unit::Nanos)?;
            }
            ClockCall::TimeOfDay => {
                caller.write_time(caller.pointer(0), self.read(libc::CLOCK_REALTIME), Unit::Micros)?;
                caller.write(caller.pointer(1), TimeZone::default())?;
            }
            ClockCall::Seconds => {
                let seconds = self.wall() / SECOND;
                caller.write(caller.pointer::<u64>(0), seconds)?;
                return Ok(seconds as i64);
            }
            ClockCall::Times => {
                caller.write(caller.pointer(0), ProcessTimes { user: cpu_time / TICK, ..ProcessTimes::default() })?;
                return Ok((self.read(libc::CLOCK_MONOTONIC) / TICK) as i64);
            }
            ClockCall::Usage => {
                let output = caller.pointer(1);
                caller.write(output, Usage::default())?;
                if caller.args[0] as i32 != libc::RUSAGE_CHILDREN {
                    caller.write_time(field!(output, Usage.user_time), cpu_time, Unit::Micros)?;
                }
            }
            ClockCall::SystemInfo => self.describe_idle_machine(caller)?,
        }
        Ok(0)
    }

    /// Answers `sysinfo` with one process, no swap, and half of the real memory free.
    fn describe_idle_machine(&self, caller: &Caller) -> io::Result<()> {
        caller.execute()?;
        let output = caller.pointer(0);
        let real: SystemInfo = caller.read(output)?;
        let total_memory = if caller.view.is_some() { MEMORY_BYTES } else { real.total_memory };
        let uptime = (UPTIME + self.visible) / SECOND;
        let free_memory = total_memory / 2;
        caller.write(output, SystemInfo { uptime, total_memory, free_memory, processes: 1, ..SystemInfo::default() })
    }
}
