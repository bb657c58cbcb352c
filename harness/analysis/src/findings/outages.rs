//! Judges the retries during a step with `max-retries`, which ends after that many retries of one message.

use std::{collections::BTreeMap, ops::RangeInclusive};

use ferret_events::QueueId;
use ferret_record::{ByEvidence, Fact, FaultRecord, FindingName, InvariantResult};
use ferret_scenario::{Scenario, catalog::celery};

use super::{Case, counted, duration, quoted, violated_by};
use crate::ledger::{
    Account, Entry, Ledger,
    intervals::TRANSIT_TIME_MAX,
    lineage::Lineage,
    message::Properties,
    recording::{NEVER, Recording, Time},
};

/// Warns of the messages that an outage would have lost, if `max-retries` had not ended it.
pub fn revise(results: &mut [InvariantResult], ledger: &Ledger<'_>, scenario: &Scenario, faults: &[FaultRecord]) {
    let Some(poison) = results.iter_mut().find(|result| result.name == FindingName::Poison) else { return };
    for outage in faults.iter().filter_map(|fault| Outage::of(fault, scenario)) {
        outage.warn_of_delivery_limit(poison, ledger);
    }
}

struct Outage {
    period: RangeInclusive<Time>,
    max_retries: u64,
}

impl Outage {
    fn of(fault: &FaultRecord, scenario: &Scenario) -> Option<Self> {
        let step = scenario.steps.iter().find(|step| step.number == fault.step)?;
        let period = fault.began_ns?..=fault.ended_ns.unwrap_or(NEVER) + TRANSIT_TIME_MAX;
        Some(Self { period, max_retries: step.max_retries? })
    }

    /// The outage has ended before the delivery limit, but a longer one would have lost the message.
    fn warn_of_delivery_limit(&self, poison: &mut InvariantResult, ledger: &Ledger<'_>) {
        let cases: Vec<Case> = ledger.entries().filter_map(|(it, entry)| self.near_limit(ledger, it, entry)).collect();
        if cases.is_empty() || poison.has_problem() {
            return;
        }

        let summary = |count| {
            format!("a longer outage would drop {} at the delivery limit", counted(count, "message", "messages"))
        };
        *poison = violated_by(poison.clone(), ledger.evidence.recording, cases, summary, Fact::Discarded.into());
        poison.excuse(ByEvidence::NothingMissing.because("the outage ended before the delivery limit"));
    }

    fn near_limit(&self, ledger: &Ledger<'_>, account: &Account<'_>, entry: &Entry) -> Option<Case> {
        let recording = ledger.evidence.recording;
        let queue = entry.queue?;
        let rules = ledger.evidence.topology.rules(queue, *self.period.start());
        let limit = rules.delivery_limit?;
        if !rules.is_quorum() || rules.dead_letter_exchange.is_some() {
            return None;
        }

        let mut retries = account.consumed_from(queue, recording).skip(1).filter(|it| self.period.contains(&it.at));
        let last = retries.nth(self.max_retries.saturating_sub(1) as usize)?;
        let text = format!(
            "had returned {} to queue {} {} times within {}. That queue drops a message after {limit} returns",
            quoted(recording, account.index),
            recording.queue(queue),
            self.max_retries,
            duration(last.at - self.period.start())
        );
        Some(Case { at: last.at, channel: last.channel, publish: Some(account.index), text })
    }
}

/// Counts how often each message comes back to its consumers, requeued or published again. It follows a growing
/// recording.
#[derive(Default)]
pub struct Retries {
    examined: usize,
    lineage: Lineage,
    by_message: BTreeMap<(QueueId, Identity), u64>,
    most: u64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Identity {
    Id(String),
    Publish(usize),
}

impl Retries {
    pub fn from_now(recording: &Recording) -> Self {
        let mut retries = Self::default();
        retries.most(recording);
        retries.by_message.values_mut().for_each(|count| *count = 0);
        retries.most = 0;
        retries
    }

    /// Returns the largest number of retries of one message.
    pub fn most(&mut self, recording: &Recording) -> u64 {
        self.lineage.update(recording);
        for delivery in &recording.deliveries[self.examined..] {
            let Some(index) = delivery.publish else { continue };

            let Properties { message_id, headers, .. } = Properties::decode(&recording.publishes[index].properties);
            let task_id = headers.get(celery::TASK_HEADER).and(headers.get(celery::ID_HEADER)).map(ToString::to_string);
            let identity = task_id.or(message_id).map_or(Identity::Publish(index), Identity::Id);

            let count = self.by_message.entry((delivery.queue, identity)).and_modify(|count| *count += 1).or_default();
            self.most = self.most.max(*count).max(self.lineage.descent(index).rounds.into());
        }
        self.examined = recording.deliveries.len();
        self.most
    }
}
