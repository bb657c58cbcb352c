//! The command that a run is for, from its start until nothing is left of it.

use std::{
    ffi::OsString,
    fs, io,
    io::Write,
    os::unix::process::CommandExt,
    process::{Child, Command, ExitStatus, Stdio},
};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::{LiveError, mask_urls_in};

/// The variable that no other run has the same value of.
const MARK: &str = "FERRET_URL";
/// A process that does not end, since its disk does not answer, is not waited for.
const PASSES_MAX: u32 = 100;

/// Gets the mark before the command starts, and its process group after that, then waits until its standard input ends.
/// Whoever is just being started has no mark yet, so it looks twice.
const GUARD: &str = r#"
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

/// The user's command, with all that it starts.
pub struct Running {
    child: Option<Child>,
    status: Option<ExitStatus>,
    /// Ends the command, should this process be killed.
    guard: Option<Child>,
    /// A variable of this run's own, by which whatever the command started is known: each process hands it on to those
    /// that it starts.
    mark: String,
}

impl Running {
    /// Without a command, the variables are printed, for whoever wants to use the cluster until the run is stopped.
    pub fn start(command: &[OsString], variables: &[(String, String)]) -> Result<Self, LiveError> {
        let [program, arguments @ ..] = command else {
            let lines: String = variables.iter().map(|(name, value)| format!("{name}={}\n", shown(value))).collect();
            io::stdout().write_all(lines.as_bytes()).map_err(LiveError::io("say where the cluster is"))?;
            return Ok(Self { child: None, status: None, guard: None, mark: String::new() });
        };
        let mut command = Command::new(program);
        command
            .args(arguments)
            .envs(variables.iter().map(|(name, value)| (name, value)))
            // With all that it starts, it can be ended as one.
            .process_group(0);
        let mark = variables.iter().find(|(name, _)| name == MARK).map(|(name, value)| format!("{name}={value}"));
        let mark = mark.unwrap_or_default();
        let mut running = Self { child: None, status: None, guard: Some(start_guard(&mark)?), mark };
        let what = format!("start {}", program.to_string_lossy());
        let child = command.spawn().map_err(LiveError::io(what))?;
        let group = child.id();
        running.child = Some(child);
        if let Some(input) = running.guard.as_mut().and_then(|guard| guard.stdin.as_mut()) {
            writeln!(input, "{group}").map_err(LiveError::io("write to a shell"))?;
        }
        Ok(running)
    }

    pub fn is_over(&mut self) -> bool {
        if self.status.is_none() {
            self.status = self.child.as_mut().and_then(|child| child.try_wait().ok().flatten());
        }
        self.status.is_some()
    }

    fn signal(&self, signal: Signal) {
        let process = self.child.as_ref().and_then(|child| i32::try_from(child.id()).ok());
        if let Some(group) = process.and_then(Pid::from_raw) {
            // Nobody may be left.
            let _ = kill_process_group(group, signal);
        }
    }

    pub fn ask_to_end(&self) {
        self.signal(Signal::TERM);
    }

    /// Ends what is left of it.
    pub fn end(&mut self) -> Option<ExitStatus> {
        self.signal(Signal::KILL);
        // Whoever is found may have started another one meanwhile.
        let _ = !self.mark.is_empty() && (0..PASSES_MAX).all(|_| end_marked(&self.mark));
        if let Some(mut guard) = self.guard.take() {
            // It may be gone by itself.
            let _ = guard.kill();
            let _ = guard.wait();
        }
        if self.status.is_none() {
            self.status = self.child.as_mut().and_then(|child| child.wait().ok());
        }
        self.status
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.end();
    }
}

/// A variable's value with masked passwords. The default login is no secret, and clients need it.
fn shown(value: &str) -> String {
    let is_default = value.matches('@').count() == value.matches("//guest:guest@").count();
    if is_default { value.to_owned() } else { mask_urls_in(value) }
}

/// Its standard input ends with this process, however that ends.
fn start_guard(mark: &str) -> Result<Child, LiveError> {
    let mut guard = Command::new("sh")
        .args(["-c", GUARD])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .map_err(LiveError::io("start a shell"))?;
    if let Some(input) = guard.stdin.as_mut() {
        writeln!(input, "{mark}").map_err(LiveError::io("write to a shell"))?;
    }
    Ok(guard)
}

/// Ends the processes with this variable in their environment, whatever session or group they are in; whether there
/// were any.
fn end_marked(mark: &str) -> bool {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let marked = processes.filter(|process| {
        // Those of others cannot be read, nor those that are gone.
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

    use super::{MARK, start_guard};

    #[test]
    fn a_command_is_ended_although_this_program_was_killed_while_it_started_it() {
        let value = format!("http://127.0.0.1:0/{}", std::process::id());
        let mut command = Command::new("sleep").arg("1000").env(MARK, &value).spawn().expect("it starts");
        let mut guard = start_guard(&format!("{MARK}={value}")).expect("it starts");
        drop(guard.stdin.take());
        guard.wait().expect("it ends");
        assert_eq!(command.wait().expect("it ends").signal(), Some(9));
    }
}
