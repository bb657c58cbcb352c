//! Records the leader of each queue over time, for the report.
//!
//! It copies the view that resolves targets such as `leader:orders`, and sends no extra requests. The spans are
//! added to the record after the verdict, so no checker sees them.

use std::collections::BTreeMap;

use ferret_events::{ClusterView, Nanos};
use ferret_record::LeaderSpan;
use warren_platform::NodeId;

#[derive(Default)]
pub struct LeaderSpans {
    spans: Vec<LeaderSpan>,
    /// By queue: its leader, and the index of the span that has not ended.
    open: BTreeMap<String, (NodeId, usize)>,
}

impl LeaderSpans {
    /// Records the changes since the last call. A stale reply can name a node that is `down`, which leads nothing.
    pub fn sample(&mut self, view: &ClusterView, down: &[NodeId], now: Nanos) {
        for queue in view.queues() {
            let leader = view.leader(queue).filter(|node| !down.contains(node));
            if leader == self.open.get(queue).map(|(node, _)| *node) {
                continue;
            }
            if let Some((_, index)) = self.open.remove(queue) {
                self.spans[index].to_ns = Some(now.0);
            }
            if let Some(node) = leader {
                self.open.insert(queue.to_owned(), (node, self.spans.len()));
                let group = queue.to_owned();
                let node = node.to_string();
                self.spans.push(LeaderSpan { group, term: 0, node, from_ns: now.0, to_ns: None });
            }
        }
    }

    /// Returns the spans that last beyond `zero`, with times relative to it.
    pub fn since(&self, zero: Nanos) -> Vec<LeaderSpan> {
        let rebase = |at: u64| at.saturating_sub(zero.0);
        let spans = self.spans.iter().filter(|span| span.to_ns.is_none_or(|to| to > zero.0)).cloned();
        spans.map(|span| LeaderSpan { from_ns: rebase(span.from_ns), to_ns: span.to_ns.map(rebase), ..span }).collect()
    }
}

#[cfg(test)]
mod tests {
    use warren_platform::{GroupMembers, Members, Term};

    use super::*;

    #[test]
    fn a_span_ends_when_the_leader_changes_or_its_node_is_down() {
        let mut view = ClusterView::default();
        let mut spans = LeaderSpans::default();
        for (at, leader, down) in [(1, 3, None), (5, 1, None), (20, 1, None), (30, 1, Some(1)), (40, 2, Some(1))] {
            let leader = Some(NodeId(leader));
            let members = Members { voters: Vec::new(), learners: Vec::new() };
            view.update_from_status(&[GroupMembers { queue: Some("q".into()), leader, term: Term(0), members }]);
            spans.sample(&view, down.map(NodeId).as_slice(), Nanos(at));
        }
        let spans = spans.since(Nanos(10));
        let spans: Vec<_> = spans.iter().map(|span| (span.node.as_str(), span.from_ns, span.to_ns)).collect();
        assert_eq!(spans, [("n1", 0, Some(20)), ("n2", 30, None)]);
    }
}
