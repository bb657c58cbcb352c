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
    control::{Answer, Wish},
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
use crate::{Broker, Live, LiveError, ground::Ground};

/// The minimum time allowed for a stopped node to become ready again. RabbitMQ can be slow to start.
const RETURN_LIMIT: Duration = Duration::from_secs(120);
/// How long a requested fault may wait for its target, such as a queue leader, to become known.
const BEGIN_LIMIT: Duration = Duration::from_secs(11);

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
    pub async fn answer(&mut self, ground: &mut Ground, wish: Wish) -> Result<Answer, LiveError> {
        match wish {
            Wish::Fault(text) => self.begin_fault(ground, &text).await,
            Wish::Heal => {
                ground.heal()?;
                self.wait_for_nodes(ground).await?;
                Ok(Ok(json!({ "healed": true })))
            }
            Wish::Verdict => {
                let ending = self.ending(true);
                ground.heal()?;
                self.wait_for_nodes(ground).await?;
                self.drain(ground).await;
                let (live, ledger) = self.judged(ground, ending, None, false);
                Ok(Ok(summary(&live.record, &ledger)))
            }
            Wish::End => Ok(Ok(json!({ "ended": true }))),
        }
    }

    async fn begin_fault(&mut self, ground: &mut Ground, text: &str) -> Result<Answer, LiveError> {
        let (scenario, step) = match step::read(self.scenario, self.broker, text) {
            Ok(read) => read,
            Err(why) => return Ok(Err(why)),
        };
        let names_nodes = !matches!(step.action, Action::Heal | Action::Partition(Partition::Ring));
        // A restart is preceded by a kill that only makes the timeline valid.
        let drawn = scenario.draw(self.seed).into_iter().find(|drawn| drawn.step + 1 == scenario.steps.len());
        let Some(drawn) = drawn else { return Ok(Err("the step begins after the end of the run".to_owned())) };
        let fault = ground.timeline.scheduler.add(step, drawn);
        // The fault must be in effect when the application gets the response.
        let has_begun = |ground: &Ground| ground.timeline.has_begun(fault);
        completed(ground.wait(&AtomicBool::new(false), BEGIN_LIMIT, Faults::On, has_begun).await)?;
        if !has_begun(ground) {
            ground.timeline.scheduler.withdraw(fault);
            return Ok(Err("the fault did not start: the queue's leader is unknown".to_owned()));
        }
        if names_nodes && ground.timeline.scheduler.record(fault).nodes.is_empty() {
            ground.timeline.scheduler.withdraw(fault);
            return Ok(Err(
                "the fault hit no node: its queue has no leader. Has a client declared the queue?".to_owned()
            ));
        }
        if let Some(nothing) = ground.timeline.end_idle(fault, &mut ground.cluster)? {
            ground.timeline.scheduler.withdraw(fault);
            return Ok(Err(format!("it did {nothing}")));
        }
        let description = &ground.timeline.scheduler.record(fault).description;
        Ok(Ok(json!({ "fault": description })))
    }

    /// After a heal, waits until every node accepts clients.
    pub async fn wait_for_nodes(&self, ground: &mut Ground) -> Result<(), LiveError> {
        let (nodes, limit) = (ground.cluster.nodes(), self.scenario.run.liveness.max(RETURN_LIMIT));
        // A node may have been exiting when the heal saw it as running. Heal again, at most once for each node.
        for _ in &nodes {
            match ground.cluster.ready(&nodes, limit).await {
                Err(LiveError::Ended { .. }) => ground.heal()?,
                other => return other,
            }
        }
        ground.cluster.ready(&nodes, limit).await
    }

    /// Returns an [`Ending`] at the current time.
    pub fn ending(&self, is_cut_short: bool) -> Ending {
        Ending { at: self.recorder.now(), is_cut_short, liveness: nanos(self.scenario.run.liveness) }
    }

    /// Reads the broker's definitions again, and empties the queues through the first node.
    pub async fn drain(&mut self, ground: &Ground) {
        let export = ground.definitions().await;
        self.exports.after = export.map(|export| Definitions::read(export, &mut self.recorder.write()));
        let (of_cluster, faults) = ground.so_far();
        let (node, door) = ground.doors().pop_first().expect("a cluster has a node");
        let entrance = &ground.cluster.entrances[&node];
        let drain = Drain { recorder: &self.recorder, node, entrance, login: Login::of_url(&door.url(entrance)) };
        let grace = nanos(self.scenario.run.liveness.max(GRACE_MIN));
        drain.run(&self.exports, &Disturbances::of(&faults, &of_cluster), grace).await;
    }

    /// Judges the run so far. `command` is the result of the application's command.
    pub fn judged(
        &self,
        ground: &Ground,
        ending: Ending,
        command: Option<InvariantResult>,
        stopped: bool,
    ) -> (Live, MessageLedger) {
        let (of_cluster, faults) = ground.so_far();
        let (recording, disturbances) = (&*self.recorder.read(), &Disturbances::of(&faults, &of_cluster));
        let evidence =
            Evidence { recording, topology: Topology::of(recording, &self.exports, disturbances), disturbances };
        let ledger = Ledger::of(&evidence);
        let mut history = history(&ledger, ground.cluster.nodes());
        history.events.extend(of_cluster.events);
        history.events.sort_by_key(|event| event.at);
        history.faults = of_cluster.faults;
        let mut found = findings(&ledger, ending);
        found.extend(command);
        let standstills = standstills(recording, Nanos(ending.at));
        let (mut record, history) = ferret_run::judged_application(
            self.scenario,
            self.seed,
            history,
            faults,
            (&[], found),
            stopped,
            standstills,
        );
        record.broker = Some(ground.broker.clone());
        ground.standstills.explain(&mut record, ground.zero);
        (Live { record, history }, ledger.table())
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
