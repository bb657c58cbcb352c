//! Gives each JVM the options for a short life. They about halve the cost of a start of Spring Boot.
//!
//! `JAVA_TOOL_OPTIONS` would add a line to the JVM's output, so the options are inserted before the program's own
//! arguments, which can override them.

use std::{fs, io};

use crate::guest::{GuestPtr, Tracee, arch::Registers, launch::auxiliary_vector_end, memory::to_bytes};

/// The optimizing compiler does not pay off in one run. The counters read a clock several times for each loaded class,
/// and each read takes virtual time.
const OPTIONS: [&str; 2] = ["-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"];
const STACK_ALIGNMENT: usize = 16;

/// Changes the arguments of a program that has not run yet, if it is the launcher of Java 11 or later.
pub(crate) fn add_options(tracee: &Tracee) -> io::Result<()> {
    let program = fs::read_link(format!("/proc/{}/exe", tracee.pid)).unwrap_or_default();
    let has_library = || tracee.reach_in_run(&program.with_file_name("../lib/libjli.so")).exists();
    if !program.ends_with("bin/java") || !has_library() {
        return Ok(());
    }

    // The stack begins with the number of arguments and three tables. They move down, to make room.
    let registers = Registers::load(tracee.tid)?;
    let start = registers.stack();
    let end = auxiliary_vector_end(tracee)?;
    let mut words = tracee.read_array(start, (end - start.address()) as usize / size_of::<u64>())?;

    let text = OPTIONS.map(|option| format!("{option}\0")).concat();
    let shift = (OPTIONS.len() * size_of::<u64>() + text.len()).next_multiple_of(STACK_ALIGNMENT) as u64;
    let new_start = start.address() - shift;
    let mut address = new_start + ((words.len() + OPTIONS.len()) * size_of::<u64>()) as u64;
    for (index, option) in OPTIONS.iter().enumerate() {
        words[0] += 1;
        words.insert(2 + index, address);
        address += option.len() as u64 + 1;
    }

    tracee.write_bytes(GuestPtr::new(new_start), &[to_bytes(&words), text.into_bytes()].concat())?;
    registers.with_stack(new_start).store(tracee.tid)
}
