//! Formats the targets and values of a step, for messages and for scenario files.

use std::{fmt, time::Duration};

use warren_platform::NodeId;

use crate::Spread;

/// The nodes that a step targets, with a label for messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedTargets {
    /// The target nodes, without duplicates. They are sorted, except in a rolling restart.
    pub nodes: Vec<NodeId>,
    /// The nodes and their roles as shown to users, such as "n2 (leader of orders)".
    pub label: String,
    /// One explanation for each role that matched no node, such as "orders has no leader".
    pub unresolved: Vec<String>,
}

impl ResolvedTargets {
    /// Returns the nodes of `cluster` that are not targets.
    pub(super) fn others(&self, cluster: &[NodeId]) -> Vec<NodeId> {
        cluster.iter().copied().filter(|node| !self.nodes.contains(node)).collect()
    }

    /// Splits the nodes of `cluster` that are not targets into two halves.
    pub fn other_halves(&self, cluster: &[NodeId]) -> [Vec<NodeId>; 2] {
        let others = self.others(cluster);
        let (one, two) = others.split_at(others.len() / 2);
        [one.to_vec(), two.to_vec()]
    }
}

impl fmt::Display for ResolvedTargets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.label)
    }
}

/// Targets as quoted TOML strings. A single target is displayed as a string, and several as a list.
pub(crate) struct TomlTargets(pub(crate) Vec<String>);

impl TomlTargets {
    pub(super) fn list(&self) -> String {
        format!("[{}]", self.0.join(", "))
    }
}

impl fmt::Display for TomlTargets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [target] = &self.0[..] { f.write_str(target) } else { f.write_str(&self.list()) }
    }
}

/// Formats a fraction as a percentage, such as "12.5 %".
pub(super) fn percent(share: f64) -> String {
    format!("{} %", (share * 1e6).round() / 1e4)
}

/// Formats nodes as a list, such as "n1, n3".
pub fn format_nodes(nodes: &[NodeId]) -> String {
    match nodes {
        [] => "no node".to_owned(),
        nodes => nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
    }
}

/// Formats a duration in scenario syntax, such as "6s", "1.5s" or "2min". Durations above 1 ms are rounded to
/// milliseconds.
pub fn format_duration(time: Duration) -> String {
    const MILLI: u128 = 1_000_000;
    let nanos = time.as_nanos();
    let (unit, name) = match nanos {
        0 => return "0s".into(),
        _ if nanos.is_multiple_of(3_600_000 * MILLI) => (3_600_000 * MILLI, "h"),
        _ if nanos.is_multiple_of(60_000 * MILLI) => (60_000 * MILLI, "min"),
        _ => return format!("{:?}", round_to_millis(time)),
    };
    format!("{}{name}", nanos / unit)
}

/// Rounds to the nearest millisecond. Durations below 1 ms are unchanged.
fn round_to_millis(time: Duration) -> Duration {
    let milli = Duration::from_millis(1);
    if time < milli {
        time
    } else {
        Duration::from_millis((time + milli / 2).as_millis().try_into().unwrap_or(u64::MAX))
    }
}

pub(super) fn format_range(spread: &Spread<Duration>) -> String {
    if spread.min == spread.max {
        format_duration(spread.min)
    } else {
        format!("{}..{}", format_duration(spread.min), format_duration(spread.max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_in_scenario_syntax() {
        let text = |millis: u64| format_duration(Duration::from_millis(millis));
        assert_eq!([text(6_000), text(1_500), text(200), text(120_000)], ["6s", "1.5s", "200ms", "2min"]);
        assert_eq!(format_duration(Duration::from_nanos(3_482_910_023)), "3.483s");
        assert_eq!(format_duration(Duration::from_micros(250)), "250µs");
    }
}
