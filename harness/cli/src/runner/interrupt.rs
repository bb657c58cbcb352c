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
    /// Whether the first signal exits the process.
    exits_at_once: Arc<AtomicBool>,
}

impl Interrupt {
    /// Starts a background thread that listens for SIGINT (Ctrl-C), SIGTERM and SIGHUP.
    ///
    /// # Errors
    /// Fails if the thread or a signal handler cannot be created.
    pub(crate) fn listen() -> io::Result<Self> {
        let interrupt = Self::default();
        let Self { asked, exits_at_once } = interrupt.clone();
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
                    if asked.swap(true, Ordering::SeqCst) || exits_at_once.load(Ordering::SeqCst) {
                        std::process::exit(Exit::Incomplete.code().into());
                    }
                }
            });
        })?;
        Ok(interrupt)
    }

    /// A command without runs has no partial result to report, so it need not poll the flag.
    pub(crate) fn set_exits_at_once(&self, exits: bool) {
        self.exits_at_once.store(exits, Ordering::SeqCst);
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
