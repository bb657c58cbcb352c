//! Gives the next step after a failure for which Ferret knows no fix.

use ferret_record::{InvariantVerdict, RunResult, Source, Verdict};

use super::point::Point;

/// Returns an instruction for the failed run of a point, without a full stop.
pub fn step_without_remedy(point: &Point, run: &RunResult) -> String {
    if point.is_of_broker() {
        return "Open the run's report, which shows what the replicas did".to_owned();
    }

    let group = &point.group;
    let read_output = format!("Add `--show-output` to the command that reproduces it, and read what {group} prints");
    let Some(failure) = run.violated().next() else {
        let mut undecided = run.invariants.iter().filter(|result| result.verdict() == InvariantVerdict::Undecided);
        return match undecided.next() {
            Some(result) => format!("The run's report says which evidence {} lacks, and how to supply it", result.name),
            None => format!("{read_output} after the fault"),
        };
    };

    if !failure.finding.data_lines.is_empty() {
        return format!(
            "Follow that row in the run's report, which has its writes with and without the fault, and see how {group} \
             handles the fault there. If the difference is intended, add its `ignore-data` line"
        );
    }
    match failure.finding.source {
        Source::Check => format!(
            "Print the `message_id` of the wrong data in the last line of {}, so that the report can follow that \
             message. {read_output} after the fault",
            failure.name
        ),
        _ => format!("{read_output} after the fault. The run's report has the events that violate {}", failure.name),
    }
}

/// Returns how to get past the run without faults, unless it has passed or was interrupted.
pub fn step_after_failed_start(run: &RunResult, has_processes: bool) -> Option<String> {
    if matches!(run.verdict(), Verdict::Pass | Verdict::Incomplete) {
        return None;
    }

    if !has_processes {
        return Some("The scenario's own timeline must pass, before Ferret adds a fault to it".to_owned());
    }

    let fix = "Fix that, and explore again. `--show-output` prints the output of your processes";
    let names: Option<Vec<_>> = run.violated().map(|result| result.finding_name()).collect();
    // Without its processes, an application has nothing to explore.
    let names = names.filter(|names| !names.is_empty() && !names.contains(&ferret_record::FindingName::Command));
    let Some(names) = names else { return Some(fix.to_owned()) };

    let severities = Vec::from_iter(names.iter().map(|name| format!("{name} = \"warn\"")));
    Some(format!(
        "{fix}. To explore despite it, add `{}` to `findings` under `[expect]`. Such findings then fail no point either",
        severities.join(", ")
    ))
}
