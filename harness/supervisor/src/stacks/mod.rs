//! Recognises the runtime of a process, and finds the functions that print its stacks. `supervisor::stacks` asks it.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
};

use elf::{ElfStream, abi::PT_LOAD, endian::LittleEndian};

use crate::guest::{Tracee, page_size};

/// Prints the stacks of Python's threads, asyncio tasks and greenlets.
pub(crate) const PYTHON_SCRIPT: &str = concat!(include_str!("print_stacks.py"), "\0");

/// `v8::Isolate::TryGetCurrent()`
pub(crate) const V8_ISOLATE: &str = "_ZN2v87Isolate13TryGetCurrentEv";
/// `v8::Message::PrintCurrentStackTrace(Isolate*, std::ostream&)`. Later versions add an optional argument.
pub(crate) const V8_PRINT_STACK: &str = "_ZN2v87Message22PrintCurrentStackTraceEPNS_7IsolateERSo";
/// `std::cerr`
pub(crate) const STANDARD_ERROR: &str = "_ZSt4cerr";

/// The beginnings of the names of the libraries that can have a runtime's symbols.
const LIBRARIES: [&str; 3] = ["libpython", "libnode", "libstdc++"];
/// The beginnings of the symbols that are kept.
const SYMBOLS: [&str; 4] = ["Py", V8_ISOLATE, V8_PRINT_STACK, STANDARD_ERROR];

/// The stacks of one process, as its runtime has printed them.
#[derive(Debug)]
pub struct Dump {
    pub runtime: Runtime,
    pub text: String,
    /// The id of the thread that has just written to a socket, as programs see it.
    pub writer: Option<i32>,
    /// False if threads of the application had to continue before the runtime could answer.
    pub is_exact: bool,
}

/// A runtime that can print its stacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Runtime {
    Python,
    Java,
    Go,
    Node,
}

/// Why a process has no stacks. It displays as a clause for the user.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    #[error("`{0}` is not a Python, Java, Go or Node program")]
    UnknownRuntime(String),
    #[error("its runtime does not export `{0}`")]
    MissingSymbol(&'static str),
    #[error("its runtime had not started yet, or was shutting down")]
    NotRunning,
    #[error("its runtime did not answer")]
    NoAnswer,
    #[error("it could not be inspected: {0}")]
    Inspection(#[from] io::Error),
}

/// The code that a process has loaded.
pub(crate) struct Code {
    pub runtime: Runtime,
    symbols: BTreeMap<String, u64>,
}

/// The beginning of a file in the memory of a process.
struct Mapped<'a> {
    address: u64,
    path: &'a str,
}

impl Code {
    pub fn of(process: &Tracee) -> Result<Self, DumpError> {
        let program = fs::read_link(format!("/proc/{}/exe", process.tid))?.to_string_lossy().into_owned();
        let maps = process.proc_file("maps");
        let files: Vec<_> = maps.lines().filter_map(Mapped::parse).collect();
        if files.iter().any(|file| file_name(file.path) == "libjvm.so") {
            return Ok(Self { runtime: Runtime::Java, symbols: BTreeMap::new() });
        }
        let is_library = |file: &&Mapped| LIBRARIES.iter().any(|name| file_name(file.path).starts_with(name));
        let mut symbols = BTreeMap::new();
        let mut is_go = false;
        // The program's own symbols take precedence, as they do for the dynamic linker.
        for file in files.iter().find(|file| file.path == program).into_iter().chain(files.iter().filter(is_library)) {
            let opened = File::open(process.reach_in_run(file.path.as_ref()))?;
            let mut elf = ElfStream::open_stream(opened).map_err(io::Error::other)?;
            is_go |= matches!(elf.section_header_by_name(".go.buildinfo"), Ok(Some(_)));
            add_symbols(&mut elf, file.address, &mut symbols).map_err(io::Error::other)?;
        }
        let runtime = match () {
            () if symbols.contains_key("Py_IsInitialized") => Runtime::Python,
            () if symbols.contains_key(V8_ISOLATE) => Runtime::Node,
            () if is_go => Runtime::Go,
            () => return Err(DumpError::UnknownRuntime(file_name(&program).to_owned())),
        };
        Ok(Self { runtime, symbols })
    }

    /// Returns the address of the shortest symbol that begins with `name`.
    pub fn address(&self, name: &'static str) -> Result<u64, DumpError> {
        let found = self.symbols.iter().find(|(symbol, _)| symbol.starts_with(name));
        found.map(|(_, address)| *address).ok_or(DumpError::MissingSymbol(name))
    }
}

impl<'a> Mapped<'a> {
    /// Parses a line of `/proc/PID/maps`.
    fn parse(line: &'a str) -> Option<Self> {
        let address = u64::from_str_radix(line.split('-').next()?, 16).ok()?;
        let offset = u64::from_str_radix(line.split(' ').nth(2)?, 16).ok()?;
        (offset == 0).then_some(Self { address, path: &line[line.find('/')?..] })
    }
}

/// Adds the exported symbols of a file that is loaded at `address`.
fn add_symbols(
    elf: &mut ElfStream<LittleEndian, File>,
    address: u64,
    symbols: &mut BTreeMap<String, u64>,
) -> Result<(), elf::ParseError> {
    let first_segment = elf.segments().iter().find(|segment| segment.p_type == PT_LOAD);
    let bias = address.wrapping_sub(first_segment.map_or(0, |segment| segment.p_vaddr / page_size() * page_size()));
    let Some((table, names)) = elf.dynamic_symbol_table()? else { return Ok(()) };
    for symbol in table.iter().filter(|symbol| !symbol.is_undefined()) {
        let name = names.get(symbol.st_name as usize)?;
        if SYMBOLS.iter().any(|prefix| name.starts_with(prefix)) {
            symbols.entry(name.to_owned()).or_insert(bias.wrapping_add(symbol.st_value));
        }
    }
    Ok(())
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}
