//! The nodes and queues of a RabbitMQ cluster after the timeline, beside their state at the start.

use std::collections::BTreeSet;

use ferret_record::{ClusterState, ClusterStates, ReportedNode, ReportedQueue, RunResult};
use maud::{Markup, html};

/// A longer table scrolls.
const ROWS_VISIBLE_MAX: usize = 12;

/// A node or a queue. A state is `None` if the cluster did not have it then.
struct Row {
    name: String,
    start: Option<String>,
    end: Option<String>,
}

pub(super) fn section(run: &RunResult) -> Markup {
    let Some(ClusterStates { start, end: Some(end), repairs }) = &run.cluster else { return html! {} };
    let mut rows = node_rows(start, end);
    rows.extend(queue_rows(start, end));

    let changed = rows.iter().filter(|row| row.start != row.end).count();
    let title =
        if changed == 0 { "The cluster ended as it began" } else { "The cluster before and after the timeline" };
    html! {
        section {
            h3 { (title) }
            div.scroll.tall[rows.len() > ROWS_VISIBLE_MAX] { table {
                thead { tr { th scope="col" { "Name" } th scope="col" { "At the start" } th scope="col" { "At the end" } } }
                tbody { @for row in &rows { (table_row(row)) } }
            } }
            p.caption {
                "The nodes reported the end when the timeline's own faults were over. "
                @if repairs.is_empty() { "Ferret changed nothing for its final drain." }
                @else { "For its final drain, Ferret then " (repairs.join(", ")) "." }
            }
        }
    }
}

fn table_row(row: &Row) -> Markup {
    html! {
        tr {
            td.what { b { (row.name) } }
            td.what { (row.start.as_deref().unwrap_or("absent")) }
            td.what {
                @if row.start == row.end { span.faint { "unchanged" } }
                @else { (row.end.as_deref().unwrap_or("absent")) }
            }
        }
    }
}

fn node_rows(start: &ClusterState, end: &ClusterState) -> Vec<Row> {
    let names: BTreeSet<&String> = start.nodes.iter().chain(&end.nodes).map(|node| &node.name).collect();
    let mut rows = Vec::new();
    for name in names {
        let describe = |state: &ClusterState| state.nodes.iter().find(|node| node.name == *name).map(describe_node);
        rows.push(Row { name: name.clone(), start: describe(start), end: describe(end) });
    }
    rows
}

fn queue_rows(start: &ClusterState, end: &ClusterState) -> Vec<Row> {
    let added = end.queues.iter().filter(|queue| start.queue_like(queue).is_none());
    let mut rows = Vec::new();
    for queue in start.queues.iter().chain(added) {
        let describe = |state: &ClusterState| state.queue_like(queue).map(describe_queue);
        let place = if queue.vhost == "/" { String::new() } else { format!(" in {}", queue.vhost) };
        rows.push(Row { name: format!("queue {}{place}", queue.name), start: describe(start), end: describe(end) });
    }
    rows
}

fn describe_node(node: &ReportedNode) -> String {
    let mut parts = vec![format!("{}, RabbitMQ {}", node.service.label(), node.version)];
    parts.extend(node.store.map(|store| store.name().to_owned()));
    parts.extend(node.boot_failure.as_ref().map(|reason| format!("its boot failed: {reason}")));

    let lists = [
        ("members", &node.members),
        ("partitioned from", &node.partitions),
        ("alarms:", &node.alarms),
        ("disabled feature flags:", &node.disabled_flags),
    ];
    for (label, names) in lists {
        if !names.is_empty() {
            parts.push(format!("{label} {}", names.join(", ")));
        }
    }
    parts.join("; ")
}

fn describe_queue(queue: &ReportedQueue) -> String {
    let mut parts = vec![format!("{} on {}", queue.kind.name(), queue.replicas.join(", "))];
    let stopped: Vec<&str> = queue.replicas.iter().filter(|it| !queue.running.contains(it)).map(|it| &**it).collect();
    if !stopped.is_empty() {
        parts.push(format!("not running on {}", stopped.join(", ")));
    }

    if !queue.exchanges.is_empty() {
        parts.push(format!("bound to {}", queue.exchanges.join(", ")));
    }
    parts.extend(queue.policy.as_ref().map(|name| format!("policy {name}")));
    parts.extend(queue.settings.iter().map(|(key, value)| format!("{key} {value}")));
    parts.join("; ")
}
