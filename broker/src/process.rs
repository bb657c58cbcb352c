//! Runs a node as an operating system process and handles shutdown signals.

pub(crate) mod launch;

use crate::log;

/// Sends log output to standard error as text. See [`log::to_stderr`].
pub fn log_to_stderr() {
    log::to_stderr(log::Format::Text);
}

/// Waits for SIGINT or SIGTERM and returns the signal's name.
pub async fn stop_signal() -> &'static str {
    use tokio::signal::unix::{SignalKind, signal};
    // Without a handler, a signal ends the process anyway.
    let Ok(mut interrupt) = signal(SignalKind::interrupt()) else { return std::future::pending().await };
    let Ok(mut terminate) = signal(SignalKind::terminate()) else { return std::future::pending().await };
    tokio::select! {
        _ = interrupt.recv() => "SIGINT",
        _ = terminate.recv() => "SIGTERM",
    }
}
