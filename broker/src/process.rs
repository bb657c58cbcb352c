//! Runs a node as an operating system process and handles shutdown signals.

use std::{future::Future, os::unix::process::CommandExt, path::Path, pin::Pin};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::oneshot;

use crate::{
    log,
    node::{self, Config},
    platform::real::{Identity, RealPlatform, Secret},
};

/// Sends log output to standard error as text. See [`log::to_stderr`].
pub fn log_to_stderr() {
    log::to_stderr(log::Format::Text);
}

/// Runs a node with its files in `data` until it fails or `stop` yields a shutdown reason. The node then shuts down
/// gracefully. A second signal aborts the shutdown, which is safe because all acknowledged data is on disk.
/// `identities` lists the TLS listen addresses and their certificates.
///
/// # Errors
/// Returns a message if the node cannot start or continue.
pub fn run(
    config: Config,
    data: &Path,
    (identities, secret): (Vec<(String, Identity)>, Option<Secret>),
    stop: impl Future<Output = &'static str>,
) -> Result<(), String> {
    run_boxed(config, data, (identities, secret), Box::pin(stop), false)
}

/// As [`run`], for a program whose only job is the node. If the node has to start again with a higher session number,
/// the program is executed again with the same arguments and process id.
///
/// # Errors
/// Why the node could not start, or continue.
pub fn run_as_program(
    config: Config,
    data: &Path,
    (identities, secret): (Vec<(String, Identity)>, Option<Secret>),
    stop: impl Future<Output = &'static str>,
) -> Result<(), String> {
    run_boxed(config, data, (identities, secret), Box::pin(stop), true)
}

/// Replaces this process with a new one of the same program. Returns only if that fails.
fn execute_again() -> std::io::Error {
    match std::env::current_exe() {
        Ok(program) => std::process::Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    }
}

/// Runs the node. This function is not generic, so the broker is compiled once here instead of in every calling crate.
fn run_boxed(
    config: Config,
    data: &Path,
    (identities, secret): (Vec<(String, Identity)>, Option<Secret>),
    stop: Pin<Box<dyn Future<Output = &'static str> + '_>>,
    may_execute_again: bool,
) -> Result<(), String> {
    raise_file_limit();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| format!("cannot start: {error}"))?;
    let tasks = tokio::task::LocalSet::new();
    let end = tasks.block_on(&runtime, async {
        let platform = RealPlatform::new(config.node, data)
            .map_err(|error| format!("cannot use the data folder {}: {error}", data.display()))?;
        let platform = match secret {
            Some(secret) => platform.with_secret(config.cluster_address.clone(), secret),
            None => platform,
        };
        tracing::info!("{} starts, with its data in {}", config.node, data.display());
        let platform =
            identities.into_iter().fold(platform, |platform, (address, identity)| platform.with_tls(address, identity));
        let (stopping_tx, stopping_rx) = oneshot::channel();
        let stop = async {
            let reason = stop.await;
            tracing::info!("stopping on {reason}");
            stopping_tx.send(()).ok();
        };
        let second_signal = async {
            match stopping_rx.await {
                Ok(()) => stop_signal().await,
                Err(_) => std::future::pending().await,
            }
        };
        tokio::select! {
            end = node::run_until(platform, config, stop) => {
                if let Err(error) = &end
                    && may_execute_again
                    && error.needs_restart()
                {
                    tracing::warn!("{error}");
                    tracing::error!("cannot execute the program again: {}", execute_again());
                }
                end.map(|()| tracing::info!("stopped")).map_err(|error| error.to_string())
            }
            reason = second_signal => {
                tracing::warn!("stopping at once on another {reason}");
                Ok(())
            }
        }
    });
    // Do not wait for blocking tasks: a hung fsync must not prevent the process from exiting.
    runtime.shutdown_background();
    end
}

/// Raises the soft limit on file descriptors to the hard limit. Most systems default to about 1,000.
fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::warn!("cannot raise the limit of open files: {error}");
    }
}

/// Waits for SIGINT or SIGTERM and returns the signal's name.
pub async fn stop_signal() -> &'static str {
    use tokio::signal::unix::{SignalKind, signal};
    let (Ok(mut interrupt), Ok(mut terminate)) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        // Without handlers the signals end the process anyway.
        return std::future::pending().await;
    };
    tokio::select! {
        _ = interrupt.recv() => "SIGINT",
        _ = terminate.recv() => "SIGTERM",
    }
}
