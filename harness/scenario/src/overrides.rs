//! Applies the settings of a gate's policy to the text of a scenario.
//!
//! With the user's definitions, a scenario keeps its faults and gets the queues and clients that `ferret new` would
//! write for those definitions.

use std::{collections::BTreeSet, io, path::Path};

use toml_edit::{Array, Value};

use crate::{
    KnownBug, QueueKind, Scenario, SimulatedBroker, Threshold,
    definitions::{CoverageError, scenario_covering},
    failures::{
        AcceptedCells, Answers, ClusterLayout, FailurePlan, Inquiry, NodeFiles, OlderVersion, PlanError, Refusals,
        Request,
    },
    rabbitmq::{CONF_COPY_KEY, CONF_FILE_KEY, DISABLED_FLAGS_KEY, PLUGINS_FILE_KEY, PLUGINS_KEY, parse_plugins},
    scenario_file::{ScenarioFile, Section},
};

const WORKLOAD_TABLES: [&str; 8] =
    ["queues", "exchanges", "publishers", "consumers", "getters", "lockers", "subscribers", "admins"];
/// The messages per second of all publishers together. A message is the main cost of a run on RabbitMQ.
const TOTAL_RATE: i64 = 16;
const PREFETCH: i64 = 4;

/// The paths are relative to the policy's folder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    pub definitions: Option<String>,
    pub vhost: Option<String>,
    pub queues: Option<Vec<String>>,
    pub conf_file: Option<String>,
    pub plugins_file: Option<String>,
    pub disabled_flags: Vec<String>,
    pub accepted: Option<BTreeSet<KnownBug>>,
    pub layout: ClusterLayout,
    pub accepted_cells: Vec<AcceptedCells>,
}

/// The texts from which the table of queues and failures is planned. They can have passwords.
#[derive(Clone, PartialEq, Eq)]
pub struct TableFiles {
    /// The path of the definitions, as the policy has it.
    pub path: String,
    definitions: String,
    conf: String,
    plugins: Vec<String>,
    /// The parts of the files that the newer version of an upgrade refuses.
    pub refusals: Refusals,
}

#[derive(Debug, thiserror::Error)]
pub enum OverrideError {
    #[error("cannot read {file}: {error}")]
    Unreadable { file: String, error: io::Error },
    #[error("cannot use the definitions {file}: {reason}")]
    Unusable { file: String, reason: CoverageError },
    #[error("cannot plan the runs for {file}: {reason}")]
    NoPlan { file: String, reason: PlanError },
    #[error("these scenarios need `definitions` under `[cluster]`")]
    NoDefinitions,
}

impl Overrides {
    /// Returns a scenario without `extends` with these settings. `read` loads a file of the policy's folder.
    ///
    /// # Errors
    /// If the definitions have a queue that the scenario would not test.
    pub fn apply(&self, text: &str, read: impl Fn(&Path) -> io::Result<String>) -> Result<String, OverrideError> {
        let mut file: ScenarioFile = text.parse().expect("the text has been parsed before");
        // Warren would ignore these settings.
        if self.conf_file.is_some() || self.plugins_file.is_some() || !self.disabled_flags.is_empty() {
            file.set(Section::Cluster, "broker", SimulatedBroker::RABBITMQ);
        }
        if self.conf_file.is_some() {
            file.remove(Section::Cluster, &["rabbitmq-conf"]);
        }
        self.write_settings(&mut file);
        let Some(path) = &self.definitions else { return Ok(file.to_string()) };

        let json = read(Path::new(path)).map_err(|error| OverrideError::Unreadable { file: path.clone(), error })?;
        let (starter, parsed) = scenario_covering(path, &json, self.vhost.as_deref(), self.queues.as_deref())
            .map_err(|reason| OverrideError::Unusable { file: path.clone(), reason })?;

        retarget_steps(&mut file, &parsed);
        Ok(with_workload(file, starter.parse().expect("it has just been parsed")))
    }

    /// Reads the files from which the table of queues and failures is planned. `read` loads a file of the policy's
    /// folder.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn table_files(&self, read: impl Fn(&Path) -> io::Result<String>) -> Result<TableFiles, OverrideError> {
        let read = |file: &String| {
            read(Path::new(file)).map_err(|error| OverrideError::Unreadable { file: file.clone(), error })
        };
        let path = self.definitions.clone().ok_or(OverrideError::NoDefinitions)?;
        let conf = self.conf_file.as_ref().map(read).transpose()?.unwrap_or_default();

        // The scenario of the nodes reports an invalid list.
        let plugins = self.plugins_file.as_ref().map(read).transpose()?;
        let plugins = plugins.and_then(|text| parse_plugins(&text)).unwrap_or_default();
        Ok(TableFiles { definitions: read(&path)?, conf, plugins, path, refusals: Refusals::default() })
    }

    /// Returns the questions that RabbitMQ must answer for the table.
    ///
    /// # Errors
    /// If the definitions are unusable, or lack a queue that the policy names.
    pub fn inquiry(&self, files: &TableFiles) -> Result<Inquiry, OverrideError> {
        Inquiry::new(self.request(files)).map_err(|reason| OverrideError::NoPlan { file: files.path.clone(), reason })
    }

    /// Plans the runs of each queue in each failure. With `older`, the plan also reviews the upgrade.
    ///
    /// # Errors
    /// If the definitions have no queue to test.
    pub fn failure_plan(
        &self,
        files: &TableFiles,
        inquiry: Inquiry,
        answers: Answers,
        older: Option<&OlderVersion>,
    ) -> Result<FailurePlan, OverrideError> {
        let no_plan = |reason| OverrideError::NoPlan { file: files.path.clone(), reason };
        let mut plan = inquiry.plan(self.request(files), answers).map_err(no_plan)?;
        if let Some(older) = older {
            plan.upgrade = Some(plan.review_upgrade(self.request(files), older).map_err(no_plan)?);
        }
        Ok(plan)
    }

    /// Returns the text of a scenario of the table with the other settings. `node_files` replace the named files.
    pub fn apply_to_planned(&self, text: &str, node_files: Option<&NodeFiles>) -> String {
        let mut file: ScenarioFile = text.parse().expect("a planned scenario is valid TOML");
        self.write_settings(&mut file);
        if let Some(NodeFiles { conf, plugins }) = node_files {
            file.remove(Section::Cluster, &[CONF_FILE_KEY, PLUGINS_FILE_KEY]);
            file.set(Section::Cluster, CONF_COPY_KEY, conf);
            file.set(Section::Cluster, PLUGINS_KEY, Array::from_iter(plugins));
        }
        file.to_string()
    }

    fn request<'a>(&'a self, files: &'a TableFiles) -> Request<'a> {
        Request {
            file: &files.path,
            definitions: &files.definitions,
            conf: &files.conf,
            plugins: &files.plugins,
            disabled_flags: &self.disabled_flags,
            refusals: &files.refusals,
            vhost: self.vhost.as_deref(),
            queues: self.queues.as_deref(),
            layout: &self.layout,
            accepted: &self.accepted_cells,
        }
    }

    fn write_settings(&self, file: &mut ScenarioFile) {
        if let Some(path) = &self.conf_file {
            file.set(Section::Cluster, CONF_FILE_KEY, path);
        }
        if let Some(path) = &self.plugins_file {
            file.set(Section::Cluster, PLUGINS_FILE_KEY, path);
        }
        if !self.disabled_flags.is_empty() {
            file.set(Section::Cluster, DISABLED_FLAGS_KEY, Array::from_iter(&self.disabled_flags));
        }
        if let Some(accepted) = &self.accepted {
            file.set_accepted(accepted);
        }
    }
}

impl Scenario {
    /// Replaces `[expect] accept`, also in the text.
    pub fn accept(&mut self, bugs: &BTreeSet<KnownBug>) {
        let mut file = self.file();
        file.set_accepted(bugs);
        self.text = file.to_string();
        self.expect.accepted.clone_from(bugs);
        self.expect.only_tolerates = false;
        self.expect.tolerated_losses.clear();
    }

    /// Adds a threshold from the command line, also to the text. It replaces one for the same metric.
    pub fn add_threshold(&mut self, threshold: &Threshold) {
        let mut file = self.file();
        file.set_threshold(threshold);
        self.text = file.to_string();

        self.expect.thresholds.retain(|other| other.metric != threshold.metric);
        self.expect.thresholds.push(threshold.clone());
        self.expect.added_thresholds.push(format!("{} {}", threshold.metric.name(), threshold.text));
    }
}

/// Replaces the queues and clients of `file` with those of `starter`.
fn with_workload(mut file: ScenarioFile, mut starter: ScenarioFile) -> String {
    file.remove_tables(&WORKLOAD_TABLES);
    for key in ["definitions", "vhost"] {
        file.section(Section::Cluster)[key] = starter.get(Section::Cluster, key).cloned().unwrap_or_default();
    }
    // These expectations were written for the other workload.
    file.remove(Section::Expect, &["invariants", "sometimes", "thresholds"]);

    starter.keep_tables(&WORKLOAD_TABLES);
    let publishers = starter.tables("publishers");
    let rate = (TOTAL_RATE / publishers.len().max(1) as i64).max(2);
    for group in publishers {
        group.insert("rate", rate.into());
    }

    // A consumer is a fifth slower than its publisher, because an empty queue has nothing to lose.
    let work_ms = PREFETCH * 1000 / rate;
    for group in starter.tables("consumers") {
        group.insert("prefetch", PREFETCH.into());
        group.insert("work", format!("{work_ms}ms..{}ms", work_ms * 3 / 2).into());
    }
    format!("{file}{starter}")
}

/// Aims the steps that name a queue or a client at those of `workload`, in turn.
fn retarget_steps(file: &mut ScenarioFile, workload: &Scenario) {
    let quorum_queues = workload.queues.iter().filter(|queue| queue.kind == QueueKind::Quorum && queue.group_size > 1);
    let mut queues = quorum_queues.map(|queue| queue.name.as_str()).cycle();
    let mut publishers = workload.publishers.iter().map(|group| group.name.as_str()).cycle();
    let mut consumers = workload.consumers.iter().map(|group| group.name.as_str()).cycle();

    for step in file.inline_steps() {
        let queue = queues.next();
        let needs_publisher = step.contains_key("channel-close") || step.contains_key("ignore-flow");
        let client = if needs_publisher { publishers.next() } else { consumers.next().or_else(|| publishers.next()) };
        for (key, value) in step.iter_mut() {
            retarget(key.get(), value, queue, client.unwrap_or_default());
        }
    }
}

fn retarget(key: &str, value: &mut Value, queue: Option<&str>, client: &str) {
    match value {
        Value::InlineTable(table) => table.iter_mut().for_each(|(key, it)| retarget(key.get(), it, queue, client)),
        Value::Array(items) => items.iter_mut().for_each(|item| retarget(key, item, queue, client)),
        Value::String(_) if key == "client" => *value = client.into(),
        Value::String(text) => {
            let Some((role, _)) = text.value().split_once(':') else { return };
            match (role, queue) {
                ("down" | "restarted", _) => {}
                ("reconnected", _) => *value = format!("{role}:{client}").into(),
                (_, Some(queue)) => *value = format!("{role}:{queue}").into(),
                (_, None) => *value = "any".into(),
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Action, Target, parse_with_definitions};

    const SCENARIO: &str = r#"
version = 1
name = "s"
run = { duration = "9s" }
cluster = { nodes = 3, broker = "rabbitmq", rabbitmq-conf = "net_ticktime = 4" }
queues = [{ name = "orders" }]
publishers = [{ name = "pub", queue = "orders", rate = 1 }]
consumers = [{ name = "con", queue = "orders" }]
timeline.steps = [
  { at = "1s", kill = { node = "leader:orders" }, for = "1s" },
  { at = "4s", client-crash = { client = "con" }, for = "1s" },
]
expect.accept = ["ra-637"]
"#;

    fn applied(overrides: &Overrides, file: &str) -> Scenario {
        let read = |_: &Path| Ok(file.to_owned());
        parse_with_definitions("s.toml", overrides.apply(SCENARIO, read).unwrap(), read, Scenario::parse).unwrap()
    }

    fn with_queue_of_type(kind: &str) -> Scenario {
        let queue = serde_json::json!({
            "vhost": "/", "name": "mail", "durable": true, "auto_delete": false, "arguments": { "x-queue-type": kind }
        });
        let overrides = Overrides { definitions: Some("definitions.json".into()), ..Overrides::default() };
        applied(&overrides, &serde_json::json!({ "vhosts": [{ "name": "/" }], "queues": [queue] }).to_string())
    }

    #[test]
    fn the_faults_hit_the_queues_and_clients_of_the_definitions() {
        let scenario = with_queue_of_type("quorum");
        assert_eq!(Vec::from_iter(scenario.queues.iter().map(|queue| &queue.name)), ["mail"]);
        assert!(matches!(&scenario.steps[0].action, Action::Kill { node } if node[..] == [Target::Leader(0)]));
        assert!(scenario.text.contains(r#"client = "from-mail""#), "{}", scenario.text);
    }

    #[test]
    fn without_a_quorum_queue_a_role_becomes_any_node() {
        let scenario = with_queue_of_type("classic");
        assert!(matches!(&scenario.steps[0].action, Action::Kill { node } if node[..] == [Target::Any]));
    }

    #[test]
    fn a_queue_is_left_out_only_if_the_policy_lists_others() {
        let queue = |name: String, kind| serde_json::json!({ "vhost": "/", "name": name, "durable": true, "arguments": { "x-queue-type": kind } });
        let too_many: Vec<_> = (0..13).map(|number| queue(format!("q{number}"), "quorum")).collect();
        let misspelt = vec![queue("q0".into(), "quorum"), queue("q1".into(), "qourum")];

        for queues in [too_many, misspelt] {
            let read = |_: &Path| Ok(serde_json::json!({ "vhosts": [{ "name": "/" }], "queues": queues }).to_string());
            let mut overrides = Overrides { definitions: Some("definitions.json".into()), ..Overrides::default() };
            assert!(overrides.apply(SCENARIO, read).unwrap_err().to_string().contains("`queues`"));

            overrides.queues = Some(vec!["q0".into()]);
            assert!(overrides.apply(SCENARIO, read).is_ok());
        }
    }

    #[test]
    fn the_configuration_file_replaces_the_lines_of_the_scenario() {
        let overrides = Overrides { conf_file: Some("rabbitmq.conf".into()), ..Overrides::default() };
        let text = applied(&overrides, "heartbeat = 7\n").text;
        assert!(text.contains("heartbeat = 7") && !text.contains("net_ticktime"), "{text}");
    }

    #[test]
    fn an_empty_list_accepts_no_bug_and_a_missing_one_changes_nothing() {
        let strict = Overrides { accepted: Some(BTreeSet::new()), ..Overrides::default() };
        assert_eq!(applied(&strict, "").expect.accepted, BTreeSet::new());
        assert_eq!(applied(&Overrides::default(), "").expect.accepted, [KnownBug::StaleWrittenIndex].into());
    }
}
