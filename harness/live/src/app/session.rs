//! A live run of an application, which also serves the requests of the control API during its load.

use std::time::Duration;

use ferret_app::{AppRun, Ending, Host, Observations};
use ferret_engine::{Backend, Faults, FinishedRun, Halt, PhaseResult, RawRun, Workload};
use ferret_record::InvariantVerdict;
use ferret_scenario::{Action, Partition, Scenario};
use serde_json::{Value, json};

use super::{
    control::{Answer, Control, ControlRequest, PendingRequest, Reply},
    host::LiveHost,
    step::{self, StepError},
};
use crate::{Broker, LiveError, backend::POLL_INTERVAL, real};

/// How long a requested fault may wait for its target, such as a queue leader, to become known.
const FAULT_START_TIMEOUT: Duration = Duration::from_secs(11);

pub struct Session<'a> {
    pub run: AppRun<'a>,
    pub control: &'a Control,
    pub scenario: &'a Scenario,
    pub seed: u64,
    pub broker: &'a Broker,
}

impl Workload<LiveHost> for Session<'_> {
    async fn start(&mut self, host: &mut LiveHost) -> PhaseResult<LiveError> {
        self.run.start(host).await
    }

    async fn load(&mut self, host: &mut LiveHost) -> PhaseResult<LiveError> {
        loop {
            self.run.run_load(host).await?;
            let Some(PendingRequest { request, responder }) = self.control.next() else { break };
            let is_last = request == ControlRequest::End;
            // A send fails if the caller has disconnected.
            match self.handle_request(host, request).await {
                Ok(answer) => _ = responder.send(Reply::Answer(answer)),
                Err(Halt::Interrupted) => break,
                Err(Halt::Failed(error)) => {
                    let _ = responder.send(Reply::Aborted(error.to_string()));
                    // Lets the HTTP task write the response before the runtime shuts down.
                    real::sleep(POLL_INTERVAL).await;
                    return Err(error.into());
                }
            }
            if is_last {
                break;
            }
        }
        self.run.end_load(host).await
    }

    async fn settle(&mut self, host: &mut LiveHost) -> PhaseResult<LiveError> {
        self.run.settle(host).await
    }

    async fn drain(&mut self, host: &mut LiveHost) -> PhaseResult<LiveError> {
        self.run.drain(host).await
    }
}

impl Session<'_> {
    async fn handle_request(
        &mut self,
        host: &mut LiveHost,
        request: ControlRequest,
    ) -> Result<Answer, Halt<LiveError>> {
        match request {
            ControlRequest::Fault(text) => self.begin_fault(host, &text).await,
            ControlRequest::Heal => self.heal(host).await.map(|()| Ok(json!({ "healed": true }))),
            ControlRequest::Verdict => {
                let ending = self.run.ending(true);
                self.heal(host).await?;
                self.run.empty_queues(host).await?;
                host.backend.check_guard().await?;
                Ok(Ok(summary(&self.judge(host, Some(ending)))))
            }
            ControlRequest::End => Ok(Ok(json!({ "ended": true }))),
        }
    }

    async fn heal(&mut self, host: &mut LiveHost) -> PhaseResult<LiveError> {
        self.run.heal(host);
        host.heal()?;
        host.wait_for_nodes().await
    }

    async fn begin_fault(&mut self, host: &mut LiveHost, text: &str) -> Result<Answer, Halt<LiveError>> {
        let (scenario, step) = match step::read(self.scenario, self.broker, text) {
            Ok(read) => read,
            Err(why) => return Ok(Err(why)),
        };
        let written = scenario.step(&step);
        let waits_for_event = step
            .trigger
            .as_ref()
            .is_some_and(|trigger| trigger.as_protocol().is_some() || trigger.of_application().is_some());
        let targets_process = step.action.of_process().is_some();
        let names_nodes = !matches!(
            step.action,
            Action::Heal | Action::Partition(Partition::Ring) | Action::Client { .. } | Action::Process(_)
        );
        // A restart is preceded by a kill that only makes the timeline valid.
        let drawn = scenario.draw(self.seed).into_iter().find(|drawn| drawn.step + 1 == scenario.steps.len());
        let Some(drawn) = drawn else { return Ok(Err(StepError::TooLate)) };
        let fault = host.scheduler().add_step(step, drawn);

        // The fault must be in effect, or armed, when the application gets the response.
        let has_begun = |host: &LiveHost| waits_for_event || host.backend.injector.has_begun(fault);
        self.run.wait_until(host, FAULT_START_TIMEOUT, Faults::On, |_, host| has_begun(host)).await?;
        let record = host.scheduler().fault_record(fault).clone();
        let refusal = if waits_for_event {
            return Ok(Ok(json!({ "fault": written, "armed": true })));
        } else if !has_begun(host) {
            Some(StepError::UnknownLeader)
        } else if names_nodes && record.nodes.is_empty() {
            Some(StepError::NoTarget)
        } else if targets_process {
            (record.ended_ns.is_some() && !record.bit).then(|| StepError::NoEffect { effect: record.effect_text() })
        } else {
            let effect = host.backend.injector.end_if_ineffective(fault, &mut host.backend.cluster)?;
            effect.map(|effect| StepError::NoEffect { effect })
        };
        Ok(refusal
            .inspect(|_| host.scheduler().withdraw(fault))
            .map_or(Ok(json!({ "fault": record.description })), Err))
    }

    /// Judges the run so far.
    pub fn judge(&self, host: &LiveHost, interim: Option<Ending>) -> FinishedRun<Observations> {
        let (history, faults) = host.snapshot();
        let sampled_leaders = host.backend.leaders.since(host.backend.zero);
        let raw = RawRun { history, faults, sampled_leaders, from_outside: true, ..RawRun::default() };
        let mut judged = self.run.evaluate(raw, self.seed, &host.backend.run_options(), interim);
        judged.record.broker = Some(host.backend.broker.clone());
        host.backend.standstills.explain(&mut judged.record, host.backend.zero);
        self.run.mask_secrets(&mut judged);
        judged
    }
}

/// Returns the JSON body of the reply to `GET /verdict`.
fn summary(judged: &FinishedRun<Observations>) -> Value {
    let record = &judged.record;
    let ledger = &judged.observations.ledger;
    let violated = record.invariants.iter().filter(|result| result.verdict() == InvariantVerdict::Violated);
    let violated: Vec<Value> = violated
        .map(|result| json!({ "name": result.name, "lost": result.lost, "explanation": result.details().map(|it| it.to_string()) }))
        .collect();
    json!({
        "verdict": record.verdict(),
        "reasons": record.reason_texts(),
        "violated": violated,
        "warnings": record.warnings().map(|result| &result.name).collect::<Vec<_>>(),
        "fates": ledger.fates,
        "published": record.messages.published,
        "confirmed": record.messages.confirmed,
        "delivered": record.messages.delivered,
        "standstill_ms": record.timeline.standstills.first().map_or(0, |longest| longest.lasted_ns() / 1_000_000),
    })
}
