//! Tries the requirements of live runs on this machine, for `ferret doctor`. No node is started.

use std::{
    io,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use ferret_rabbitmq::installation;
use ferret_scenario::MachineFault;

use crate::{
    machine::{Machine, PreloadFault, is_preload_available},
    sleep,
};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a requirement is not met.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("cannot start {program}: {error}")]
    Start { program: String, error: io::Error },
    #[error("{program} did not exit within {} s", COMMAND_TIMEOUT.as_secs())]
    Timeout { program: String },
    /// `reason` is the last line of the program's standard error, or else its exit status.
    #[error("{program} failed: {reason}")]
    Failed { program: String, reason: String },
    #[error("this build has no preload library")]
    NoLibrary,
    #[error("cannot prepare the library: {0}")]
    PrepareLibrary(io::Error),
    #[error("/bin/date did not load the library")]
    LibraryNotLoaded,
}

/// Runs a short command, and returns its standard output.
///
/// # Errors
/// If the command cannot start, fails or times out. The message has the last line of its standard error.
pub fn output_of(command: Command) -> Result<String, ProbeError> {
    let program = command.get_program().display().to_string();
    let cannot_start = |error| ProbeError::Start { program: program.clone(), error };
    let mut command = tokio::process::Command::from(command);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(cannot_start)?;
    let output = runtime.block_on(async {
        tokio::select! {
            output = command.stdin(Stdio::null()).kill_on_drop(true).output() => output.map_err(cannot_start),
            () = sleep(COMMAND_TIMEOUT) => Err(ProbeError::Timeout { program: program.clone() }),
        }
    })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let status = output.status.to_string();
    let reason = String::from_utf8_lossy(&output.stderr).trim().lines().last().unwrap_or(&status).to_owned();
    Err(ProbeError::Failed { program, reason })
}

/// Preloads the library into a program, and checks that a clock fault reaches that program.
///
/// # Errors
/// The reason why disk and clock faults would have no effect on real nodes.
pub fn preload_library() -> Result<(), ProbeError> {
    if !is_preload_available() {
        return Err(ProbeError::NoLibrary);
    }
    let folder = tempfile::tempdir().map_err(ProbeError::PrepareLibrary)?;
    let mut machine = Machine::new(&folder.path().join("data")).map_err(ProbeError::PrepareLibrary)?;
    let fault = PreloadFault::Trouble(MachineFault::ClockJump { by_nanos: 1_000_000_000 });
    machine.inject(fault.clone()).map_err(ProbeError::PrepareLibrary)?;
    let mut date = Command::new("/bin/date");
    date.envs(machine.variables());
    output_of(date)?;
    match machine.effect_count(&fault) {
        0 => Err(ProbeError::LibraryNotLoaded),
        _ => Ok(()),
    }
}

/// Starts the Erlang that the nodes of `server` would use, and returns its OTP release.
///
/// # Errors
/// If Erlang does not start, or fails the version check with which RabbitMQ begins its start.
pub fn erlang_release(server: &Path) -> Result<String, ProbeError> {
    // A custom start script hides the plugins, and so the check.
    const SCRIPT: &str = r#"
        Release = erlang:system_info(otp_release),
        Check = rabbit_prelaunch_erlang_compat,
        try code:which(Check) == non_existing orelse Check:check(#{}) of
            _ -> io:put_chars(Release), halt(0)
        catch
            _:_ -> io:format(standard_error, "this RabbitMQ does not support Erlang/OTP ~s~n", [Release]), halt(1)
        end."#;
    let mut erl = Command::new("erl");
    erl.args(["-noinput", "-boot", "no_dot_erlang", "-eval", SCRIPT]);
    erl.env("PATH", installation::search_path(server)).env("ERL_CRASH_DUMP_SECONDS", "0");
    erl.envs(installation::plugins(server).map(|plugins| ("ERL_LIBS", plugins)));
    output_of(erl)
}
