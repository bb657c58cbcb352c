//! Starts the user's command, and kills it and all its descendants when the run ends.

use std::{
    ffi::OsString,
    fs,
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{Child, Command, ExitStatus, Stdio},
};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::{LiveError, mask_urls_in};

/// The environment variable that identifies this run's processes. Its value is unique to the run.
const MARK: &str = "FERRET_URL";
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

/// The user's command and its descendant processes.
pub struct AppProcess {
    child: Option<Child>,
    status: Option<ExitStatus>,
    /// The watchdog process, which kills the command if Ferret is killed.
    watchdog: Option<Child>,
    /// A `NAME=value` environment entry that is unique to this run. Child processes inherit it, so it identifies the
    /// command's descendants.
    mark: String,
}

impl AppProcess {
    /// Starts the command with `variables` in its environment. Without a command, prints the variables so that the user
    /// can connect to the cluster.
    pub fn start(command: &[OsString], variables: &[(String, String)]) -> Result<Self, LiveError> {
        let [program, arguments @ ..] = command else {
            let lines: String = variables.iter().map(|(name, value)| format!("{name}={}\n", masked(value))).collect();
            io::stdout().write_all(lines.as_bytes()).map_err(LiveError::io("print the cluster's addresses"))?;
            return Ok(Self { child: None, status: None, watchdog: None, mark: String::new() });
        };
        let mut command = Command::new(program);
        command
            .args(arguments)
            .envs(variables.iter().map(|(name, value)| (name, value)))
            // With a separate process group, one signal reaches the command and its children.
            .process_group(0);
        let mark = variables.iter().find(|(name, _)| name == MARK).map(|(name, value)| format!("{name}={value}"));
        let mark = mark.unwrap_or_default();
        let mut running = Self { child: None, status: None, watchdog: Some(start_watchdog(&mark)?), mark };
        let what = format!("start {}", program.to_string_lossy());
        let child = command.spawn().map_err(LiveError::io(what))?;
        let group = child.id();
        running.child = Some(child);
        if let Some(input) = running.watchdog.as_mut().and_then(|watchdog| watchdog.stdin.as_mut()) {
            writeln!(input, "{group}").map_err(LiveError::io("write to a shell"))?;
        }
        Ok(running)
    }

    pub fn has_exited(&mut self) -> bool {
        if self.status.is_none() {
            self.status = self.child.as_mut().and_then(|child| child.try_wait().ok().flatten());
        }
        self.status.is_some()
    }

    fn signal(&self, signal: Signal) {
        let process = self.child.as_ref().and_then(|child| i32::try_from(child.id()).ok());
        if let Some(group) = process.and_then(Pid::from_raw) {
            // This fails if all processes of the group have exited.
            let _ = kill_process_group(group, signal);
        }
    }

    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Kills the command and its remaining descendants, and returns the command's exit status.
    pub fn kill(&mut self) -> Option<ExitStatus> {
        self.signal(Signal::KILL);
        // Repeat, because a process may fork before it is killed.
        let _ = !self.mark.is_empty() && (0..KILL_PASSES_MAX).all(|_| kill_marked(&self.mark));
        if let Some(mut watchdog) = self.watchdog.take() {
            // The watchdog may have exited already.
            let _ = watchdog.kill();
            let _ = watchdog.wait();
        }
        if self.status.is_none() {
            self.status = self.child.as_mut().and_then(|child| child.wait().ok());
        }
        self.status
    }
}

impl Drop for AppProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A variable's value with masked passwords. The default login is no secret, and clients need it.
fn masked(value: &str) -> String {
    let is_default = value.matches('@').count() == value.matches("//guest:guest@").count();
    if is_default { value.to_owned() } else { mask_urls_in(value) }
}

/// Starts the watchdog. Its standard input closes when Ferret exits, even after SIGKILL.
fn start_watchdog(mark: &str) -> Result<Child, LiveError> {
    let mut watchdog = Command::new("sh")
        .args(["-c", WATCHDOG_SCRIPT])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .map_err(LiveError::io("start a shell"))?;
    if let Some(input) = watchdog.stdin.as_mut() {
        writeln!(input, "{mark}").map_err(LiveError::io("write to a shell"))?;
    }
    Ok(watchdog)
}

/// Kills all processes that have `mark` in their environment, in any session or process group. Returns whether there
/// were any.
fn kill_marked(mark: &str) -> bool {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let marked = processes.filter(|process| {
        // The read fails for other users' processes and for processes that have exited.
        let environment = fs::read(process.path().join("environ")).unwrap_or_default();
        environment.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes())
    });
    let ended = marked.filter_map(|process| {
        let process = Pid::from_raw(process.file_name().to_str()?.parse().ok()?)?;
        kill_process(process, Signal::KILL).ok()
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
