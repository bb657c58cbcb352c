//! Tries the requirements of live runs on this machine, for `ferret doctor`. No node is started.

use std::{
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use ferret_model::MachineFault;

pub use crate::rabbitmq::installation::{in_home as rabbitmq_in, version as rabbitmq_version};
use crate::{
    machine::{Machine, PreloadFault, is_preload_available},
    rabbitmq::installation,
    sleep,
};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a short command, and returns its standard output.
///
/// # Errors
/// If the command cannot start, fails or times out. The message has the last line of its standard error.
pub fn output_of(command: Command) -> Result<String, String> {
    let program = command.get_program().display().to_string();
    let cannot_start = |error| format!("cannot start {program}: {error}");
    let mut command = tokio::process::Command::from(command);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(cannot_start)?;
    let output = runtime.block_on(async {
        tokio::select! {
            output = command.stdin(Stdio::null()).kill_on_drop(true).output() => output.map_err(cannot_start),
            () = sleep(COMMAND_TIMEOUT) => Err(format!("{program} did not exit within {} s", COMMAND_TIMEOUT.as_secs())),
        }
    })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let status = output.status.to_string();
    Err(format!(
        "{program} failed: {}",
        String::from_utf8_lossy(&output.stderr).trim().lines().last().unwrap_or(&status)
    ))
}

/// Preloads the library into a program, and checks that a clock fault reaches that program.
///
/// # Errors
/// The reason why disk and clock faults would have no effect on real nodes.
pub fn preload_library() -> Result<(), String> {
    if !is_preload_available() {
        return Err("this build has no preload library".to_owned());
    }
    let cannot_prepare = |error| format!("cannot prepare the library: {error}");
    let folder = tempfile::tempdir().map_err(cannot_prepare)?;
    let mut machine = Machine::new(&folder.path().join("data")).map_err(cannot_prepare)?;
    let fault = PreloadFault::Trouble(MachineFault::ClockJump { by_nanos: 1_000_000_000 });
    machine.inject(fault.clone()).map_err(cannot_prepare)?;
    let mut date = Command::new("/bin/date");
    date.envs(machine.variables());
    output_of(date)?;
    match machine.effect_count(&fault) {
        0 => Err("/bin/date did not load the library".to_owned()),
        _ => Ok(()),
    }
}

/// Starts the Erlang that the nodes of `server` would use, and returns its OTP release.
///
/// # Errors
/// If Erlang does not start, or fails the version check with which RabbitMQ begins its start.
pub fn erlang_release(server: &Path) -> Result<String, String> {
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
