//! One run of the user's application: handles control requests, heals, drains and computes the verdict. The application
//! can also request a verdict during the run.

use std::{rc::Rc, sync::atomic::AtomicBool, time::Duration};

use ferret_history::{Nanos, nanos};
use ferret_reports::{InvariantResult, InvariantVerdict, MessageLedger, RunRecord};
use ferret_run::engine::{Backend, Faults, completed};
use ferret_scenario::{Action, Partition, Scenario};
use serde_json::{Value, json};

use super::{
    client::Login,
    control::{Answer, ControlRequest},
    drain::Drain,
    findings::{Ending, findings},
    history::history,
    intervals::Disturbances,
    ledger::{Evidence, Ledger},
    pauses::standstills,
    recording::Recorder,
    step,
    topology::{Definitions, Exports, Topology},
};
use crate::{Broker, LiveError, LiveOutput, backend::LiveBackend};

/// The minimum time allowed for a stopped node to become ready again. RabbitMQ can be slow to start.
const RESTART_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a requested fault may wait for its target, such as a queue leader, to become known.
const FAULT_START_TIMEOUT: Duration = Duration::from_secs(11);

/// The drain waits at least this long for a missing message, even with a shorter `liveness`.
const GRACE_MIN: Duration = Duration::from_secs(2);

pub struct Session<'a> {
    pub recorder: Rc<Recorder>,
    pub exports: Exports,
    pub scenario: &'a Scenario,
    pub seed: u64,
    pub broker: &'a Broker,
}

impl Session<'_> {
    /// Executes a request to the control API.
    pub async fn handle_request(
        &mut self,
        backend: &mut LiveBackend,
        request: ControlRequest,
    ) -> Result<Answer, LiveError> {
        match request {
            ControlRequest::Fault(text) => self.begin_fault(backend, &text).await,
            ControlRequest::Heal => {
                backend.heal()?;
                self.wait_for_nodes(backend).await?;
                Ok(Ok(json!({ "healed": true })))
            }
            ControlRequest::Verdict => {
                let ending = self.ending(true);
                backend.heal()?;
                self.wait_for_nodes(backend).await?;
                self.drain(backend).await;
                let (live, ledger) = self.judge(backend, ending, None, false);
                Ok(Ok(summary(&live.record, &ledger)))
            }
            ControlRequest::End => Ok(Ok(json!({ "ended": true }))),
        }
    }

    async fn begin_fault(&mut self, backend: &mut LiveBackend, text: &str) -> Result<Answer, LiveError> {
        let (scenario, step) = match step::read(self.scenario, self.broker, text) {
            Ok(read) => read,
            Err(why) => return Ok(Err(why)),
        };
        let names_nodes = !matches!(step.action, Action::Heal | Action::Partition(Partition::Ring));
        // A restart is preceded by a kill that only makes the timeline valid.
        let drawn = scenario.draw(self.seed).into_iter().find(|drawn| drawn.step + 1 == scenario.steps.len());
        let Some(drawn) = drawn else { return Ok(Err("the step begins after the end of the run".to_owned())) };
        let fault = backend.injector.scheduler.add(step, drawn);
        // The fault must be in effect when the application gets the response.
        let has_begun = |backend: &LiveBackend| backend.injector.has_begun(fault);
        completed(backend.wait(&AtomicBool::new(false), FAULT_START_TIMEOUT, Faults::On, has_begun).await)?;
        if !has_begun(backend) {
            backend.injector.scheduler.withdraw(fault);
            return Ok(Err("the fault did not start: the queue's leader is unknown".to_owned()));
        }
        if names_nodes && backend.injector.scheduler.record(fault).nodes.is_empty() {
            backend.injector.scheduler.withdraw(fault);
            return Ok(Err(
                "the fault hit no node: its queue has no leader. Has a client declared the queue?".to_owned()
            ));
        }
        if let Some(nothing) = backend.injector.end_if_ineffective(fault, &mut backend.cluster)? {
            backend.injector.scheduler.withdraw(fault);
            return Ok(Err(format!("it did {nothing}")));
        }
        let description = &backend.injector.scheduler.record(fault).description;
        Ok(Ok(json!({ "fault": description })))
    }

    /// After a heal, waits until every node accepts clients.
    pub async fn wait_for_nodes(&self, backend: &mut LiveBackend) -> Result<(), LiveError> {
        let (nodes, limit) = (backend.cluster.nodes(), self.scenario.run.liveness.max(RESTART_TIMEOUT));
        // A node may have been exiting when the heal saw it as running. Heal again, at most once for each node.
        for _ in &nodes {
            match backend.cluster.ready(&nodes, limit).await {
                Err(LiveError::Ended { .. }) => backend.heal()?,
                other => return other,
            }
        }
        backend.cluster.ready(&nodes, limit).await
    }

    /// Returns an [`Ending`] at the current time.
    pub fn ending(&self, is_cut_short: bool) -> Ending {
        Ending { at: self.recorder.now(), is_cut_short, liveness: nanos(self.scenario.run.liveness) }
    }

    /// Reads the broker's definitions again, and empties the queues through the first node.
    pub async fn drain(&mut self, backend: &LiveBackend) {
        let export = backend.definitions().await;
        self.exports.after = export.map(|export| Definitions::read(export, &mut self.recorder.write()));
        let (of_cluster, faults) = backend.snapshot();
        let (node, endpoint) = backend.endpoints().pop_first().expect("a cluster has a node");
        let entrance = &backend.cluster.entrances[&node];
        let drain = Drain { recorder: &self.recorder, node, entrance, login: Login::of_url(&endpoint.url(entrance)) };
        let grace = nanos(self.scenario.run.liveness.max(GRACE_MIN));
        drain.run(&self.exports, &Disturbances::of(&faults, &of_cluster), grace).await;
    }

    /// Judges the run so far. `command` is the result of the application's command.
    pub fn judge(
        &self,
        backend: &LiveBackend,
        ending: Ending,
        command: Option<InvariantResult>,
        stopped: bool,
    ) -> (LiveOutput, MessageLedger) {
        let (of_cluster, faults) = backend.snapshot();
        let (recording, disturbances) = (&*self.recorder.read(), &Disturbances::of(&faults, &of_cluster));
        let evidence =
            Evidence { recording, topology: Topology::of(recording, &self.exports, disturbances), disturbances };
        let ledger = Ledger::of(&evidence);
        let mut history = history(&ledger, backend.cluster.nodes());
        history.events.extend(of_cluster.events);
        history.events.sort_by_key(|event| event.at);
        history.faults = of_cluster.faults;
        let mut found = findings(&ledger, ending);
        found.extend(command);
        let standstills = standstills(recording, Nanos(ending.at));
        let (mut record, history) =
            ferret_run::evaluate_app_run(self.scenario, self.seed, history, faults, (&[], found), stopped, standstills);
        record.broker = Some(backend.broker.clone());
        backend.standstills.explain(&mut record, backend.zero);
        (LiveOutput { record, history }, ledger.table())
    }
}

/// Returns the JSON body of the reply to `GET /verdict`.
fn summary(record: &RunRecord, ledger: &MessageLedger) -> Value {
    let violated = record.invariants.iter().filter(|result| result.verdict == InvariantVerdict::Violated);
    let violated: Vec<Value> = violated
        .map(|result| json!({ "name": result.name, "lost": result.lost, "explanation": result.explanation }))
        .collect();
    json!({
        "verdict": record.verdict,
        "reasons": record.reasons,
        "violated": violated,
        "warnings": record.warnings().map(|result| &result.name).collect::<Vec<_>>(),
        "fates": ledger.fates,
        "published": record.messages.published,
        "confirmed": record.messages.confirmed,
        "delivered": record.messages.delivered,
        "standstill_ms": record.timeline.standstills.first().map_or(0, |longest| longest.lasted_ns() / 1_000_000),
    })
}
