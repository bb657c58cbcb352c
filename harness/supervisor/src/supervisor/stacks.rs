//! Makes the runtime of a process print its stacks. This destroys the run, so it is done in a throwaway replay.
//!
//! Java and Go answer a signal. Python and Node execute an injected call on one of their threads. Only the threads that
//! print the stacks run, so the others stay where they are. If that is not enough, the others continue too, one call
//! at a time: one of them may hold Python's global lock, or be on its way to a safepoint of the JVM.

use std::{collections::BTreeSet, io, sync::atomic::Ordering::Relaxed, time::Duration};

use super::{Supervisor, transfer::buffers};
use crate::{
    ProcessId,
    clock::{MILLISECOND, Nanos, SECOND},
    guest::{
        Caller, GuestPtr, Pid, Tracee,
        arch::Registers,
        call::{Call, WaitKind},
        decode::decode,
        tracee::Stop,
    },
    scheduler::Thread,
    stacks::{Code, Dump, DumpError, PYTHON_SCRIPT, Runtime, STANDARD_ERROR, V8_ISOLATE, V8_PRINT_STACK},
};

const PROCESSES_MAX: usize = 16;
/// The other threads stay stopped for this long. Go sleeps for some milliseconds before it prints.
const HOLD: Nanos = 30 * MILLISECOND;
const TIMEOUT: Nanos = 2 * SECOND;
/// Time also passes while a thread keeps making calls.
const STOPS_PER_MILLISECOND: u32 = 200;
const OUTPUT_BYTES_MAX: usize = 16 << 20;

/// The beginnings of the names of the JVM's own threads.
const JVM_THREADS: [&str; 9] =
    ["VM ", "Signal Dispatch", "GC ", "G1 ", "C1 ", "C2 ", "Service Thread", "Monitor Deflati", "Sweeper"];
/// The line that follows the threads in a dump of the JVM.
const JVM_LAST_LINE: &[u8] = b"JNI global ref";
/// `Py_file_input`
const PYTHON_STATEMENTS: u64 = 257;

/// The state of one process's dump.
struct Inspection {
    pid: Pid,
    /// The threads that print the stacks.
    printers: BTreeSet<Pid>,
    /// The thread that has just written to a socket. It holds no lock of the runtime, so it need never continue.
    writer: Option<Pid>,
    output: Vec<u8>,
    is_exact: bool,
}

impl Supervisor {
    /// Returns the stacks of each process of each command. The programs cannot continue afterwards.
    pub fn dump_stacks(&mut self, commands: &[ProcessId]) -> Vec<Vec<Result<Dump, DumpError>>> {
        let writer = self.scheduler.socket_writer().map(|thread| thread.tracee().clone());
        let dump_command = |command: &ProcessId| {
            // The end of the main process would end the others.
            let processes = self.scheduler.processes_of(*command).into_iter().take(PROCESSES_MAX).rev();
            let dump = |pid| self.dump_process(pid, writer.as_ref().filter(|writer| writer.pid == pid));
            let mut dumps: Vec<_> = processes.map(dump).collect();
            dumps.reverse();
            dumps
        };
        commands.iter().map(dump_command).collect()
    }

    fn dump_process(&mut self, pid: Pid, writer: Option<&Tracee>) -> Result<Dump, DumpError> {
        let threads = || self.scheduler.threads().filter(|it| it.tracee().pid == pid && it.can_be_resumed());
        let first = threads().next().ok_or(DumpError::NotRunning)?;
        let code = Code::of(first.tracee())?;
        let printer = match code.runtime {
            Runtime::Python => threads().min_by_key(|thread| risk_of_injection(thread)).unwrap_or(first),
            Runtime::Java | Runtime::Go | Runtime::Node => first,
        };
        let is_idle = printer.wait().is_some_and(|wait| wait.kind == WaitKind::Epoll) && writer.is_none();
        let printer = writer.unwrap_or(printer.tracee()).clone();
        let printers = match code.runtime {
            Runtime::Java => {
                threads().map(Thread::tracee).filter(|it| is_jvm_thread(it)).map(|it| it.tid).collect::<BTreeSet<_>>()
            }
            Runtime::Python | Runtime::Go | Runtime::Node => BTreeSet::from_iter([printer.tid]),
        };
        let inner_writer = writer.map(Tracee::inner_id);
        let writer = writer.map(|writer| writer.tid);
        let mut inspection = Inspection { pid, printers, writer, output: Vec::new(), is_exact: true };
        match code.runtime {
            Runtime::Python => self.ask_python(&mut inspection, &printer, &code)?,
            Runtime::Node if is_idle => {}
            Runtime::Node => self.ask_node(&mut inspection, &printer, &code)?,
            Runtime::Java => self.ask_by_signal(&mut inspection, &printer, libc::SIGQUIT)?,
            // Go prints the same for `SIGQUIT`, but many programs handle that themselves.
            Runtime::Go => self.ask_by_signal(&mut inspection, &printer, libc::SIGABRT)?,
        }
        let text = String::from_utf8_lossy(&inspection.output).into_owned();
        Ok(Dump { runtime: code.runtime, text, writer: inner_writer, is_exact: inspection.is_exact })
    }

    fn ask_python(&mut self, inspection: &mut Inspection, thread: &Tracee, code: &Code) -> Result<(), DumpError> {
        let mut call = |name, args: &[u64]| self.call_function(inspection, thread, code.address(name)?, args);
        if call("Py_IsInitialized", &[])? as i32 == 0 {
            return Err(DumpError::NotRunning);
        }
        call("PyGILState_Ensure", &[])?;
        let script = call("PyMem_RawMalloc", &[PYTHON_SCRIPT.len() as u64])?;
        thread.write_bytes(GuestPtr::new(script), PYTHON_SCRIPT.as_bytes())?;
        let globals = call("PyDict_New", &[])?;
        let result = call("PyRun_StringFlags", &[script, PYTHON_STATEMENTS, globals, globals, 0])?;
        if result == 0 { Err(DumpError::NoAnswer) } else { Ok(()) }
    }

    fn ask_node(&mut self, inspection: &mut Inspection, thread: &Tracee, code: &Code) -> Result<(), DumpError> {
        let mut call = |name, args: &[u64]| self.call_function(inspection, thread, code.address(name)?, args);
        match call(V8_ISOLATE, &[])? {
            0 => Err(DumpError::NotRunning),
            isolate => call(V8_PRINT_STACK, &[isolate, code.address(STANDARD_ERROR)?, 0]).map(drop),
        }
    }

    fn ask_by_signal(&mut self, inspection: &mut Inspection, process: &Tracee, signal: i32) -> Result<(), DumpError> {
        process.signal_process(signal);
        self.scheduler.note_signal(|thread| thread.tracee().pid == process.pid);
        self.run_printers(inspection)
    }

    /// Makes a thread call a C function, and returns the result. The thread cannot continue its own code afterwards.
    fn call_function(
        &mut self,
        inspection: &mut Inspection,
        thread: &Tracee,
        function: u64,
        args: &[u64],
    ) -> Result<u64, DumpError> {
        thread.block_signals(!(1 << (libc::SIGSEGV - 1)))?;
        // The return to address zero ends the call with a fault.
        Registers::load(thread.tid)?.enter_function(thread, function, args)?;
        self.scheduler.abandon_call(thread.tid);
        self.run_printers(inspection)?;
        let registers = Registers::load(thread.tid)?;
        if registers.instruction() == 0 { Ok(registers.result() as u64) } else { Err(DumpError::NoAnswer) }
    }

    /// Runs the process until an injected call returns, or until the runtime has printed its stacks.
    fn run_printers(&mut self, inspection: &mut Inspection) -> Result<(), DumpError> {
        let began = self.clock.now();
        for elapsed in (0..TIMEOUT).step_by(MILLISECOND as usize) {
            let now = began + elapsed;
            self.clock.set(Duration::from_nanos(now));
            for _ in 0..STOPS_PER_MILLISECOND {
                if self.setup.stop.load(Relaxed) {
                    return Err(DumpError::NoAnswer);
                }
                let is_printer = |thread: &Thread| inspection.printers.contains(&thread.tracee().tid);
                let may_continue = |thread: &Thread| {
                    let Tracee { pid, tid, .. } = *thread.tracee();
                    elapsed >= HOLD && pid == inspection.pid && Some(tid) != inspection.writer
                };
                if !self.scheduler.choose_among(now, is_printer) {
                    if !self.scheduler.choose_among(now, may_continue) {
                        break;
                    }
                    inspection.is_exact = false;
                }
                match self.run_one_stop(inspection) {
                    Ok(true) => return Ok(()),
                    Ok(false) => self.scheduler.retry_within(self.scheduler.current().command()),
                    Err(error) => self.recover(&error).map_err(|_| DumpError::NoAnswer)?,
                }
            }
        }
        Err(DumpError::NoAnswer)
    }

    /// Runs the current thread to its next stop, and keeps what it prints. Returns true if the dump has ended.
    fn run_one_stop(&mut self, inspection: &mut Inspection) -> io::Result<bool> {
        if let Some((wait, wakeup)) = self.scheduler.unpark() {
            self.continue_wait(wait, Some(wakeup))?;
            if !self.scheduler.is_current_ready() {
                return Ok(false);
            }
        }
        let stop = self.run_to_stop(0)?.stop;
        let caller = Caller::new(self.scheduler.current().tracee().clone())?;
        match (stop, decode(caller.registers.number(), &caller.args)) {
            (Stop::Signal(libc::SIGSEGV), _) if caller.registers.instruction() == 0 => Ok(true),
            (Stop::CallEntry, Call::ExitProcess) => Ok(true),
            (Stop::CallEntry, Call::Transfer(transfer)) if transfer.writes && matches!(transfer.fd, 1 | 2) => {
                let start = inspection.output.len();
                for buffer in buffers(&caller, transfer.buffers)? {
                    let length = OUTPUT_BYTES_MAX.min(buffer.length as usize);
                    inspection.output.extend(caller.read_bytes(buffer.start, length)?);
                }
                let written = &inspection.output[start..];
                caller.answer(written.len() as i64)?;
                Ok(written.starts_with(JVM_LAST_LINE) || inspection.output.len() >= OUTPUT_BYTES_MAX)
            }
            _ => self.handle_stop(stop).map(|_| false),
        }
    }
}

/// Ranks the threads of Python. One in a timed futex wait may be waiting for the global lock, and must not take it
/// again from there.
fn risk_of_injection(thread: &Thread) -> u8 {
    match thread.wait() {
        Some(wait) if !matches!(wait.kind, WaitKind::Futex { .. }) => 0,
        Some(wait) if wait.deadline.is_none() => 1,
        None => 2,
        Some(_) => 3,
    }
}

fn is_jvm_thread(thread: &Tracee) -> bool {
    let name = thread.proc_file("comm");
    JVM_THREADS.iter().any(|prefix| name.starts_with(prefix))
}
