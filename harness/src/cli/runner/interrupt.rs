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

use crate::cli::exit;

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
    pub fn listen() -> io::Result<Self> {
        let interrupt = Self::default();
        let asked = interrupt.asked.clone();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let mut signals = {
            let _runtime = runtime.enter();
            (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?)
        };
        thread::Builder::new().name("signals".to_owned()).spawn(move || {
            runtime.block_on(async {
                let interrupt = &mut signals.0;
                let terminate = &mut signals.1;
                let hangup = &mut signals.2;
                while tokio::select! {
                    received = interrupt.recv() => received,
                    received = terminate.recv() => received,
                    received = hangup.recv() => received,
                }
                .is_some()
                {
                    if asked.swap(true, Ordering::SeqCst) {
                        std::process::exit(i32::from(exit::INCOMPLETE));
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

    pub fn asked(&self) -> bool {
        self.asked.load(Ordering::SeqCst)
    }

    /// Returns the stop flag that running simulations poll.
    pub fn flag(&self) -> &AtomicBool {
        &self.asked
    }
}
