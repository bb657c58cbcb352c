//! The model client's process: runs the exercises, and decides whether a fault excuses a wrong answer.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use ferret_events::exercise::{Failure, Outcome};
use ferret_sim::{LocalBoxFuture, SimPlatform};
use warren_platform::{NodeId, Platform};

use super::{
    Disturbances, Error, Result, access, consumers,
    context::{self, Context},
    expiry, limits, refusals, routing, transient,
};
use crate::{BusyGuard, PHASE_POLL, Phase, WorkloadState};

/// A fault explains a missing answer for this long after its end.
const FAULT_DELAY_MAX: Duration = Duration::from_secs(15);

#[derive(Clone, Copy)]
struct Exercise {
    name: &'static str,
    run: fn(&Context) -> LocalBoxFuture<'_, Result>,
}

const LIMITS: Exercise = Exercise { name: "limits", run: |it| Box::pin(limits::run(it)) };
const ROUTING: Exercise = Exercise { name: "routing", run: |it| Box::pin(routing::run(it)) };
const ACCESS: Exercise = Exercise { name: "permissions", run: |it| Box::pin(access::run(it)) };
const TRANSIENT: Exercise = Exercise { name: "transient queue", run: |it| Box::pin(transient::run(it)) };
const EXPIRY: Exercise = Exercise { name: "expiry", run: |it| Box::pin(expiry::run(it)) };
const CONSUMERS: Exercise = Exercise { name: "consumers", run: |it| Box::pin(consumers::run(it)) };
const REFUSALS: Exercise = Exercise { name: "refusals", run: |it| Box::pin(refusals::run(it)) };

/// Each list is repeated by one task until the load ends.
const SHORT: [&[Exercise]; 5] = [&[LIMITS], &[LIMITS], &[ROUTING], &[EXPIRY, CONSUMERS], &[REFUSALS, ACCESS]];
const LONG: [Exercise; 8] = [LIMITS, LIMITS, ROUTING, ROUTING, ACCESS, TRANSIENT, TRANSIENT, TRANSIENT];

/// The state that the client shares with the run.
pub struct ModelClient {
    /// Each node with its addresses for clients and for operators.
    pub nodes: Vec<(NodeId, String, String)>,
    pub workload: Rc<WorkloadState>,
    pub disturbances: Rc<RefCell<Disturbances>>,
    /// Chaos points, packet loss or resource alarms can delay any answer in this run.
    pub may_stall: bool,
    pub loses_packets: bool,
    pub on_outcome: Box<dyn Fn(Outcome)>,
    pub started: Cell<u64>,
}

/// Returns the process of the client's machine.
pub fn run_client(platform: SimPlatform, model: Rc<ModelClient>) -> LocalBoxFuture<'static, ()> {
    Box::pin(async move {
        while model.workload.load_began.get().is_none() {
            platform.sleep(PHASE_POLL).await;
        }
        for exercise in LONG {
            let own = platform.clone();
            let model = Rc::clone(&model);
            platform.spawn("long exercise", async move { _ = model.perform(&own, exercise, own.random(), true).await });
        }
        for exercises in SHORT {
            platform.spawn("exercises", Rc::clone(&model).repeat(platform.clone(), exercises));
        }
        std::future::pending().await
    })
}

impl ModelClient {
    async fn repeat(self: Rc<Self>, platform: SimPlatform, exercises: &[Exercise]) {
        let _busy = BusyGuard::new(&self.workload);
        let mut suspect = None;
        for &exercise in exercises.iter().cycle().take_while(|_| self.workload.phase.get() == Phase::Load) {
            let seed = platform.random();
            if !self.disturbances.borrow().has_down_node()
                && let Err(Error::Wrong(_) | Error::Refused(..)) = self.perform(&platform, exercise, seed, false).await
            {
                suspect = Some((exercise, seed));
            }
            platform.sleep(PHASE_POLL).await;
        }
        if let Some((exercise, seed)) = suspect {
            platform.sleep(context::RECOVERY_TIME).await;
            _ = self.perform(&platform, exercise, seed, false).await;
        }
    }

    /// Runs one exercise, and records its result.
    async fn perform(
        self: &Rc<Self>,
        platform: &SimPlatform,
        Exercise { name, run }: Exercise,
        seed: u64,
        is_long: bool,
    ) -> Result {
        let _busy = BusyGuard::new(&self.workload);
        let context = Context::new(platform, self, seed, is_long);
        let result = tokio::select! {
            biased;
            () = context.wait_for(Phase::Drain) => Err(Error::Abandoned),
            result = async { context.create_vhost().await?; run(&context).await } => result,
        };
        tracing::debug!(name, is_long, ?result, "an exercise ended");
        let outcome = match result.as_ref().map_err(|error| self.unexcused(&context, error)) {
            Ok(()) => Outcome::Passed,
            Err(None) => Outcome::Excused,
            Err(Some(what)) => {
                let requests = context.requests.take();
                let last = requests.last().map_or("", |(_, request)| request);
                let explanation = format!("in an exercise of {name}, {what} (last request: {last})");
                Outcome::Failed(Box::new(Failure { explanation, requests }))
            }
        };
        (self.on_outcome)(outcome);
        if self.workload.phase.get() < Phase::Drain {
            // A virtual host that stays behind does no harm.
            _ = context.api("DELETE", "vhosts/{}", ().into()).await;
        }
        result
    }

    /// Describes the error, unless a disturbance may explain it.
    fn unexcused(&self, context: &Context, error: &Error) -> Option<String> {
        match error {
            Error::Inexcusable(what) => Some(what.clone()),
            Error::Abandoned => None,
            _ if context.is_disturbed(Duration::ZERO) => None,
            Error::NoAnswer(_) if self.may_stall || context.is_disturbed(FAULT_DELAY_MAX) => None,
            Error::Wrong(what) | Error::NoAnswer(what) => Some(what.clone()),
            Error::Refused(code, text) => Some(format!("the broker refused a valid request with {code} {text}")),
        }
    }
}
