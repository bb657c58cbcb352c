//! The logs of RabbitMQ nodes on a run's page: a table, and the data from which the script draws a lane for each node.

use ferret_record::RunResult;
use maud::{Markup, html};
use serde_json::{Value, json};

use super::time_link;
use crate::{
    escape::json_in_script,
    node_log::{NodeLine, Topic, shortened},
    quantity::plural,
};

const LINES_MAX: usize = 2_000;
/// The report of a crash can have megabytes.
const TEXT_CHARACTERS_MAX: usize = 1_000;

pub(super) fn section(run: &RunResult, all: &[NodeLine]) -> Markup {
    if all.is_empty() {
        return Markup::default();
    }
    let shown = select(all);
    let lanes: Vec<Value> = run.timeline.nodes.iter().map(|node| lane(run, node, &shown)).collect();
    html! {
        section { details.fold #node-log open {
            summary { h3 { "Logs of the nodes: " (shown.len()) " of " (plural(all.len(), "line")) } }
            div.scroll tabindex="0" { table { tbody {
                @for (row, line) in shown.iter().enumerate() {
                    tr.faint[!line.is_notable()] id={ "output-" (line.node) "-" (row) } {
                        td.r { (time_link(line.at_ns)) }
                        th scope="row" { (line.node) }
                        td { (line.level) }
                        td { samp { (shortened(&line.text, TEXT_CHARACTERS_MAX)) } }
                    }
                }
            } } }
            p.caption { "The run's folder has all lines in " code { "nodes/" } ", if it has kept its history." }
        } }
        script #node-lanes type="application/json" { (json_in_script(&json!(lanes))) }
    }
}

/// Keeps the most important lines, in time order. Of the boot, it keeps only errors.
fn select(all: &[NodeLine]) -> Vec<&NodeLine> {
    let is_wanted = |line: &NodeLine| line.at_ns > 0 || line.topic() == Some(Topic::Error);
    let mut lines: Vec<(usize, &NodeLine)> = all.iter().enumerate().filter(|(_, line)| is_wanted(line)).collect();
    lines.sort_by_cached_key(|(_, line)| (!line.is_notable(), line.topic()));
    lines.truncate(LINES_MAX);
    lines.sort_by_key(|(position, _)| *position);
    lines.into_iter().map(|(_, line)| line).collect()
}

/// Describes a node like a process of an application: its lives, and a mark for each notable line.
fn lane(run: &RunResult, node: &str, shown: &[&NodeLine]) -> Value {
    let mut lives = Vec::new();
    let mut started = Some(0);
    for down in run.timeline.down.iter().filter(|down| down.node == node) {
        lives.extend(started.map(|from| json!({ "from_ns": from, "to_ns": down.from_ns, "end": down.how })));
        started = down.to_ns;
    }
    lives.extend(started.map(|from| json!({ "from_ns": from, "to_ns": null, "end": null })));
    let mark = |(row, line): (usize, &&NodeLine)| {
        let colour = match line.topic()? {
            Topic::Error => "bad",
            Topic::Cluster => "n0",
            Topic::Warning => "warn",
        };
        Some(json!({ "at_ns": line.at_ns, "text": line.summary(), "level": line.level, "colour": colour, "row": row }))
    };
    let marks: Vec<Value> = shown.iter().enumerate().filter(|(_, line)| line.node == node).filter_map(mark).collect();
    json!({ "name": node, "lives": lives, "output": marks })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_error_displaces_ordinary_lines_and_the_boot_is_omitted() {
        let line = |at_ns, level: &str| NodeLine {
            at_ns,
            node: "n1".to_owned(),
            level: level.to_owned(),
            text: String::new(),
        };
        let mut all: Vec<NodeLine> = (0..5_000).map(|at_ns| line(at_ns, "INFO")).collect();
        all.push(line(9_000, "ERROR"));
        let shown = select(&all);
        assert_eq!((shown.len(), shown[0].at_ns, shown[LINES_MAX - 1].at_ns), (LINES_MAX, 1, 9_000));
    }
}
