//! Handles SIGINT (Ctrl-C), SIGTERM and SIGHUP. The first signal makes all runs stop and report partial results. The
//! second exits the process immediately.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use tokio::signal::unix::{SignalKind, signal};

use crate::exit_status::Exit;

/// A shared flag that is set when the user requests a stop.
#[derive(Clone, Debug, Default)]
pub struct Interrupt {
    asked: Arc<AtomicBool>,
}

impl Interrupt {
    /// Starts a background thread that listens for SIGINT (Ctrl-C), SIGTERM and SIGHUP.
    ///
    /// # Errors
    /// Fails if the thread or a signal handler cannot be created.
    pub(crate) fn listen() -> io::Result<Self> {
        let interrupt = Self::default();
        let asked = interrupt.asked.clone();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let context = runtime.enter();
        let mut sigint = signal(SignalKind::interrupt())?;
        let mut sigterm = signal(SignalKind::terminate())?;
        let mut sighup = signal(SignalKind::hangup())?;
        drop(context);
        thread::Builder::new().name("signals".to_owned()).spawn(move || {
            runtime.block_on(async {
                while tokio::select! {
                    received = sigint.recv() => received,
                    received = sigterm.recv() => received,
                    received = sighup.recv() => received,
                }
                .is_some()
                {
                    if asked.swap(true, Ordering::SeqCst) {
                        std::process::exit(Exit::Incomplete.code().into());
                    }
                }
            });
        })?;
        Ok(interrupt)
    }

    /// Requests a stop, as Ctrl-C does.
    pub fn ask(&self) {
        self.asked.store(true, Ordering::SeqCst);
    }

    pub(crate) fn asked(&self) -> bool {
        self.asked.load(Ordering::SeqCst)
    }

    /// Returns the stop flag that running simulations poll.
    pub(crate) fn flag(&self) -> &AtomicBool {
        &self.asked
    }
}
