//! The settings and plugins that a test cluster cannot have, each with its reason.

use std::{fmt, path::Path};

use ferret_scenario::{
    Scenario,
    application::GUEST,
    rabbitmq::conf::{self, Setting},
};

use super::Usage;

/// The plugins that serve another messaging protocol, each on its own port.
pub(super) const OTHER_PROTOCOLS: [&str; 5] =
    ["rabbitmq_mqtt", "rabbitmq_stomp", "rabbitmq_stream", "rabbitmq_web_mqtt", "rabbitmq_web_stomp"];

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Omission {
    Listener,
    Tls,
    Discovery,
    Cleanup,
    RamNode,
    Log,
    ClientLogin,
    ApplicationLogin,
    Authentication,
    Definitions,
    DefaultPolicy,
    Secret,
    Variable,
    File,
    SharedPort,
    DiskLimit,
    DisabledPlugin(String),
}

impl Omission {
    pub(super) fn of_plugin(name: &str, usage: Usage) -> Option<Self> {
        if name.starts_with("rabbitmq_peer_discovery_") || name == "rabbitmq_aws" {
            return Some(Self::Discovery);
        }
        if name == "rabbitmq_trust_store" {
            return Some(Self::Tls);
        }
        let has_port = OTHER_PROTOCOLS.contains(&name) || name == "rabbitmq_prometheus";
        (usage.is_live && has_port).then_some(Self::SharedPort)
    }

    pub(super) fn of_setting(setting: Setting<'_>, scenario: &Scenario, usage: Usage) -> Option<Self> {
        let value = setting.value();
        let parts: Vec<&str> = setting.key.split('.').collect();
        match parts[..] {
            _ if parts.iter().any(|part| part.starts_with("ssl")) => Some(Self::Tls),
            ["cluster_formation", "node_cleanup", ..] => Some(Self::Cleanup),
            ["cluster_formation", "node_type"] if value == "ram" => Some(Self::RamNode),
            ["listeners", ..] | ["distribution", "listener", ..] | [.., "proxy_protocol"] => Some(Self::Listener),
            [_, "listeners", ..] | [_, "tcp" | "listener", "ip"] => Some(Self::Listener),
            ["management", "tcp" | "listener" | "path_prefix", ..] if usage.is_live => Some(Self::Listener),
            ["cluster_formation", "peer_discovery_backend" | "classic_config" | "dns" | "node_type", ..]
            | ["cluster_formation", "k8s" | "aws" | "consul" | "etcd", ..] => Some(Self::Discovery),

            // Elections are logged at the level `info`.
            ["log", "syslog" | "exchange" | "journald", ..] => Some(Self::Log),
            ["log", .., "level"] if matches!(value, "debug" | "info") => None,
            ["log", ..] => Some(Self::Log),

            ["default_user" | "default_pass" | "default_vhost" | "default_user_tags", ..]
            | ["default_permissions" | "default_users", ..] => {
                Some(if usage.has_application { Self::ApplicationLogin } else { Self::ClientLogin })
            }
            [first, ..] if first.starts_with("auth_") || first == "credential_validator" => Some(Self::Authentication),
            ["management", key, ..] if key.starts_with("oauth_") || key == "disable_basic_auth" => {
                Some(Self::Authentication)
            }

            ["load_definitions"] | ["definitions", "local", "path"] if can_load(value, scenario) => None,
            ["definitions", "import_backend"] if value == "local_filesystem" && keeps_local_path(scenario) => None,
            _ if is_about_import(setting.key) => Some(Self::Definitions),
            ["default_policies", ..] if !usage.has_application => Some(Self::DefaultPolicy),
            ["disk_free_limit", "absolute"] if !usage.is_live && exceeds_free_space(value) => Some(Self::DiskLimit),
            ["disk_free_limit", "relative"] if !usage.is_live && is_large_share(value, scenario) => {
                Some(Self::DiskLimit)
            }

            _ if setting.is_secret() => Some(Self::Secret),
            _ if value.contains("$(") || value.starts_with("$<") => Some(Self::Variable),
            [.., last] if ["include", "dir", "directory", "file"].iter().any(|end| last.ends_with(end)) => {
                Some(Self::File)
            }
            _ => None,
        }
    }
}

pub(super) fn is_about_import(key: &str) -> bool {
    names_source(key) || key.starts_with("definitions.")
}

/// Returns whether the key names the definitions that a node imports at its start.
pub(super) fn names_source(key: &str) -> bool {
    matches!(
        key,
        "load_definitions" | "management.load_definitions" | "definitions.local.path" | "definitions.https.url"
    )
}

/// The free disk space of a node in virtual time.
const FREE_BYTES: u128 = 64 << 30;

/// Returns whether a size such as `100GB` would raise the disk alarm of a node in virtual time.
fn exceeds_free_space(size: &str) -> bool {
    parse_bytes(size).is_some_and(|bytes| bytes >= FREE_BYTES)
}

/// Returns whether this multiple of the memory that the scenario states would raise that alarm.
fn is_large_share(factor: &str, scenario: &Scenario) -> bool {
    let memory = conf::find(&scenario.rabbitmq_conf, "total_memory_available_override_value");
    let bytes = memory.and_then(|setting| parse_bytes(setting.value()));
    bytes.zip(factor.parse::<f64>().ok()).is_some_and(|(bytes, factor)| bytes as f64 * factor >= FREE_BYTES as f64)
}

fn parse_bytes(size: &str) -> Option<u128> {
    let unit = size.trim_start_matches(|it: char| it.is_ascii_digit());
    let number: u128 = size[..size.len() - unit.len()].parse().ok()?;
    let power = unit.chars().next().and_then(|prefix| "KMGTP".find(prefix.to_ascii_uppercase())).map_or(0, |at| at + 1);
    let base: u128 = if unit.len() == 2 && unit.ends_with('B') { 1000 } else { 1024 };
    Some(number.saturating_mul(base.pow(power as u32)))
}

/// With a plugin, a shovel or a federation link in the file could connect to the user's real brokers.
fn can_load(path: &str, scenario: &Scenario) -> bool {
    let path = Path::new(path);
    scenario.rabbitmq.plugins.is_empty() && path.is_absolute() && path.exists()
}

/// Returns whether Ferret gives the setting its effect in another way.
pub(super) fn is_provided(setting: Setting<'_>, scenario: &Scenario, usage: Usage) -> bool {
    let value = setting.value();
    let login = scenario.application.credentials.as_ref().filter(|_| usage.has_application);
    match setting.key {
        "default_user" => value == login.map_or(GUEST, |login| &login.user),
        "default_pass" => login.is_some_and(|login| login.password != GUEST),
        "default_vhost" => value == scenario.application_vhost().unwrap_or("/"),
        "log.console" => value == "true",
        key => key.starts_with("listeners.tcp.") && value.rsplit(':').next() == Some("5672"),
    }
}

/// A node that has the backend without its path does not boot.
fn keeps_local_path(scenario: &Scenario) -> bool {
    conf::find(&scenario.rabbitmq_conf, "definitions.local.path").is_some_and(|path| can_load(path.value(), scenario))
}

impl fmt::Display for Omission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Listener => "Ferret sets up the listeners of the nodes",
            Self::Tls => "the nodes have no certificates, and Ferret terminates TLS for them",
            Self::Discovery => "Ferret forms the cluster itself. A node that has lost its disk can form a second cluster if your discovery finds no \
                 peers, which is not tested",
            Self::Cleanup => "it needs your peer discovery. It can remove a node that is only down or cut off from \
                 the cluster, which is not tested",
            Self::RamNode => "every node of the run has a disk. A cluster cannot start again from RAM nodes alone, \
                 which is not tested",
            Self::Log => "Ferret reads elections and crashes from the log",
            Self::ClientLogin => "the built-in clients log in as `guest`, to the virtual host `/`",
            Self::ApplicationLogin => "the application's login is `user`, `password` and `vhost` under `[cluster]`",
            Self::Authentication => "Ferret's own users need the default authentication. An outage of your own backend is not tested",
            Self::Definitions => "the import at each start is not tested, and a node does not boot if it fails. `ferret run` tests it \
                 with `definitions` under `[cluster]`",
            Self::DefaultPolicy => "the checks know only the policies of `definitions` under `[cluster]`. A default policy's TTL or limit \
                 can remove messages, which is not tested",
            Self::Secret => "secrets are not copied",
            Self::Variable => "the nodes do not have your variables and files, so write the value into `rabbitmq-conf`",
            Self::File => "each node uses only its own folder",
            Self::SharedPort => "live nodes would all listen on the same port",
            Self::DiskLimit => "a node in virtual time has 64 GiB of free disk space, so the disk alarm comes later than in your cluster",
            Self::DisabledPlugin(name) => return write!(f, "the plugin `{name}` is not enabled"),
        })
    }
}
