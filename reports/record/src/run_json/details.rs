//! The form of a record in `run.json`: the documented fields, and the typed facts behind their sentences.

use std::{collections::BTreeMap, mem};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    FaultTarget, Figures, Finding, InvariantResult, LostWrites, Reason, Results, RunResult, Severity, Verdict,
    verdict::Standing,
};

/// The result of running one scenario with one seed.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct StoredRecord {
    #[serde(flatten)]
    fields: super::RunRecord,
    /// The facts from which the sentences of this record were made. Absent in records of earlier versions.
    #[serde(default)]
    details: Option<Details>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Details {
    reasons: Vec<Reason>,
    /// One for each of `invariants` that has something to report.
    findings: Vec<FindingDetails>,
    /// The violated and undecided results of a run that could not be judged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    set_aside: Vec<FindingDetails>,
    /// One for each of `faults`.
    faults: Vec<FaultDetails>,
    /// The metrics of each queue, the outages and the recoveries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    figures: Option<Figures>,
    /// The functions of RabbitMQ that the run has called, if the scenario has `function-coverage`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    coverage: Option<crate::FunctionCoverage>,
    /// The nodes and queues of RabbitMQ in virtual time, before and after the timeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster: Option<crate::ClusterStates>,
    /// The number of the broker's steps of each class, if the run has recorded them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    step_counts: BTreeMap<String, u64>,
    /// The events of a Raft group's replicas before the violation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replicas: Option<crate::replica_story::ReplicaStory>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct FindingDetails {
    name: String,
    impact: Option<String>,
    evidence: Option<String>,
    #[serde(default)]
    severity: Severity,
    /// The observed verdict and its excuses. Absent in records of earlier versions.
    #[serde(default)]
    standing: Option<Standing>,
    #[serde(flatten)]
    finding: Finding,
}

impl FindingDetails {
    fn of(result: &InvariantResult) -> Self {
        Self {
            name: result.name.clone(),
            impact: result.lost.clone(),
            evidence: result.explanation.clone(),
            severity: result.severity(),
            standing: Some(result.standing().clone()),
            finding: result.finding.clone(),
        }
    }

    fn add_to(self, result: &mut InvariantResult) {
        // A program that knows only the documented fields may have changed the verdict.
        let standing = self.standing.filter(|standing| standing.weigh().0 == result.verdict());
        result.restore(standing.unwrap_or_else(|| Standing::stored(result.verdict(), self.severity)));
        result.lost = self.impact;
        result.explanation = self.evidence;
        result.finding = self.finding;
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct FaultDetails {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    processes: Vec<String>,
    #[serde(default, skip_serializing_if = "LostWrites::is_empty")]
    lost_writes: LostWrites,
    /// How long the step was to last, if it has `for` or is a rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    planned_ns: Option<u64>,
    /// Whether the end of the load ended the step before that time had passed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    cut_short: bool,
    /// For a step of several parts that did not finish: the parts that are missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unfinished: Option<String>,
    /// The failure that has ended such a step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    failure: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    targets: Vec<FaultTarget>,
    /// The commands of RabbitMQ's tools that the step has run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    commands: Vec<crate::CommandRecord>,
}

impl From<RunResult> for StoredRecord {
    fn from(mut record: RunResult) -> Self {
        let figures = record.figures.take();
        let coverage = record.coverage.take();
        let cluster = record.cluster.take();
        let step_counts = mem::take(&mut record.step_counts);
        let replicas = record.replicas.take();

        let has_details = |result: &&InvariantResult| {
            result.explanation.is_some() || result.finding != Finding::default() || result.severity() != Severity::Fail
        };
        let findings = record.invariants.iter().filter(has_details).map(FindingDetails::of).collect();
        let set_aside = record.invariants.set_aside().iter().map(FindingDetails::of).collect();

        let faults = record.faults.iter().map(|fault| FaultDetails {
            processes: fault.processes.clone(),
            lost_writes: fault.lost_writes.clone(),
            planned_ns: fault.planned_ns,
            cut_short: fault.is_cut_short,
            unfinished: fault.unfinished.clone(),
            failure: fault.failure.clone(),
            targets: fault.targets.clone(),
            commands: fault.commands.clone(),
        });
        let details = Details {
            reasons: record.reasons().to_vec(),
            findings,
            set_aside,
            faults: faults.collect(),
            figures,
            coverage,
            cluster,
            step_counts,
            replicas,
        };
        Self { fields: record.into(), details: Some(details) }
    }
}

impl From<StoredRecord> for RunResult {
    fn from(stored: StoredRecord) -> Self {
        let mut record = Self::from(stored.fields);
        let Some(details) = stored.details else { return record };
        record.figures = details.figures;
        record.coverage = details.coverage;
        record.cluster = details.cluster;
        record.step_counts = details.step_counts;
        record.replicas = details.replicas;

        let is_unchanged = Verdict::of(&details.reasons) == record.verdict();
        let reasons = if is_unchanged { details.reasons } else { record.reasons().to_vec() };

        // Both lists have the same order. A known bug can have several results of one name.
        let mut results = record.invariants.to_vec();
        let mut remaining = results.iter_mut();
        for details in details.findings {
            if let Some(result) = remaining.find(|result| result.name == details.name) {
                details.add_to(result);
            }
        }

        let mut set_aside = Vec::new();
        for details in details.set_aside {
            let mut result = InvariantResult::holding(&details.name, "", 0, "");
            details.add_to(&mut result);
            set_aside.push(result);
        }
        record.invariants = Results::stored(results, reasons, set_aside);

        for (fault, details) in record.faults.iter_mut().zip(details.faults) {
            fault.processes = details.processes;
            fault.lost_writes = details.lost_writes;
            fault.planned_ns = details.planned_ns;
            fault.is_cut_short = details.cut_short;
            fault.unfinished = details.unfinished;
            fault.failure = details.failure;
            fault.targets = details.targets;
            fault.commands = details.commands;
        }
        record
    }
}
