//! The table `[hosts]`, and the faults of name resolution.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;
use warren_platform::NodeId;

use super::{Application, Process, ProcessAction, ProcessFault};
use crate::{
    Cluster, SPARES_MAX,
    check::Checker,
    file::File,
    step_table::StepTable,
    steps::StepChecker,
    text::{
        problem::{Problems, suggestion},
        toml_writer::inline_table,
    },
    values::{At, Field},
    write::quoted,
};

/// The target that stands for all nodes.
const CLUSTER: &str = "cluster";
/// The host name of all nodes, unless the scenario gives it another meaning.
const BROKER_HOST: &str = "rabbitmq";
const HOST_BYTES_MAX: usize = 253;

/// The targets of each further host name.
pub type Hosts = BTreeMap<String, Vec<String>>;
pub(crate) type HostsTable = BTreeMap<String, At<Vec<At<String>>>>;

/// One address of a host name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Machine {
    Node(NodeId),
    /// One process of a group.
    Process(String),
}

/// The settings of `fail-dns` and `change-dns`.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct DnsOptions {
    /// `None` stands for all names.
    pub host: Option<String>,
    /// The targets of `change-dns`.
    pub to: Vec<String>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct FailDnsTable {
    /// The process whose lookups fail. Default: the whole application.
    pub(super) process: Field<String>,
    /// The name that does not resolve. Default: all names.
    host: Field<String>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["host", "to"]))]
pub(crate) struct ChangeDnsTable {
    /// The process that gets the new addresses. Default: the whole application.
    pub(super) process: Field<String>,
    /// The name whose addresses change.
    host: Field<String>,
    /// The nodes or processes to which it resolves. With an empty list, its address refuses connections.
    to: Vec<At<String>>,
}

impl Application {
    /// Returns the machines of every host name. A name without any has an address that refuses connections.
    pub fn host_names(&self, cluster: Cluster) -> BTreeMap<String, Vec<Machine>> {
        let of_nodes = cluster.node_ids().chain(cluster.spare_ids()).map(|node| node.to_string());
        let own_names = of_nodes.chain(process_names(&self.processes));
        let mut names = BTreeMap::from_iter([(BROKER_HOST.to_owned(), self.machines(&[CLUSTER.to_owned()], cluster))]);
        names.extend(own_names.map(|name| (name.clone(), self.machines(&[name], cluster))));
        names.extend(self.hosts.iter().map(|(name, targets)| (name.clone(), self.machines(targets, cluster))));
        names
    }

    /// Returns the machines for the targets of a host name.
    pub fn machines(&self, targets: &[String], cluster: Cluster) -> Vec<Machine> {
        let of_target = |target: &String| -> Vec<Machine> {
            let mut nodes = cluster.node_ids().chain(cluster.spare_ids());
            if let Some(group) = self.processes.iter().find(|group| group.name == *target) {
                group.instances().into_iter().map(Machine::Process).collect()
            } else if target == CLUSTER {
                cluster.node_ids().map(Machine::Node).collect()
            } else if let Some(node) = nodes.find(|node| node.to_string() == *target) {
                vec![Machine::Node(node)]
            } else {
                vec![Machine::Process(target.clone())]
            }
        };
        targets.iter().flat_map(of_target).collect()
    }
}

/// Returns the name of each group, and of each process of a larger group.
fn process_names(processes: &[Process]) -> impl Iterator<Item = String> {
    let numbered = processes.iter().filter(|group| group.count > 1).flat_map(Process::instances);
    processes.iter().map(|group| group.name.clone()).chain(numbered)
}

/// Returns the names of the nodes and the processes, and `others`.
fn known_names(processes: &[Process], nodes: u64, others: impl IntoIterator<Item = String>) -> Vec<String> {
    (1..=nodes).map(|number| NodeId(number).to_string()).chain(process_names(processes)).chain(others).collect()
}

fn check_name(problems: &mut Problems, At { value, span }: &At<String>, known: &[String], label: &str) -> String {
    if !known.contains(value) {
        let known: Vec<&str> = known.iter().map(String::as_str).collect();
        problems.add(span, format!("unknown host `{value}`"), label, Some(suggestion(value, &known)));
    }
    value.clone()
}

fn check_targets(problems: &mut Problems, targets: &[At<String>], known: &[String]) -> Vec<String> {
    targets.iter().map(|at| check_name(problems, at, known, "not `cluster`, a node or a process")).collect()
}

pub(super) fn is_host_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let is_address = name.chars().all(|c| c.is_ascii_digit() || c == '.');
    name.len() <= HOST_BYTES_MAX && name.chars().all(is_allowed) && !is_address && name != "localhost"
}

impl Checker<'_> {
    pub(crate) fn hosts(&mut self, file: &File, processes: &[Process]) -> Hosts {
        let nodes = file.cluster.nodes.or(3).clamp(1, 7) + file.cluster.spares.or(0).min(SPARES_MAX);
        let own_names = known_names(processes, nodes, []);
        let targets = known_names(processes, nodes, [CLUSTER.to_owned()]);
        let mut hosts = Hosts::new();
        for (name, At { value, span }) in &file.hosts {
            if !is_host_name(name) {
                let help = "use letters, digits, `-`, `_` and `.`. An address and `localhost` cannot be changed";
                self.problems.add(span, format!("`{name}` is not a valid host name"), "here", Some(help.to_owned()));
            } else if own_names.contains(name) {
                let message = format!("`{name}` is already the name of a process or a node");
                self.problems.add(span, message, "it has its own address", Some("remove this line".to_owned()));
            }
            hosts.insert(name.clone(), check_targets(self.problems, value, &targets));
        }
        hosts
    }
}

impl StepChecker<'_> {
    pub(super) fn dns_options(&mut self, step: &StepTable) -> DnsOptions {
        let change = step.change_dns.value();
        let host = step.fail_dns.value().map(|table| &table.host).or(change.map(|table| &table.host));
        let Some(host) = host.and_then(|host| host.0.as_ref()) else { return DnsOptions::default() };
        let nodes = self.roles.nodes + self.roles.spares;
        let hosts = known_names(self.processes, nodes, self.hosts.keys().cloned().chain([BROKER_HOST.to_owned()]));
        let targets = known_names(self.processes, nodes, [CLUSTER.to_owned()]);
        DnsOptions {
            host: Some(check_name(self.problems, host, &hosts, "not a node, a process or a key of `[hosts]`")),
            to: check_targets(self.problems, change.map_or(&[], |table| &table.to), &targets),
        }
    }
}

impl DnsOptions {
    pub(super) fn example(fault: ProcessFault) -> Self {
        match fault {
            ProcessFault::FailDns => Self { host: Some(BROKER_HOST.to_owned()), to: Vec::new() },
            ProcessFault::ChangeDns => Self { host: Some(BROKER_HOST.to_owned()), to: vec!["n2".to_owned()] },
            _ => Self::default(),
        }
    }
}

impl ProcessAction {
    /// Returns the object of the fault's verb: "rabbitmq to n2 for billing".
    pub(super) fn describe_dns(&self) -> String {
        let host = self.dns.host.as_deref().unwrap_or("all names");
        let to = match self.fault {
            ProcessFault::FailDns => String::new(),
            _ if self.dns.to.is_empty() => " to an unused address".to_owned(),
            _ => format!(" to {}", self.dns.to.join(", ")),
        };
        format!("{host}{to} in {}", self.process.as_deref().unwrap_or("the application"))
    }

    pub(super) fn dns_table(&self) -> String {
        let targets: Vec<String> = self.dns.to.iter().map(|target| quoted(target)).collect();
        let to = (self.fault == ProcessFault::ChangeDns).then(|| format!("[{}]", targets.join(", ")));
        let process = self.process.as_deref().map(quoted);
        inline_table(&[("process", process), ("host", self.dns.host.as_deref().map(quoted)), ("to", to)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scenario;

    fn parse(rest: &str) -> Result<Scenario, String> {
        let text = format!(
            "version = 1\nname = 'shop'\nrun = {{ duration = '5s' }}\ncluster = {{ nodes = 2 }}\n\
             processes = [{{ name = 'api', command = ['api'], count = 2 }}]\n{rest}"
        );
        Scenario::parse("shop.toml", &text).map_err(|problems| problems[0].message.clone())
    }

    #[test]
    fn a_name_stands_for_nodes_and_processes() {
        let scenario = parse("[hosts]\nmq = ['cluster']\nweb = ['api-2', 'n2']\ntraces = []").unwrap();
        let names = scenario.application.host_names(scenario.cluster);
        let process = |name: &str| Machine::Process(name.to_owned());
        assert_eq!(names["mq"], [1, 2].map(|number| Machine::Node(NodeId(number))));
        assert_eq!(names["rabbitmq"], names["mq"]);
        assert_eq!(names["api"], [process("api-1"), process("api-2")]);
        assert_eq!(names["web"], [process("api-2"), Machine::Node(NodeId(2))]);
        assert_eq!(names["traces"], []);
        assert_eq!(Scenario::parse("again.toml", &scenario.to_toml()).unwrap().application.hosts.len(), 3);
    }

    #[test]
    fn invalid_names_and_targets_are_refused() {
        for (text, message) in [
            ("[hosts]\nmq = ['n3']", "unknown host `n3`"),
            ("[hosts]\napi = ['n1']", "`api` is already the name of a process or a node"),
            ("[hosts]\n'a b' = []", "`a b` is not a valid host name"),
            ("[hosts]\n'10.0.0.1' = []", "`10.0.0.1` is not a valid host name"),
            ("[timeline]\nsteps = [{ at = '1s', fail-dns = { host = 'db' } }]", "unknown host `db`"),
        ] {
            assert_eq!(parse(text).unwrap_err(), message);
        }
    }
}
