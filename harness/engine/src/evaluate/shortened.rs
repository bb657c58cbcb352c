//! Finds the steps that did not last as long as the scenario says.

use std::time::Duration;

use ferret_events::nanos;
use ferret_record::{FaultRecord, InvariantResult};
use ferret_scenario::{Scenario, faults::format_duration};

/// A step may begin a little late, so a shortfall below this share of its length is not reported.
const SHORTFALL_DIVISOR: u64 = 50;

/// Adds to the effect of each such step what is missing. `load_ended_ns` is the time of the heal.
pub(super) fn mark(faults: &mut [FaultRecord], load_ended_ns: Option<u64>, scenario: &Scenario) {
    for fault in faults {
        if let Some(lasted) = load_ended_ns.and_then(|end| lasted_if_cut_short(fault, end, scenario.run.tick)) {
            fault.is_cut_short = true;
            fault.effect += &format!("; cut short by the end of the load, {}", describe_length(fault, lasted));
        }
        if let Some(missing) = fault.unfinished.as_ref().filter(|_| fault.began_ns.is_some()) {
            fault.effect += &format!("; {missing}");
        }
    }
}

/// Describes the first step of the file that was cut short and has no `may-miss`.
pub(super) fn describe(faults: &[FaultRecord]) -> Option<String> {
    let first = faults.iter().find(|fault| fault.is_cut_short && !fault.may_miss && fault.written_at().is_some())?;
    let lasted = first.ended_ns?.saturating_sub(first.began_ns?);
    Some(format!(
        "{} was cut short, {}. Raise `duration`, or shorten the step",
        first.label(),
        describe_length(first, lasted)
    ))
}

pub(super) fn warning(explanation: String) -> InvariantResult {
    let lost = "the end of the load cut a step short".to_owned();
    InvariantResult::warning("step-cut-short", "each step lasts as long as the scenario says", lost, explanation)
}

fn lasted_if_cut_short(fault: &FaultRecord, load_ended_ns: u64, tick: Duration) -> Option<u64> {
    let planned = fault.planned_ns.filter(|_| fault.unfinished.is_none())?;
    let ended = fault.ended_ns?;
    let lasted = ended.saturating_sub(fault.began_ns?);

    let tolerance = (2 * nanos(tick)).max(planned / SHORTFALL_DIVISOR);
    let ended_with_load = ended.saturating_add(nanos(tick)) >= load_ended_ns;
    (ended_with_load && planned.saturating_sub(lasted) > tolerance).then_some(lasted)
}

fn describe_length(fault: &FaultRecord, lasted_ns: u64) -> String {
    let lasted = Duration::from_millis(lasted_ns / 1_000_000);
    let planned = Duration::from_millis(fault.planned_ns.unwrap_or_default() / 1_000_000);
    format!("after {} of {}", format_duration(lasted), format_duration(planned))
}
