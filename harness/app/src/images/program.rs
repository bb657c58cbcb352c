//! Runs an engine or a credential helper, with a timeout. Both can hang when their daemon does.

use std::{
    io::{self, ErrorKind, Read, Write},
    os::fd::AsFd,
    process::{Child, Command, Output, Stdio},
    time::Duration,
};

use rustix::fs::OFlags;

use crate::images::{limits::DOCUMENT_BYTES, progress::Observer};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// `input` must fit into the buffer of a pipe.
pub(crate) fn run(command: &mut Command, input: &str, timeout: Duration, observer: Observer) -> io::Result<Output> {
    run_into(Stdio::piped(), command, input, timeout, observer)
}

/// Like [`run`], with `stdout` as the program's standard output.
pub(crate) fn run_into(
    stdout: Stdio,
    command: &mut Command,
    input: &str,
    timeout: Duration,
    observer: Observer,
) -> io::Result<Output> {
    let mut child = command.stdin(Stdio::piped()).stdout(stdout).stderr(Stdio::piped()).spawn()?;
    // The program may exit without reading. Its status is then more useful than this error.
    let _ = child.stdin.take().expect("a pipe was requested").write_all(input.as_bytes());

    let output = collect(&mut child, timeout, observer);
    if output.is_err() {
        child.kill()?;
        child.wait()?;
    }
    output
}

fn collect(child: &mut Child, timeout: Duration, observer: Observer) -> io::Result<Output> {
    let mut stdout = Vec::new();
    let mut stderr = Vec::new();

    for _ in 0..timeout.as_millis() / POLL_INTERVAL.as_millis() {
        let status = child.try_wait()?;
        if let Some(pipe) = &mut child.stdout {
            read_available(pipe, &mut stdout)?;
        }
        read_available(child.stderr.as_mut().expect("a pipe was requested"), &mut stderr)?;
        if let Some(status) = status {
            return Ok(Output { status, stdout, stderr });
        }
        observer.pause(POLL_INTERVAL).map_err(io::Error::other)?;
    }
    Err(ErrorKind::TimedOut.into())
}

fn read_available(pipe: impl Read + AsFd, bytes: &mut Vec<u8>) -> io::Result<()> {
    rustix::fs::fcntl_setfl(&pipe, OFlags::NONBLOCK)?;
    match pipe.take(DOCUMENT_BYTES.max - bytes.len() as u64).read_to_end(bytes) {
        Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
        _ => Ok(()),
    }
}
