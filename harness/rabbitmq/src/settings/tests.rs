use std::fs;

use super::*;
use crate::features::tests::with_queue;

const SIMULATED: Usage = Usage { is_live: false, has_application: false };

/// Uses an installation with the core and three plugins, each of which defines one key.
fn settings(lines: &str, plugins: &[&str], usage: Usage) -> Result<NodeSettings, SettingsError> {
    let installation = tempfile::tempdir().unwrap();
    for (name, needs, key) in [
        (CORE, "kernel", "cluster_partition_handling"),
        (MANAGEMENT, CORE, "management.$kind.port"),
        ("rabbitmq_top", MANAGEMENT, "top"),
        ("rabbitmq_mqtt", CORE, "mqtt.vhost"),
    ] {
        let folder = installation.path().join(format!("{name}-4.2.5"));
        fs::create_dir_all(folder.join("priv/schema")).unwrap();
        fs::create_dir_all(folder.join("ebin")).unwrap();
        fs::write(folder.join("priv/schema/own.schema"), format!("{{mapping,\n \"{key}\", \"x\", []}}.")).unwrap();
        fs::write(folder.join(format!("ebin/{name}.app")), format!("{{applications, [stdlib,{needs}]}}")).unwrap();
    }

    let mut scenario = Scenario { rabbitmq_conf: lines.to_owned(), ..with_queue("type = 'quorum'") };
    scenario.rabbitmq.plugins = plugins.iter().map(|name| (*name).to_owned()).collect();
    NodeSettings::new(&scenario, &Catalog::read(installation.path()), usage)
}

#[test]
fn a_minority_pauses_only_without_the_defaults_and_without_a_mode() {
    for (lines, keeps_defaults, pauses) in [
        ("# cluster_partition_handling = autoheal", false, true),
        ("cluster_partition_handling = pause_minority\ncluster_partition_handling = autoheal", false, false),
        ("", true, false),
    ] {
        let mut scenario = with_queue("type = 'quorum'");
        scenario.rabbitmq.overrides_defaults = !keeps_defaults;
        let written = settings(lines, &[], SIMULATED).unwrap().configuration(&scenario, &[]);
        assert_eq!(written.contains("pause_minority"), pauses, "{lines}");
    }
}

#[test]
fn a_line_that_is_left_out_is_named_without_its_value() {
    for key in
        ["listeners.tcp.default", "default_pass", "log.file", "auth_backends.1", "load_definitions", "mqtt.vhost"]
    {
        let settings = settings(&format!("{key} = s3cret"), &[], SIMULATED).unwrap();
        assert_eq!(settings.text, "");
        assert!(settings.left_out[0].contains(key));
        assert!(!settings.left_out[0].contains("s3cret"));
    }
}

#[test]
fn the_usual_listener_needs_neither_a_line_nor_a_note() {
    let settings = settings("listeners.tcp.default = 5672", &[], SIMULATED).unwrap();
    assert_eq!((settings.text.len(), settings.left_out.len()), (0, 0));
}

#[test]
fn a_plugin_brings_its_dependencies_with_their_settings() {
    let settings = settings("management.tcp.port = 8080", &["rabbitmq_top"], SIMULATED).unwrap();
    assert_eq!(settings.enabled_plugins(), "[rabbitmq_top].\n");
    assert_eq!(settings.folders.len(), 2);
    assert_eq!(settings.http_ports(), [8080]);
}

#[test]
fn live_nodes_get_no_plugin_with_a_fixed_port() {
    let live = settings("", &["rabbitmq_mqtt"], Usage { is_live: true, ..SIMULATED }).unwrap();
    assert_eq!(live.plugins, [MANAGEMENT]);
    assert!(live.left_out[0].contains("rabbitmq_mqtt"));
}

#[test]
fn unknown_keys_and_plugins_are_refused() {
    assert_eq!(settings("hartbeat = 5", &[], SIMULATED).unwrap_err(), SettingsError::UnknownKey("hartbeat".into()));
    assert_eq!(settings("", &["other"], SIMULATED).unwrap_err(), SettingsError::MissingPlugin("other".into()));
}

#[test]
fn the_backend_of_definitions_is_left_out_with_their_path() {
    let lines = "definitions.import_backend = local_filesystem\ndefinitions.local.path = /missing/definitions.json";
    let settings = settings(lines, &[], SIMULATED).unwrap();
    assert_eq!(settings.text, "");
}
