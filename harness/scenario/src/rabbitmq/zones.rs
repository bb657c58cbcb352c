//! `[cluster] zones`: the values of the node tags by which RabbitMQ places the replicas of a quorum queue.

use std::collections::{BTreeMap, BTreeSet};

use warren_platform::NodeId;

use super::{ANY_RELEASE, conf};
use crate::{
    Scenario,
    check::Checker,
    file::ClusterTable,
    write::{line, list, quoted},
};

pub(crate) const PLACEMENT_TAG_KEY: &str = "quorum_queue.member_placement_tag";
/// Every node gets this tag, because Ferret does not know beforehand which one an application declares.
const USUAL_TAG: &str = "zone";

impl Scenario {
    /// Returns the names of the node tags that have a node's zone as their value.
    pub fn zone_tags(&self) -> BTreeSet<String> {
        let mut tags = BTreeSet::from([USUAL_TAG.to_owned()]);
        tags.extend(conf::find(&self.rabbitmq_conf, PLACEMENT_TAG_KEY).map(|setting| setting.value().to_owned()));
        for queue in &self.queues {
            tags.extend(queue.exported.as_ref().and_then(|it| it.settings(queue.kind, ANY_RELEASE).placement_tag));
        }
        tags.retain(|tag| is_plain(tag));
        tags
    }
}

impl Checker<'_> {
    pub(super) fn zones(&mut self, cluster: &ClusterTable) -> BTreeMap<NodeId, String> {
        let mut zones = BTreeMap::new();
        let Some(at) = &cluster.zones.0 else { return zones };
        let all = Vec::from_iter((1..=cluster.nodes.or(0) + cluster.spares.or(0)).take(NODES_MAX).map(NodeId));

        for (zone, names) in &at.value {
            for name in names {
                let mistake = match all.iter().find(|node| node.to_string() == *name) {
                    _ if !is_plain(zone) => "a zone's name can have only letters, digits, `-` and `_`".to_owned(),
                    None => format!("the cluster has no node `{name}`"),
                    Some(node) if zones.insert(*node, zone.clone()).is_some() => format!("{node} is listed twice"),
                    Some(_) => continue,
                };
                let help = "write each node once, as in `zones = { a = [\"n1\", \"n2\"], b = [\"n3\"] }`";
                self.problems.add(&at.span, "invalid zones", mistake, Some(help.to_owned()));
            }
        }
        zones
    }
}

/// Seven nodes and four spares. A larger number is reported with its own key.
const NODES_MAX: usize = 11;

/// Returns whether the text can stand in a line of `rabbitmq.conf` without quotes.
fn is_plain(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
}

pub(crate) fn write(zones: &BTreeMap<NodeId, String>, out: &mut String) {
    let mut nodes_by_zone: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (node, zone) in zones {
        nodes_by_zone.entry(zone).or_default().push(node.to_string());
    }
    if !nodes_by_zone.is_empty() {
        let entries = nodes_by_zone.iter().map(|(zone, nodes)| format!("{} = {}", quoted(zone), list(nodes)));
        line(out, "zones", format!("{{ {} }}", Vec::from_iter(entries).join(", ")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(zones: &str) -> Result<Scenario, String> {
        let text = format!("version = 1\nname = 's'\nrun.duration = '1s'\ncluster = {{ nodes = 3, zones = {zones} }}");
        Scenario::parse_for_application("s.toml", &text).map_err(|problems| problems[0].label().to_owned())
    }

    #[test]
    fn each_node_has_at_most_one_zone() {
        assert_eq!(parse("{ a = ['n1', 'n2'], b = ['n3'] }").unwrap().rabbitmq.zones[&NodeId(3)], "b");
        assert_eq!(parse("{ a = ['n1'], b = ['n1'] }").unwrap_err(), "n1 is listed twice");
        assert_eq!(parse("{ a = ['n4'] }").unwrap_err(), "the cluster has no node `n4`");
    }
}
