//! The phases of a run with the user's application.
//!
//! An interruption ends only the load. The cluster is still healed and drained, so that the ledger is complete.

use std::{
    process::ExitStatus,
    sync::atomic::AtomicBool,
    time::{Duration, Instant},
};

use ferret_run::engine::{Backend, Faults, PhaseResult, Workload, completed};

use super::{
    App,
    command::AppProcess,
    control::{Control, ControlRequest},
    findings::Ending,
    session::Session,
};
use crate::{
    LiveError,
    backend::{LiveBackend, POLL_INTERVAL},
    real,
};

/// The command is killed this long after SIGTERM.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Application<'a> {
    pub session: Session<'a>,
    /// When and how the load ended.
    pub ending: Ending,
    /// The command's status, if it exited by itself.
    pub status: Option<ExitStatus>,
    /// False if the load was interrupted.
    pub complete: bool,
    command: AppProcess,
    control: Control,
    /// Whether Ferret has no command and only provides the cluster (`--serve`).
    serves: bool,
    deadline: Option<Instant>,
    stop: &'a AtomicBool,
}

impl<'a> Application<'a> {
    pub fn new(
        app: &App<'_>,
        session: Session<'a>,
        command: AppProcess,
        control: Control,
        stop: &'a AtomicBool,
    ) -> Self {
        let (serves, deadline) = (app.command.is_empty(), app.lasts.map(|lasts| real::now() + lasts));
        Self {
            ending: session.ending(true),
            session,
            status: None,
            complete: true,
            command,
            control,
            serves,
            deadline,
            stop,
        }
    }

    fn time_left(&self) -> Duration {
        self.deadline.map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(real::now()))
    }

    fn needs_attention(&mut self) -> bool {
        self.command.has_exited() || self.control.has_pending() || self.session.recorder.read().amqp_1_client.is_some()
    }

    /// Runs the timeline and handles the application's control requests until the load is over.
    async fn handle_requests(&mut self, backend: &mut LiveBackend) -> Result<(), LiveError> {
        while self.complete {
            let wait = backend.wait(self.stop, self.time_left(), Faults::On, |_| self.needs_attention());
            self.complete = completed(wait.await)?;
            let Some((request, responder)) = self.control.next() else { break };
            let is_last = request == ControlRequest::End;
            let response = self.session.handle_request(backend, request).await;
            // The caller may have disconnected.
            let _ = responder.send(response.as_ref().cloned().map_err(ToString::to_string));
            if let Err(error) = response {
                // Lets the HTTP task write the response before the runtime shuts down.
                real::sleep(POLL_INTERVAL).await;
                return Err(error);
            }
            if is_last {
                break;
            }
        }
        Ok(())
    }
}

impl Workload<LiveBackend> for Application<'_> {
    async fn start(&mut self, backend: &mut LiveBackend) -> PhaseResult<LiveError> {
        let (stop, limit) = (self.stop, LiveBackend::START_TIMEOUT.min(self.time_left()));
        let has_begun = |_: &LiveBackend| self.needs_attention() || self.session.recorder.read().is_active();
        self.complete = completed(backend.wait(stop, limit, Faults::Off, has_begun).await)?;
        Ok(())
    }

    async fn load(&mut self, backend: &mut LiveBackend) -> PhaseResult<LiveError> {
        self.handle_requests(backend).await?;
        // An interruption is the normal end of `--serve`.
        self.complete |= self.serves;
        let has_exited = self.command.has_exited();
        self.ending = self.session.ending(!has_exited);
        if !has_exited && !self.serves {
            self.command.terminate();
            backend.wait(&AtomicBool::new(false), EXIT_TIMEOUT, Faults::On, |_| self.command.has_exited()).await?;
        }
        self.status = self.command.kill().filter(|_| has_exited);
        Ok(())
    }

    async fn settle(&mut self, backend: &mut LiveBackend) -> PhaseResult<LiveError> {
        Ok(self.session.wait_for_nodes(backend).await?)
    }

    async fn drain(&mut self, backend: &mut LiveBackend) -> PhaseResult<LiveError> {
        self.session.drain(backend).await;
        Ok(())
    }
}
