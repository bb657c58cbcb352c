//! The user's cluster as a baseline stores it: the files without secrets, and what RabbitMQ has said about them.
//!
//! A later gate compares its own configuration with this one, and runs these settings as a control.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{
    Answers, ClusterLayout, FailurePlan, Inquiry, PlanError, Refusals, Request,
    export::{Export, ExportedHost},
    paths::Host,
    queue::TestCluster,
};
use crate::rabbitmq::conf;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Configuration {
    /// It has no users. Of a shovel or a federation link, it has only the name, the route and the ack mode.
    pub definitions: Json,
    #[serde(flatten)]
    pub node_files: NodeFiles,
    pub nodes: u64,
    /// The number of nodes in each zone.
    pub zones: BTreeMap<String, u64>,
    pub disabled_flags: Vec<String>,
    pub answers: Answers,
}

/// The contents of `rabbitmq.conf` and `enabled_plugins`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFiles {
    /// It has no comments, and its secrets are masked.
    pub conf: String,
    pub plugins: Vec<String>,
}

/// The queues and routes of a configuration.
pub(super) struct Topology {
    pub(super) export: Export,
    /// One for each host of `export`.
    pub(super) hosts: Vec<Host>,
}

impl NodeFiles {
    pub(super) fn new(conf: &str, plugins: &[String]) -> Self {
        let lines: Vec<String> = conf::settings(conf).map(|it| format!("{} = {}", it.key, it.written)).collect();
        Self { conf: conf::mask_secrets(&lines.join("\n")), plugins: plugins.to_vec() }
    }
}

impl Configuration {
    pub(super) fn new(export: &Export, request: Request<'_>, nodes: u64, answers: Answers) -> Self {
        let mut definitions = export.without_secrets();
        let parameters = export.file["parameters"].as_array().into_iter().flatten();
        let links = parameters.filter_map(super::changes::link_without_secrets);
        definitions["parameters"].as_array_mut().expect("it is a list").extend(links);

        Self {
            definitions,
            node_files: NodeFiles::new(request.conf, request.plugins),
            nodes,
            zones: request.layout.zones.clone(),
            disabled_flags: request.disabled_flags.to_vec(),
            answers,
        }
    }

    /// Plans the runs of the queues with these names, or of all. `from` is the older version of an upgrade.
    ///
    /// # Errors
    /// If the stored definitions have been damaged, or have none of these queues.
    pub fn plan(&self, queues: Option<&[String]>, from: Option<String>) -> Result<FailurePlan, PlanError> {
        let layout = ClusterLayout { nodes: Some(self.nodes), zones: self.zones.clone(), from };
        let request = Request {
            file: "baseline",
            definitions: &self.definitions.to_string(),
            conf: &self.node_files.conf,
            plugins: &self.node_files.plugins,
            disabled_flags: &self.disabled_flags,
            queues,
            ..Request::new(&layout)
        };

        let mut plan = Inquiry::new(request)?.plan(request, self.answers.clone())?;
        plan.node_files = Some(self.node_files.clone());
        Ok(plan)
    }

    /// Returns the virtual host and the name of each queue, by its label in the table.
    ///
    /// # Errors
    /// If the stored definitions have been damaged.
    pub fn queues_by_label(&self) -> Result<BTreeMap<String, (String, String)>, PlanError> {
        let export = Export::read(&self.definitions.to_string())?;
        let queues = export.hosts.iter().flat_map(|host| host.queues.keys().map(|name| (&host.name, name)));
        Ok(queues.map(|(host, name)| (export.label(host, name), (host.clone(), name.clone()))).collect())
    }

    pub(super) fn topology(&self) -> Result<Topology, PlanError> {
        let export = Export::read(&self.definitions.to_string())?;
        let hosts = export.hosts.iter().map(|exported| self.host(exported)).collect();
        Ok(Topology { export, hosts })
    }

    pub(super) fn host(&self, exported: &ExportedHost) -> Host {
        // A queue that no run can test is compared like any other.
        let cluster = TestCluster { nodes: self.nodes.max(1), broker: self.answers.broker(), run_ms_max: 0 };
        let answers = self.answers.hosts.get(&exported.name).cloned().unwrap_or_default();
        Host::new(exported, answers, cluster, &Refusals::default())
    }
}
