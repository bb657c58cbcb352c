//! Drives a supervisor as the simulation would, with an echo server on a bridged port.

use std::{
    collections::BTreeMap,
    env,
    ffi::OsString,
    process::{Command, ExitStatus},
    sync::{Arc, LazyLock, atomic::AtomicBool},
    time::Duration,
};

use ferret_supervisor::{Config, ConnectionId, Error, Event, ProcessId, Setup, Snapshot, Supervisor};

/// Set when a test runs itself in a child process.
pub const CHILD: &str = "SUPERVISOR_TEST_CHILD";

/// The interpreter itself, without a version manager's wrapper script.
pub static PYTHON: LazyLock<String> = LazyLock::new(|| {
    let output = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().into()
});

pub const IMPORTS: &str = "
import ctypes, errno, fcntl, os, select, signal, socket, struct, sys, threading, time
libc = ctypes.CDLL(None, use_errno=True)
ARM = 'aarch64' in sys.implementation._multiarch
PAGE = libc.getpagesize()
SYS_clock_gettime, SYS_exit, SYS_futex, SYS_nanosleep = (113, 93, 98, 101) if ARM else (228, 60, 202, 35)
def arm(*instructions): return struct.pack(f'{len(instructions)}I', *instructions)
def function(code, *types):
    libc.valloc.restype = ctypes.c_void_p; page = libc.valloc(PAGE)
    ctypes.memmove(page, code, len(code)); assert libc.mprotect(ctypes.c_void_p(page), PAGE, 5) == 0
    return ctypes.CFUNCTYPE(*types)(page)
start = time.monotonic()
def at(seconds): assert abs(time.monotonic() - start - seconds) < 0.005, time.monotonic() - start
def longs(*values): return (ctypes.c_long * len(values))(*values)
def address(name): return ('127.0.0.1', int(os.environ[name]))
def connect(name): return socket.create_connection(address(name))
def fails(kind, call, *args):
    try: call(*args)
    except kind: return
    assert False
";

pub fn setup(seed: u64) -> Setup {
    Setup {
        start_seed: seed,
        run_seed: seed,
        epoch: Duration::from_secs(1_767_225_600),
        stop: Arc::default(),
        has_layer: true,
        containers: Arc::default(),
        pinned_folders: Vec::new(),
    }
}

pub struct Driver {
    pub supervisor: Supervisor,
    pub data: tempfile::TempDir,
    pub stop: Arc<AtomicBool>,
    pub env: BTreeMap<String, String>,
    pub now: Duration,
    pub output: String,
    /// Everything that the supervisor returned.
    pub trace: Vec<String>,
    pub exits: BTreeMap<ProcessId, ExitStatus>,
    pub listened: Vec<u16>,
    pub reconfigured: Vec<ConnectionId>,
    echoes: BTreeMap<ConnectionId, Vec<u8>>,
}

impl Driver {
    pub fn new(seed: u64) -> Self {
        let data = tempfile::tempdir().unwrap();
        let Setup { epoch, stop, .. } = setup(seed);
        let config = Config { seed, epoch, data: data.path().into(), stop: Arc::clone(&stop) };
        Self::of(Supervisor::new(config).unwrap(), data, stop)
    }

    /// Returns a driver whose programs have their files in memory, and do not see `data`.
    pub fn with_own_data(seed: u64) -> Self {
        let setup = setup(seed);
        Self::of(Supervisor::with_own_data(&setup).unwrap(), tempfile::tempdir().unwrap(), setup.stop)
    }

    /// Returns a function that continues from a snapshot of this driver's supervisor, on any thread.
    pub fn copier(&self, snapshot: Snapshot) -> impl Fn() -> Self + Sync + use<> {
        let env = self.env.clone();
        let now = self.now;
        let output = self.output.clone();
        let trace = self.trace.clone();
        let exits = self.exits.clone();
        let echoes = self.echoes.clone();
        move || {
            let setup = setup(1);
            Self {
                supervisor: Supervisor::from_snapshot(&setup, &snapshot).unwrap(),
                data: tempfile::tempdir().unwrap(),
                stop: setup.stop,
                env: env.clone(),
                now,
                output: output.clone(),
                trace: trace.clone(),
                exits: exits.clone(),
                listened: Vec::new(),
                reconfigured: Vec::new(),
                echoes: echoes.clone(),
            }
        }
    }

    fn of(mut supervisor: Supervisor, data: tempfile::TempDir, stop: Arc<AtomicBool>) -> Self {
        let ports = [("ECHO", supervisor.listen()), ("PORT", supervisor.free_port())];
        let env = ports.map(|(name, port)| (name.to_string(), port.unwrap().to_string())).into();
        Self {
            supervisor,
            data,
            stop,
            env,
            now: Duration::ZERO,
            output: String::new(),
            trace: Vec::new(),
            exits: BTreeMap::new(),
            listened: Vec::new(),
            reconfigured: Vec::new(),
            echoes: BTreeMap::new(),
        }
    }

    pub fn spawn(&mut self, words: &[&str]) -> ProcessId {
        let words: Vec<_> = words.iter().map(OsString::from).collect();
        let folder = self.supervisor.data_folder().to_owned();
        self.supervisor.spawn("app", &words, &self.env, &folder).unwrap()
    }

    pub fn python(&mut self, script: &str) -> ProcessId {
        self.spawn(&[&PYTHON, "-SBuc", &format!("{IMPORTS}{script}")])
    }

    /// Runs until `seconds`, or until nothing is left to do.
    pub fn run_until(&mut self, seconds: u64) -> Result<(), Error> {
        while let Some(next) = self.step()? {
            let next = Duration::from_millis(next.as_nanos().div_ceil(1_000_000) as u64);
            if next > Duration::from_secs(seconds) {
                break;
            }
            self.now = next;
        }
        Ok(())
    }

    /// Runs to the end, and asserts that `process` succeeded.
    #[track_caller]
    pub fn finish(&mut self, process: ProcessId) {
        self.run_until(100_000).unwrap();
        assert_eq!(self.exits.get(&process).map(ExitStatus::code), Some(Some(0)), "{}", self.output);
    }

    fn step(&mut self) -> Result<Option<Duration>, Error> {
        let mut step = self.supervisor.step(self.now)?;
        self.trace.push(format!("{:?} {step:?}", self.now));
        self.listened.extend(step.listened);
        self.reconfigured.extend(step.reconfigured);
        for event in step.events {
            match event {
                Event::Connected { .. } | Event::Synced(_) => {}
                Event::Output(_, bytes) => self.output += &String::from_utf8_lossy(&bytes),
                Event::Exited(process, status) => assert!(self.exits.insert(process, status).is_none()),
                Event::Readable(connection) => {
                    let mut buffer = vec![0; 100_000];
                    let count = self.supervisor.read(connection, &mut buffer).unwrap();
                    self.trace.push(format!("read {count} {}", buffer[..count.min(100)].escape_ascii()));
                    self.echoes.entry(connection).or_default().extend(&buffer[..count]);
                    if count == 0 {
                        self.supervisor.close(connection);
                    }
                    step.next = Some(self.now);
                }
            }
        }
        for (connection, bytes) in self.echoes.iter_mut().filter(|(_, bytes)| !bytes.is_empty()) {
            if let Ok(count) = self.supervisor.write(*connection, bytes) {
                self.trace.push(format!("wrote {count}"));
                bytes.drain(..count);
                step.next = Some(self.now);
            }
        }
        Ok(step.next)
    }
}

/// Returns the command line that runs only the current test.
pub fn this_test() -> [String; 5] {
    let program = env::current_exe().unwrap();
    let thread = std::thread::current();
    [program.to_str().unwrap(), thread.name().unwrap(), "--exact", "--ignored", "--nocapture"].map(String::from)
}

/// Runs Python scripts side by side, twice. Asserts that they succeed, stay inside, and give the same trace.
#[track_caller]
pub fn replay(seed: u64, scripts: &[&str]) -> String {
    let [first, second] = [(); 2].map(|()| {
        let mut driver = Driver::new(seed);
        let processes: Vec<_> = scripts.iter().map(|script| driver.python(script)).collect();
        processes.into_iter().for_each(|process| driver.finish(process));
        assert_eq!(driver.supervisor.outside(), [""; 0]);
        assert_eq!(driver.supervisor.late_wakeups(), [""; 0]);
        (driver.output, driver.trace)
    });
    assert_eq!(first, second);
    first.0
}
