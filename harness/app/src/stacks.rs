//! The instants of a simulated run at which a replay can take the stacks of its processes.

use ferret_record::{FaultRecord, FindingName, InvariantResult, InvariantVerdict, RunResult, Verdict};
use ferret_scenario::Scenario;

/// Each instant costs one replay, so only this many faults get stacks.
const FAULTS_MAX: usize = 3;
const PROCESSES_MAX: usize = 8;

/// Returns whether a stuck process can cause the finding.
fn may_be_of_stuck_process(finding: FindingName) -> bool {
    use ferret_record::FindingName::*;
    match finding {
        Channels | Finishes | Publishes | Resumes | Retries | Returns | Stalls | Throughput | Unacked | Unconsumed => {
            true
        }
        Acks | Command | Confirms | Crashes | Deprecated | Differences | Drops | Durability | Effects | Order => false,
        Patience | Poison | Repeats | Routing | Subscribers | Tags | Transient | BrokerCrashes | LimitReversed => false,
    }
}

/// An instant of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StackPoint {
    /// The fault whose trigger fired, or that began. `None` is the end, before Ferret stops the processes.
    pub fault: Option<u32>,
    pub at_ns: u64,
    /// The hash of the trace up to this instant.
    pub trace_hash: u64,
    /// The process whose event fired the trigger.
    pub trigger: Option<String>,
    /// The processes that were running.
    pub processes: Vec<String>,
}

/// Selects the instants that can explain a failed run, and the processes at each, most relevant first.
pub fn points_of_failure(record: &RunResult, scenario: &Scenario, points: &[StackPoint]) -> Vec<StackPoint> {
    if !matches!(record.verdict(), Verdict::Violated | Verdict::Threshold | Verdict::Undecided) {
        return Vec::new();
    }
    // The programs that Ferret supplies, such as a load or a ready-made server, have none of the user's code.
    let (supplied, own): (Vec<_>, Vec<_>) =
        scenario.application.processes.iter().partition(|process| process.command.internal_verb().is_some());
    let supplied: Vec<_> = supplied.into_iter().flat_map(|process| process.instances()).collect();
    let under_test = own.into_iter().filter(|process| process.role.is_under_test());
    let under_test: Vec<_> = under_test.flat_map(|process| process.instances()).collect();
    let mut chosen = Vec::new();
    let mut involved = Vec::new();
    for point in points.iter().rev() {
        let Some(fault) = point.fault.and_then(|fault| record.faults.get(fault as usize)) else { continue };
        if fault.bit && chosen.len() < FAULTS_MAX {
            let names = processes_of_fault(scenario, fault, point.trigger.as_ref());
            chosen.insert(0, narrowed(point, if names.is_empty() { &under_test } else { &names }));
            involved.extend(names.into_iter().filter(|name| under_test.contains(name)));
        }
    }
    let findings: Vec<_> = record.invariants.iter().filter(|result| suggests_stuck_process(scenario, result)).collect();
    if !findings.is_empty() {
        let named = under_test.iter().filter(|name| findings.iter().any(|finding| names_process(finding, name)));
        let suspects: Vec<_> = named.chain(&involved).chain(&under_test).cloned().collect();
        chosen.extend(points.iter().find(|point| point.fault.is_none()).map(|end| narrowed(end, &suspects)));
    }
    chosen.iter_mut().for_each(|point| point.processes.retain(|name| !supplied.contains(name)));
    chosen.retain(|point| !point.processes.is_empty());
    chosen
}

/// Returns the process that fired a fault's trigger, and those that the fault names.
fn processes_of_fault(scenario: &Scenario, fault: &FaultRecord, trigger: Option<&String>) -> Vec<String> {
    let step = scenario.steps.iter().find(|step| step.number == fault.step);
    let target = step.and_then(|step| step.action.of_process()?.process.clone());
    let group = scenario.application.processes.iter().find(|process| Some(&process.name) == target.as_ref());
    let mut targets = group.map_or_else(|| Vec::from_iter(target), |group| group.instances());
    // A fault that names the group of its trigger's process hits only that process.
    if trigger.is_some_and(|name| targets.contains(name)) {
        targets.clear();
    }
    trigger.cloned().into_iter().chain(targets).collect()
}

fn suggests_stuck_process(scenario: &Scenario, result: &InvariantResult) -> bool {
    let is_check = scenario.application.checks.iter().any(|check| check.name == result.name);
    let has_failed = matches!(result.verdict(), InvariantVerdict::Violated | InvariantVerdict::Undecided);
    (has_failed || result.is_warning()) && (is_check || result.finding_name().is_some_and(may_be_of_stuck_process))
}

/// The witness of a check also has the processes that handled a message correctly, so it does not count.
fn names_process(finding: &InvariantResult, process: &str) -> bool {
    finding.finding_name().is_some_and(may_be_of_stuck_process)
        && finding.witness.iter().any(|event| event.who == process)
}

/// Keeps the running processes among `names`, in that order.
fn narrowed(point: &StackPoint, names: &[String]) -> StackPoint {
    let mut processes = Vec::new();
    for name in names.iter().filter(|name| point.processes.contains(name)) {
        if !processes.contains(name) && processes.len() < PROCESSES_MAX {
            processes.push(name.clone());
        }
    }
    StackPoint { processes, ..point.clone() }
}
