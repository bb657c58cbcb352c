//! The options of `ferret gate builtin:rabbitmq` that describe the user's cluster, and the policy that they stand for.
//!
//! That policy has no file. Its path is `builtin:rabbitmq?` with the options as a query, so that any later command can
//! read it again and replay its runs.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use clap::Args;
use ferret_scenario::{Threshold, failures};
use toml::{Table, Value};

use crate::{
    commands::options::threshold_parser,
    error::{argument::ArgumentError, usage::UsageError},
};

const POLICY: &str = "builtin:rabbitmq";

#[derive(Debug, Args)]
#[command(next_help_heading = "Your cluster, with builtin:rabbitmq")]
pub(crate) struct ClusterOptions {
    /// Test each queue of this export in each failure of its cluster
    #[arg(long, value_name = "FILE")]
    definitions: Option<String>,

    /// The rabbitmq.conf of your nodes
    #[arg(long, value_name = "FILE", requires = "definitions")]
    rabbitmq_conf: Option<String>,

    /// The file enabled_plugins of your nodes
    #[arg(long, value_name = "FILE", requires = "definitions")]
    enabled_plugins: Option<String>,

    /// The number of nodes; the default is that of the zones, or that in rabbitmq.conf, or 3
    #[arg(long, value_name = "N", requires = "definitions", value_parser = clap::value_parser!(u8).range(1..=7))]
    nodes: Option<u8>,

    /// A zone, whose nodes lose power together; repeat it for each zone
    #[arg(long, value_name = "NAME=NODE,NODE", requires = "definitions", value_parser = zone_parser)]
    zone: Vec<String>,

    /// A limit for every run, such as 'unavailable.max < 30s'; it can be repeated
    #[arg(long, value_name = "LIMIT", requires = "definitions", value_parser = threshold_parser)]
    threshold: Vec<Threshold>,

    /// Compare each queue in each failure with this file from `ferret baseline save`
    #[arg(long, value_name = "FILE", requires = "definitions")]
    baseline: Option<String>,
}

fn zone_parser(text: &str) -> Result<String, ArgumentError> {
    match text.split_once('=') {
        Some((name, nodes)) if !name.is_empty() && !nodes.split(',').any(|node| node.trim().is_empty()) => {
            Ok(text.to_owned())
        }
        _ => Err(ArgumentError::MalformedZone),
    }
}

impl ClusterOptions {
    /// Returns the path of the policy with these options, or `None` if there are none. `policy` is the one that the
    /// command line names, and `older` is the version to upgrade from.
    pub(crate) fn policy(&self, policy: Option<&Path>, older: Option<&Path>) -> Result<Option<PathBuf>, UsageError> {
        if self.definitions.is_none() {
            return if older.is_some() { Err(UsageError::UpgradeWithoutDefinitions) } else { Ok(None) };
        }
        if policy.is_some_and(|policy| policy != Path::new(POLICY)) {
            return Err(UsageError::DefinitionsWithPolicy);
        }

        let mut query = form_urlencoded::Serializer::new(String::new());
        let files = [
            ("definitions", &self.definitions),
            ("rabbitmq-conf", &self.rabbitmq_conf),
            ("enabled-plugins", &self.enabled_plugins),
            ("baseline", &self.baseline),
        ];
        for (option, file) in files {
            let Some(file) = file else { continue };
            if !Path::new(file).is_file() {
                return Err(UsageError::NoSuchFile { option, file: file.into() });
            }
            query.append_pair(option, file);
        }

        query.extend_pairs(older.map(|older| ("from", older.to_string_lossy())));
        query.extend_pairs(self.nodes.map(|nodes| ("nodes", nodes.to_string())));
        query.extend_pairs(self.zone.iter().map(|zone| ("zone", zone)));
        query.extend_pairs(self.threshold.iter().map(|limit| (limit.metric.name(), &limit.text)));
        Ok(Some(format!("{POLICY}?{}", query.finish()).into()))
    }
}

/// Returns the text of the policy, if `path` comes from [`ClusterOptions::policy`].
pub(super) fn policy_text(path: &Path) -> Option<String> {
    let query = path.to_str()?.strip_prefix(POLICY)?.strip_prefix('?')?;
    let mut policy = Table::new();
    let mut cluster = Table::new();
    let mut zones: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut thresholds = Table::new();
    let table = |key: &str, value: Value| Value::from(Table::from_iter([(key.to_owned(), value)]));

    for (key, value) in form_urlencoded::parse(query.as_bytes()).into_owned() {
        match key.as_str() {
            "definitions" | "from" => cluster.insert(key, value.into()),
            "rabbitmq-conf" | "enabled-plugins" => cluster.insert(format!("{key}-file"), value.into()),
            "nodes" => cluster.insert(key, value.parse::<i64>().map_or(value.into(), Value::from)),
            "baseline" => policy.insert(key, table("file", value.into())),
            "zone" => {
                let (name, nodes) = value.split_once('=')?;
                zones.entry(name.to_owned()).or_default().extend(nodes.split(',').map(|node| node.trim().to_owned()));
                None
            }
            _ => thresholds.insert(key, value.into()),
        };
    }

    if !zones.is_empty() {
        cluster.insert("zones".to_owned(), zones.into());
    }
    policy.insert("cluster".to_owned(), cluster.into());
    policy.insert("expect".to_owned(), table("thresholds", thresholds.into()));
    Some(format!("version = 1\nname = \"rabbitmq\"\nscenarios = [\"{}\"]\n\n{policy}", failures::FOLDER))
}
