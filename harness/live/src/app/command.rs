//! Starts the user's command, and kills it and all its descendants when the run ends.

use std::{
    cell::RefCell,
    fs,
    io::{self, Write},
    os::{fd::OwnedFd, unix::process::CommandExt},
    process::{Child, Command, ExitStatus, Stdio},
    rc::Rc,
    sync::{
        LazyLock, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use ferret_app::{Launch, MaskedStream, OutputSink};
use ferret_scenario::text::CommandFilter;
use rustix::process::{Pid, Signal, getpriority_process, kill_process, kill_process_group, setpriority_pgrp};
use tokio::{net::unix::pipe::Receiver, task::AbortHandle};

use crate::real::spawn;

/// The environment variable that identifies a command's descendants. Its value is unique on the machine.
const MARK: &str = "FERRET_COMMAND_ID";
/// The scenario's processes run at a lower priority, so that the proxy can suspend one right after its frame.
const NICENESS: i32 = 10;
/// The capacity of a pipe.
const PIPE_BYTES: usize = 64 << 10;
/// The maximum number of kill passes. A process that is stuck in disk I/O may never exit.
const KILL_PASSES_MAX: u32 = 100;

/// A watchdog script that kills the command's processes when its standard input closes.
///
/// The script reads the marker variable before the command starts, and the process group afterwards. It scans `/proc`
/// twice, because a process that is still starting does not have the marker yet.
const WATCHDOG_SCRIPT: &str = r#"
read -r mark && [ -n "$mark" ] && {
    read -r group && read -r _
    [ -z "$group" ] || kill -s KILL -- "-$group"
    for pass in 1 2; do
        for process in /proc/[0-9]*; do
            grep -qszxF -e "$mark" "$process/environ" && kill -s KILL "${process#/proc/}"
        done
        sleep 0.1
    done
}
"#;

/// A command and its descendant processes.
pub struct LocalChild {
    child: RefCell<Child>,
    group: Pid,
    /// Kills the command if Ferret is killed.
    watchdog: Child,
    /// The environment entry of [`MARK`].
    mark: String,
    pipes: Vec<PipeTask>,
}

impl LocalChild {
    pub fn start(launch: Launch) -> io::Result<Self> {
        static STARTED: AtomicU64 = AtomicU64::new(0);
        let id = format!("{}-{}", std::process::id(), STARTED.fetch_add(1, Ordering::Relaxed));
        let mut command = Command::new(&launch.words[0]);
        // With a separate process group, one signal reaches the command and its children.
        command.args(&launch.words[1..]).envs(&launch.env).env(MARK, &id).current_dir(&launch.folder).process_group(0);
        let mut pipes = Vec::new();
        let mut open = |echo: Option<Echo>| {
            OutputPipe::open(&launch, echo).map(|(writer, pipe)| {
                pipes.push(pipe);
                writer
            })
        };
        if launch.is_attached {
            command.stdout(open(Some(echo_to_stdout))?);
            command.stderr(open(Some(echo_to_stderr))?);
        } else {
            let writer = open(None)?;
            command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
        }
        let mark = format!("{MARK}={id}");
        let mut watchdog = start_watchdog(&mark)?;
        let child = command.spawn().inspect_err(|_| _ = watchdog.kill().and_then(|()| watchdog.wait()))?;
        let mut started = Self { group: Pid::from_child(&child), child: child.into(), watchdog, mark, pipes };
        if let Some(input) = &mut started.watchdog.stdin {
            writeln!(input, "{}", started.group.as_raw_nonzero())?;
        }
        if !launch.is_attached {
            // The command may have exited already.
            let _ = getpriority_process(None).and_then(|own| setpriority_pgrp(Some(started.group), own + NICENESS));
        }
        Ok(started)
    }

    /// Sends SIGTERM to the main process only, as Docker and Kubernetes do. The process stops its children itself.
    fn terminate(&self) {
        let mut child = self.child.borrow_mut();
        // The id of a process that has exited may belong to another one by now.
        if matches!(child.try_wait(), Ok(None)) {
            let _ = kill_process(Pid::from_child(&child), Signal::TERM);
        }
    }
}

impl ferret_app::Child for LocalChild {
    fn signal(&self, signal: ferret_app::Signal) {
        let signal = match signal {
            ferret_app::Signal::Terminate => return self.terminate(),
            ferret_app::Signal::Kill => Signal::KILL,
            ferret_app::Signal::Pause => Signal::STOP,
            ferret_app::Signal::Resume => Signal::CONT,
        };
        // This fails if all processes of the group have exited.
        let _ = kill_process_group(self.group, signal);
        // Repeat a kill, because a process may fork before it is killed.
        let _ = (0..KILL_PASSES_MAX).all(|_| signal_marked(&self.mark, signal) && signal == Signal::KILL);
    }

    fn status(&self) -> Option<ExitStatus> {
        let status = self.child.borrow_mut().try_wait().ok().flatten()?;
        for reading in &self.pipes {
            let _ = reading.pipe.read();
            reading.pipe.finish();
        }
        Some(status)
    }

    fn is_busy(&self) -> bool {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.group.as_raw_nonzero())).unwrap_or_default();
        stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with(['R', 'D']))
    }
}

impl Drop for LocalChild {
    fn drop(&mut self) {
        ferret_app::Child::signal(self, ferret_app::Signal::Kill);
        // Both may have exited already.
        let _ = self.watchdog.kill();
        let _ = self.watchdog.wait();
        let _ = self.child.get_mut().wait();
        self.pipes.iter().for_each(|reading| reading.task.abort());
    }
}

/// Copies output to one of Ferret's own streams.
type Echo = fn(&[u8]) -> io::Result<()>;

fn echo_to_stdout(bytes: &[u8]) -> io::Result<()> {
    static FILTER: LazyLock<Mutex<CommandFilter>> = LazyLock::new(Mutex::default);
    echo(bytes, &FILTER, io::stdout())
}

fn echo_to_stderr(bytes: &[u8]) -> io::Result<()> {
    static FILTER: LazyLock<Mutex<CommandFilter>> = LazyLock::new(Mutex::default);
    echo(bytes, &FILTER, io::stderr())
}

/// Parallel runs share a stream, and so its `filter`.
fn echo(bytes: &[u8], filter: &Mutex<CommandFilter>, mut stream: impl Write) -> io::Result<()> {
    let mut filter = filter.lock().unwrap_or_else(PoisonError::into_inner);
    stream.write_all(&filter.filter(bytes))?;
    stream.flush()
}

struct OutputPipe {
    reader: Receiver,
    sink: OutputSink,
    echo: Option<Echo>,
    /// Removes the secrets from what is echoed.
    masked: RefCell<MaskedStream>,
}

/// A pipe, and the task that reads it.
struct PipeTask {
    pipe: Rc<OutputPipe>,
    task: AbortHandle,
}

impl OutputPipe {
    /// Returns the end for the command, and the other end with the task that reads it.
    fn open(launch: &Launch, echo: Option<Echo>) -> io::Result<(io::PipeWriter, PipeTask)> {
        let (reader, writer) = io::pipe()?;
        let pipe = Rc::new(Self {
            reader: Receiver::from_owned_fd(OwnedFd::from(reader))?,
            sink: Rc::clone(&launch.output),
            echo,
            masked: MaskedStream::new(launch.secrets.clone()).into(),
        });
        let own = Rc::clone(&pipe);
        let task = spawn(async move {
            while own.reader.readable().await.is_ok() && !matches!(own.reader.try_io(|| own.read()), Ok(0)) {
                // A flood of output must not starve the proxy.
                tokio::task::yield_now().await;
            }
        });
        Ok((writer, PipeTask { pipe, task }))
    }

    /// Empties the pipe, without blocking.
    fn read(&self) -> io::Result<usize> {
        let mut buffer = [0; PIPE_BYTES];
        let count = rustix::io::read(&self.reader, &mut buffer)?;
        (self.sink)(&buffer[..count]);
        if let Some(echo) = self.echo {
            // A closed stream must not end the run.
            let _ = echo(&self.masked.borrow_mut().write(&buffer[..count]));
        }
        Ok(count)
    }

    /// Echoes the output that was held back, after the command has ended.
    fn finish(&self) {
        if let Some(echo) = self.echo {
            let _ = echo(&self.masked.borrow_mut().finish());
        }
    }
}

/// Starts the watchdog. Its standard input closes when Ferret exits, even after SIGKILL.
fn start_watchdog(mark: &str) -> io::Result<Child> {
    let mut watchdog = Command::new("sh")
        .args(["-c", WATCHDOG_SCRIPT])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()?;
    if let Some(input) = watchdog.stdin.as_mut() {
        writeln!(input, "{mark}")?;
    }
    Ok(watchdog)
}

/// Signals all processes that have `mark` in their environment, in any session or process group. Returns whether there
/// were any.
fn signal_marked(mark: &str, signal: Signal) -> bool {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let marked = processes.filter(|process| {
        // The read fails for other users' processes and for processes that have exited.
        let environment = fs::read(process.path().join("environ")).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes())
    });
    let ended = marked.filter_map(|process| {
        let process = Pid::from_raw(process.file_name().to_str()?.parse().ok()?)?;
        kill_process(process, signal).ok()
    });
    ended.count() > 0
}

#[cfg(test)]
mod tests {
    use std::{os::unix::process::ExitStatusExt, process::Command};

    use super::{MARK, start_watchdog};

    #[test]
    fn the_watchdog_kills_the_command_if_ferret_dies_while_starting_it() {
        let value = format!("http://127.0.0.1:0/{}", std::process::id());
        let mut command = Command::new("sleep").arg("1000").env(MARK, &value).spawn().expect("it starts");
        let mut watchdog = start_watchdog(&format!("{MARK}={value}")).expect("it starts");
        drop(watchdog.stdin.take());
        watchdog.wait().expect("it ends");
        assert_eq!(command.wait().expect("it ends").signal(), Some(9));
    }
}
