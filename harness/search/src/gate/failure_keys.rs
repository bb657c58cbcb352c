//! Validates the keys of a policy that belong to the table of queues and failures.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ferret_scenario::{
    At, Field,
    failures::{AcceptedCells, ClusterLayout, FOLDER},
};

use super::{file::File, policy::Validator};

impl Validator<'_> {
    pub(super) fn layout(&mut self, file: &File) -> ClusterLayout {
        let cluster = file.cluster.0.as_ref().map(|at| &at.value);
        if let Some(entry) = table_entry(file).filter(|_| cluster.is_none_or(|it| it.definitions.0.is_none())) {
            let help = Some("add `cluster.definitions = \"definitions.json\"`".to_owned());
            self.problems.add(entry, "these scenarios need your definitions", "they test your queues", help);
        }

        let Some(cluster) = cluster else { return ClusterLayout::default() };
        let mut layout = ClusterLayout { nodes: cluster.nodes.0.as_ref().map(|at| at.value), ..Default::default() };
        if let Field(Some(At { span, .. })) = &cluster.nodes {
            self.require_table(file, "nodes", span);
        }
        if let Field(Some(At { value: from, span })) = &cluster.from {
            self.require_table(file, "from", span);
            layout.from = Some(from.clone());
        }
        let Field(Some(At { value: zones, span })) = &cluster.zones else { return layout };
        self.require_table(file, "zones", span);

        let count = zones.values().flatten().count() as u64;
        let mistake = if zones.is_empty() || zones.values().any(Vec::is_empty) {
            Some("a zone has no nodes".to_owned())
        } else if zones.values().flatten().collect::<BTreeSet<_>>().len() as u64 != count {
            Some("a node is named twice".to_owned())
        } else {
            let limit = layout.nodes.unwrap_or(ClusterLayout::NODES_MAX);
            (count > limit).then(|| format!("they have {count} nodes, and the cluster can have {limit}"))
        };
        if let Some(mistake) = mistake {
            let help = "write each node once, as in `zones = { a = [\"n1\", \"n2\"], b = [\"n3\"] }`".to_owned();
            self.problems.add(span, "invalid zones", mistake, Some(help));
        }
        layout.zones = zones.iter().map(|(name, nodes)| (name.clone(), nodes.len() as u64)).collect::<BTreeMap<_, _>>();
        layout
    }

    pub(super) fn accepted_cells(&mut self, file: &File) -> Vec<AcceptedCells> {
        let mut accepted = Vec::new();
        for At { value: cells, span } in &file.expect.accept_cells {
            self.require_table(file, "accept-cells", span);
            match &cells.pattern.0 {
                None if cells.queues.is_empty() => {
                    let help = Some("add `queues` or `pattern`".to_owned());
                    self.problems.add(span, "these cells have no queue", "nothing is accepted", help);
                }
                Some(pattern) if AcceptedCells::compile(&pattern.value).is_none() => {
                    self.problems.add(&pattern.span, "invalid pattern", "not a regular expression", None);
                }
                _ => {}
            }

            accepted.push(AcceptedCells {
                queues: cells.queues.clone(),
                pattern: cells.pattern.0.as_ref().map(|at| at.value.clone()),
                failures: cells.failures.iter().cloned().collect::<BTreeSet<_>>(),
            });
        }
        accepted
    }

    fn require_table(&mut self, file: &File, key: &str, span: &Range<usize>) {
        if table_entry(file).is_none() {
            let help = Some(format!("add `{FOLDER}` to `scenarios`"));
            self.problems.add(span, format!("`{key}` has no effect"), "it belongs to the table of failures", help);
        }
    }
}

/// Returns the place of [`FOLDER`] in `scenarios`.
fn table_entry(file: &File) -> Option<&Range<usize>> {
    let mut scenarios = file.scenarios.0.iter().flat_map(|at| &at.value);
    scenarios.find(|path| path.value == FOLDER).map(|path| &path.span)
}
