//! The tables of a run: faults, chaos points, latency, messages, thresholds, `sometimes` conditions and the scenario.

use ferret_record::{FaultRecord, FaultTarget, RunResult};
use maud::{Markup, html};

use super::{column, fault_id, icon, number_column, prose::prose};
use crate::{
    Quantiles,
    quantity::{count, duration, instant_short, plural, size},
};

/// With more faults than this, the table scrolls vertically.
const FAULTS_VISIBLE_MAX: usize = 16;

/// Lists each fault with its times and its measured effect.
pub(super) fn faults(run: &RunResult, number: usize) -> Markup {
    if run.faults.is_empty() {
        return html! { section { h3 { "No faults were scripted" } } };
    }
    let effective = run.faults.iter().filter(|fault| fault.bit).count();
    let shortened = run.faults.iter().filter(|fault| fault.is_cut_short || fault.unfinished.is_some()).count();
    let title = match run.faults.len() {
        all if all == effective && shortened > 0 => format!("{shortened} of {} ended early", plural(all, "fault")),
        1 if effective == 1 => "The fault took effect".to_owned(),
        2 if effective == 2 => "Both faults took effect".to_owned(),
        all if all == effective => format!("All {all} faults took effect"),
        all => format!("{} of {} had no effect", all - effective, plural(all, "fault")),
    };
    html! {
        section {
            h3 { (title) }
            div.scroll.tall[run.faults.len() > FAULTS_VISIBLE_MAX] { table {
                thead { tr {
                    @for label in ["Step", "Fault", "From", "To", "Effect", "Status", "Scenario"] { (column(label)) }
                } }
                tbody { @for (position, fault) in (1..).zip(&run.faults) { (fault_row(position, fault, number)) } }
            } }
        }
    }
}

/// Lists what happened to each target, if that says more than the fault's row.
fn targets(fault: &FaultRecord) -> Markup {
    let is_measured = |target: &FaultTarget| !target.strengths.is_empty() || Some(target.began_ns) != fault.began_ns;
    if !fault.targets.iter().any(is_measured) {
        return html! {};
    }
    html! {
        details.targets {
            summary { (plural(fault.targets.len(), "target")) }
            ul { @for target in &fault.targets {
                li {
                    b { (target.name) } " from " (instant_short(target.began_ns))
                    " to " (target.ended_ns.map_or("the end".to_owned(), instant_short))
                    @if !target.strengths.is_empty() { ": " (target.strengths.join(", then ")) }
                    @if let Some(effect) = &target.effect { "; " (effect) }
                }
            } }
        }
    }
}

fn commands(fault: &FaultRecord) -> Markup {
    html! {
        @for command in &fault.commands {
            details open[command.exit_code != Some(0)] {
                summary { code { (command.line) } " on " (command.node) " " (command.ending()) }
                pre { (if command.output.is_empty() { "(no output)" } else { &command.output }) }
            }
        }
    }
}

fn fault_row(position: usize, fault: &FaultRecord, number: usize) -> Markup {
    let (tone, word) = match (fault.bit, fault.may_miss) {
        (true, false) if fault.unfinished.is_some() => ("bad", "did not finish"),
        (true, true) if fault.unfinished.is_some() => ("void", "unfinished, may miss"),
        (true, _) if fault.is_cut_short => ("void", "cut short"),
        (true, _) => ("good", "had effect"),
        (false, true) => ("void", "none, may miss"),
        (false, false) => ("bad", "no effect"),
    };
    let at = |ns: Option<u64>, missing: &str| ns.map_or(missing.to_owned(), instant_short);
    let description = &fault.description;
    html! {
        tr id=(fault_id(number, position)) {
            td {
                button.number.missed[!fault.bit] type="button" data-fault=(position) title="Show in the timeline" {
                    (fault.step)
                }
            }
            td.what { b { (fault.kind) } " " (prose(description)) }
            td.r { (at(fault.began_ns, "never")) }
            td.r { (at(fault.ended_ns, if fault.began_ns.is_some() { "end" } else { "" })) }
            td.what { (prose(&fault.effect_text())) (commands(fault)) (targets(fault)) }
            (status_cell(tone, word))
            td {
                @if let Some(line) = fault.written_at() { a href={ "#" (line_id(number, line)) } { "line " (line) } }
                @else { span.faint { "requested during the run" } }
            }
        }
    }
}

/// Lists how often each chaos point was reached and how often it fired.
pub(super) fn chaos(run: &RunResult) -> Markup {
    if run.chaos.is_empty() {
        return Markup::default();
    }
    let fired: u64 = run.chaos.iter().map(|point| point.fired).sum();
    let points = run.chaos.iter().filter(|point| point.fired > 0).count();
    html! {
        section {
            h3 {
                "Chaos: fired " (count(fired)) @if fired == 1 { " time" } @else { " times" }
                " at " (points) " of " (plural(run.chaos.len(), "point"))
            }
            div.scroll { table {
                thead { tr {
                    (column("Point")) (column("Effect")) (number_column("Fired")) (number_column("Reached"))
                } }
                tbody {
                    @for point in &run.chaos {
                        tr class=[(point.fired == 0).then_some("faint")] {
                            th scope="row" { (point.point) }
                            td.what { (prose(&point.sentence)) }
                            td.r { (count(point.fired)) }
                            td.r { (count(point.asked)) }
                        }
                    }
                }
            } }
        }
    }
}

/// Latency over the whole run.
pub(super) fn quantiles(run: &RunResult) -> Markup {
    let latency = &run.latency;
    let due_to_confirm = run.figures.as_ref().and_then(|figures| figures.worst(|queue| queue.due_to_confirm));
    let has_several_queues = run.figures.as_ref().is_some_and(|figures| figures.queues.len() > 1);
    let mut queues = run.figures.iter().flat_map(|figures| &figures.queues);
    let has_unended_waits = queues.any(|queue| queue.unended_confirm.or(queue.unended_due_to_confirm).is_some());
    let recovery = match (latency.recovery_measured, latency.not_recovered) {
        (false, _) => "not measured".to_owned(),
        (true, false) => duration(latency.recovery_max_ns),
        (true, true) => format!("not recovered {} later, when the load ended", duration(latency.recovery_max_ns)),
    };
    html! {
        section {
            h3 { "Latency over the whole run" @if has_several_queues { ", of the slowest queue" } }
            div.scroll { table {
                thead { tr { th {} @for label in ["p50", "p90", "p99", "max", "count"] { (number_column(label)) } } }
                tbody {
                    @if due_to_confirm.is_some() { (quantile_row("Due time to confirm", due_to_confirm)) }
                    (quantile_row("Publish to confirm", latency.confirm))
                    (quantile_row("Publish to delivery", latency.end_to_end))
                }
            } }
            p.caption {
                @if has_unended_waits {
                    "The times to confirm are lower bounds: the load ended while publishers were waiting. "
                }
                "Longest time without service: "
                b { (duration(latency.unavailable_max_ns)) }
                @if let Some(queue) = &latency.unavailable_max_queue { " (" (queue) ")" }
                @if latency.unended_ns.is_some() { ", or more: the load ended during an outage" }
                ". Longest recovery after a fault: " b { (recovery) }
                @if let Some(queue) = &latency.recovery_max_queue { " (" (queue) ")" }
                "."
            }
        }
    }
}

fn quantile_row(name: &str, quantiles: Option<Quantiles>) -> Markup {
    html! {
        tr {
            th scope="row" { (name) }
            @if let Some(q) = quantiles {
                @for value in [q.p50_ns, q.p90_ns, q.p99_ns, q.max_ns] { td.r { (duration(value)) } }
                td.r { (count(q.count)) }
            } @else {
                td.faint colspan="5" { "nothing to measure" }
            }
        }
    }
}

/// Peak disk usage, memory usage and queue depth.
pub(super) fn growth(run: &RunResult) -> Markup {
    let Some(growth) = &run.growth else { return Markup::default() };
    let row = |name: &str, peak: String, note: String| {
        html! { tr { th scope="row" { (name) } td.r { (peak) } td.faint { (note) } } }
    };
    // Runs on real processes measure whole nodes.
    let (disk, memory) = match run.broker_label() {
        Some(_) => ("all stored data, sampled each second", "all processes, sampled each second"),
        None => ("log and snapshots", "messages only"),
    };
    let queue = &growth.queue_depth_max_queue;
    html! {
        section {
            h3 { "Peak resource usage" }
            table.figures { tbody {
                (row("disk", size(growth.disk_max_bytes), format!("on {}, {disk}", growth.disk_max_node)))
                @if let Some(bytes) = growth.memory_max_bytes {
                    (row("memory", size(bytes), format!("on {}, {memory}", growth.memory_max_node)))
                }
                @if !queue.is_empty() {
                    (row("queue", count(growth.queue_depth_max), format!("messages in {queue}, including unacked")))
                }
            } }
        }
    }
}

/// Message counts by outcome.
pub(super) fn messages(run: &RunResult) -> Markup {
    let m = &run.messages;
    let rows: [(&str, u64, &str); 9] = [
        ("published", m.published, "attempts written to a socket"),
        ("confirmed", m.confirmed, ""),
        ("nacked", m.nacked, ""),
        ("returned", m.returned, ""),
        ("unknown", m.unknown, "no answer before the connection was lost"),
        ("delivered", m.delivered, "redeliveries, gets and drain included"),
        ("redelivered", m.redelivered, ""),
        ("settled", m.settled, "acks, rejects, nacks"),
        ("drained", m.drained, "found by the final drain"),
    ];
    html! {
        section {
            h3 { "Messages" }
            table.figures { tbody {
                @for (name, n, note) in rows {
                    tr class=[(n == 0).then_some("faint")] {
                        th scope="row" { (name) } td.r { (count(n)) } td.faint { (note) }
                    }
                }
            } }
        }
    }
}

pub(super) fn thresholds(run: &RunResult) -> Markup {
    if run.thresholds.is_empty() {
        return Markup::default();
    }
    let crossed = run.thresholds.iter().filter(|threshold| !threshold.held).count();
    let title = match crossed {
        0 => "All thresholds held".to_owned(),
        n => format!("{} crossed", plural(n, "threshold")),
    };
    html! {
        section {
            h3 { (title) }
            div.scroll { table {
                thead { tr { (column("Threshold")) (number_column("Measured")) (number_column("Limit")) (column("")) } }
                tbody {
                    @for threshold in &run.thresholds {
                        tr {
                            th scope="row" { (threshold.name) }
                            td.r { (threshold.measured.as_deref().unwrap_or("nothing to measure")) }
                            td.r { (threshold.limit) }
                            (if threshold.held { status_cell("good", "held") } else { status_cell("bad", "crossed") })
                        }
                    }
                }
            } }
        }
    }
}

pub(super) fn sometimes(run: &RunResult) -> Markup {
    if run.sometimes.is_empty() {
        return Markup::default();
    }
    let missing = run.sometimes.iter().filter(|s| s.required && s.count == 0).count();
    let title = match missing {
        0 => "All required “sometimes” conditions were reached".to_owned(),
        n => format!("{} not reached", plural(n, "required “sometimes” condition")),
    };
    html! {
        section {
            h3 { (title) }
            div.scroll { table {
                thead { tr { (column("Sometimes")) (number_column("Times")) (column("")) } }
                tbody {
                    @for condition in &run.sometimes {
                        tr {
                            th scope="row" { (condition.name) }
                            td.r { (count(condition.count)) }
                            (match (condition.count, condition.required) {
                                (0, true) => status_cell("bad", "never, required"),
                                (0, false) => status_cell("void", "never"),
                                (_, true) => status_cell("good", "reached, required"),
                                (_, false) => status_cell("good", "reached"),
                            })
                        }
                    }
                }
            } }
        }
    }
}

/// The source of the scenario, with links from its steps to the fault table.
pub(super) fn scenario(run: &RunResult, number: usize) -> Markup {
    let scenario = &run.scenario;
    html! {
        section.scenario {
            h3 { "The scenario" }
            p { (scenario.description) " " @for tag in &scenario.tags { span.tagname { (tag) } } }
            p.caption { code { (scenario.path) } }
            div.scroll.source tabindex="0" { table { tbody {
                @for (line, text) in (1..).zip(scenario.text.lines()) { (source_row(run, line, text, number)) }
            } } }
        }
    }
}

fn source_row(run: &RunResult, line: u32, text: &str, number: usize) -> Markup {
    let mut steps: Vec<_> = (1..).zip(&run.faults).filter(|(_, fault)| fault.line == line).collect();
    steps.dedup_by_key(|(_, fault)| fault.step);
    let marked = !steps.is_empty();
    html! {
        tr id=[marked.then(|| line_id(number, line))] class=[marked.then_some("marked")] {
            td.ln { (line) }
            td.mk {
                @for (position, fault) in steps {
                    a.number.missed[!fault.bit] href={ "#" (fault_id(number, position)) }
                        aria-label={ "fault " (fault.step) } { (fault.step) }
                }
            }
            td { (text) }
        }
    }
}

fn line_id(run_number: usize, line: u32) -> String {
    format!("run-{run_number}-line-{line}")
}

fn status_cell(tone: &str, label: &str) -> Markup {
    html! { td.state.(tone) { (icon(tone)) (label) } }
}
