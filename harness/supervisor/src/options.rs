//! Inserts the options that some programs need in virtual time, before their own arguments.

use std::{
    fs::{self, File},
    io,
};

use elf::{ElfStream, endian::LittleEndian};
use memchr::memmem;

use crate::guest::{GuestPtr, Tracee, arch::Registers, launch::auxiliary_vector_end, memory::to_bytes};

/// These about halve the cost of a start of Spring Boot. The optimizing compiler does not pay off in one run. The
/// counters read a clock several times for each loaded class, and each read takes virtual time. `JAVA_TOOL_OPTIONS`
/// would add a line to the JVM's output.
const JAVA: [&str; 2] = ["-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"];
/// Without this option, MongoDB takes the order of its start-up from the processor's random numbers.
const MONGODB_SEED: &str = "initializerShuffleSeed";
/// A compiler may store a string in pieces of this size.
const CONSTANT_BYTES: usize = 16;
const STACK_ALIGNMENT: usize = 16;

/// Changes the arguments of a program that has not run yet, if it is Java 11 or later, or the server of MongoDB.
pub(crate) fn add(tracee: &Tracee) -> io::Result<()> {
    let program = fs::read_link(format!("/proc/{}/exe", tracee.pid)).unwrap_or_default();
    if program.ends_with("bin/java") && tracee.reach_in_run(&program.with_file_name("../lib/libjli.so")).exists() {
        insert(tracee, &JAVA)
    } else if program.ends_with("mongod") && accepts(tracee, MONGODB_SEED) == Some(true) {
        insert(tracee, &[&format!("--{MONGODB_SEED}=1")])
    } else {
        Ok(())
    }
}

/// Returns whether the program's constants have the name of this option, and its arguments do not.
fn accepts(tracee: &Tracee, option: &str) -> Option<bool> {
    let arguments = fs::read(format!("/proc/{}/cmdline", tracee.pid)).ok()?;
    if memmem::find(&arguments, option.as_bytes()).is_some() {
        return Some(false);
    }

    let file = File::open(format!("/proc/{}/exe", tracee.pid)).ok()?;
    let mut program = ElfStream::<LittleEndian, _>::open_stream(file).ok()?;
    let section = *program.section_header_by_name(".rodata").ok()??;
    let (constants, _) = program.section_data(&section).ok()?;
    Some(memmem::find(constants, option.as_bytes().chunks(CONSTANT_BYTES).next()?).is_some())
}

fn insert(tracee: &Tracee, options: &[&str]) -> io::Result<()> {
    // The stack begins with the number of arguments and three tables. They move down, to make room.
    let registers = Registers::load(tracee.tid)?;
    let start = registers.stack();
    let end = auxiliary_vector_end(tracee)?;
    let mut words = tracee.read_array(start, (end - start.address()) as usize / size_of::<u64>())?;

    let text = options.join("\0") + "\0";
    let shift = (options.len() * size_of::<u64>() + text.len()).next_multiple_of(STACK_ALIGNMENT) as u64;
    let new_start = start.address() - shift;
    let mut address = new_start + ((words.len() + options.len()) * size_of::<u64>()) as u64;
    for (index, option) in options.iter().enumerate() {
        words[0] += 1;
        words.insert(2 + index, address);
        address += option.len() as u64 + 1;
    }

    tracee.write_bytes(GuestPtr::new(new_start), &[to_bytes(&words), text.into_bytes()].concat())?;
    registers.with_stack(new_start).store(tracee.tid)
}
