//! A run of somebody's application, from its first connection to the verdict on it, which it may ask for meanwhile.

use std::{path::Path, rc::Rc, sync::atomic::AtomicBool, time::Duration};

use ferret_reports::{InvariantResult, InvariantVerdict, RunRecord};
use serde_json::{Value, json};

use super::{
    OWED,
    control::{Answer, Wish},
    drain, findings,
    pauses::standstills,
    scribe::Scribe,
    step,
};
use crate::{
    check::Invariant,
    history::{EventKind, History, Nanos, nanos},
    live::{
        Broker, LiveError,
        ground::{Ground, STEP},
    },
    run,
    scenario::{Action, Partition, Scenario},
};

/// A node that was ended comes back within this time: RabbitMQ may take its time.
const RETURN_LIMIT: Duration = Duration::from_secs(120);
/// A step whose target is not known yet may take so long to begin.
const BEGIN_LIMIT: Duration = Duration::from_secs(11);

pub struct Session<'a> {
    pub ground: Ground,
    pub scribe: Rc<Scribe>,
    pub scenario: &'a Scenario,
    pub seed: u64,
    pub broker: &'a Broker,
    /// Where clients reach the first node, recorded.
    pub url: String,
    pub folder: &'a Path,
}

impl Session<'_> {
    /// Does what the application wishes for.
    pub async fn answer(&mut self, wish: Wish) -> Result<Answer, LiveError> {
        match wish {
            Wish::Fault(text) => self.begin_fault(&text).await,
            Wish::Heal => {
                self.heal().await?;
                Ok(Ok(json!({ "healed": true })))
            }
            Wish::Verdict => {
                let ended = self.scribe.now();
                self.heal().await?;
                self.empty().await;
                Ok(Ok(summary(&self.judged(ended, Vec::new(), false).0)))
            }
            Wish::End => Ok(Ok(json!({ "ended": true }))),
        }
    }

    async fn begin_fault(&mut self, text: &str) -> Result<Answer, LiveError> {
        let (scenario, step) = match step::read(self.scenario, self.broker, text) {
            Ok(read) => read,
            Err(why) => return Ok(Err(why)),
        };
        let names_nodes = !matches!(step.action, Action::Heal | Action::Partition(Partition::Ring));
        let drawn = scenario.draw(self.seed);
        let Some(fault) = drawn.into_iter().next().and_then(|drawn| self.ground.add_fault(step, drawn)) else {
            return Ok(Err("the faults have not begun yet: publish or consume first".to_owned()));
        };
        // Whoever hears of it finds it done.
        let end = self.ground.recorder.now().0 + nanos(BEGIN_LIMIT);
        while !self.ground.has_begun(fault) {
            if self.ground.recorder.now().0 > end {
                self.ground.withdraw_fault(fault);
                return Ok(Err("it has not begun: who leads the queue is not known".to_owned()));
            }
            self.ground.wait(&AtomicBool::new(false), STEP, true, || false).await?;
        }
        if names_nodes && self.ground.fault(fault).is_some_and(|fault| fault.nodes.is_empty()) {
            self.ground.withdraw_fault(fault);
            return Ok(Err("it hit no node: nobody leads its queue. Has a client declared it?".to_owned()));
        }
        if let Some(nothing) = self.ground.end_idle_fault(fault)? {
            self.ground.withdraw_fault(fault);
            return Ok(Err(format!("it did {nothing}")));
        }
        let description = self.ground.fault(fault).map(|fault| fault.description.clone());
        Ok(Ok(json!({ "fault": description })))
    }

    /// Ends all faults, and waits until every node takes clients.
    pub async fn heal(&mut self) -> Result<(), LiveError> {
        let (nodes, limit) = (self.ground.cluster.nodes(), self.scenario.run.liveness.max(RETURN_LIMIT));
        self.ground.heal()?;
        // Each may have been about to end when it was taken for one that runs.
        for _ in &nodes {
            match self.ground.cluster.ready(&nodes, limit).await {
                Err(LiveError::Ended { .. }) => self.ground.heal()?,
                other => return other,
            }
        }
        self.ground.cluster.ready(&nodes, limit).await
    }

    /// Takes out what is left in the queues, so that nothing counts as lost that is only late.
    pub async fn empty(&mut self) {
        self.scribe.forget_drains();
        let dials = self.scribe.dials();
        self.scribe.record(EventKind::DrainBegan);
        let drained = drain::drain(&self.url, &self.scribe.queues(), &self.folder.join("clients")).await;
        self.scribe.forget_dials(dials);
        let (complete, reason) = drained.map_or_else(|reason| (false, reason), |()| (true, String::new()));
        self.scribe.record(EventKind::DrainEnded { complete, reason });
    }

    /// Judges what has happened so far. `ended`: when the load was over. `more` was found elsewhere.
    pub fn judged(&self, ended: Nanos, more: Vec<InvariantResult>, stopped: bool) -> (RunRecord, History) {
        let (of_the_run, faults) = self.ground.so_far();
        let state = self.scribe.state();
        let mut history = state.history(self.ground.cluster.nodes());
        history.events.extend(of_the_run.events);
        history.events.sort_by_key(|event| event.at);
        history.faults = of_the_run.faults;
        let mut found = findings::findings(&state, ended);
        found.extend(more);
        let (mut record, history) = run::judged_application(
            self.scenario,
            self.seed,
            history,
            faults,
            (OWED, found),
            stopped,
            standstills(&state, ended),
        );
        let has_lost = |result: &InvariantResult| {
            result.name == Invariant::NoConfirmedLoss.name() && result.verdict == InvariantVerdict::Violated
        };
        if let Some(queue) = state.transient.first().filter(|_| record.invariants.iter().any(has_lost)) {
            record.reasons.push(format!(
                "the application declares {} as not durable: such a queue goes with its node, whatever was confirmed; \
                 declare it as durable",
                state.queues[queue.0 as usize]
            ));
        }
        record.broker = Some(self.ground.broker.clone());
        self.ground.standstills.explain(&mut record, self.ground.zero);
        (record, history)
    }
}

/// What a test needs of a verdict.
fn summary(record: &RunRecord) -> Value {
    let violated = record.invariants.iter().filter(|result| result.verdict == InvariantVerdict::Violated);
    let violated: Vec<Value> = violated
        .map(|result| json!({ "name": result.name, "lost": result.lost, "explanation": result.explanation }))
        .collect();
    json!({
        "verdict": record.verdict,
        "reasons": record.reasons,
        "violated": violated,
        "published": record.messages.published,
        "confirmed": record.messages.confirmed,
        "delivered": record.messages.delivered,
        "standstill_ms": record.timeline.standstills.first().map_or(0, |longest| longest.lasted_ns() / 1_000_000),
    })
}
