//! Tests of `ferret doctor`, on this machine and with parts of it replaced.

use std::{fs, fs::Permissions, os::unix::fs::PermissionsExt, path::Path, process::Command};

use serde_json::Value;

/// Requires `feature` with these variables set. Checks its status and the exit code, and returns its JSON as text.
fn diagnose(feature: &str, variables: &[(&str, &Path)], status: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ferret"));
    command.args(["doctor", "--message-format", "json", "--require", feature]).envs(variables.iter().copied());
    let output = command.output().expect("it runs");
    let mut objects = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>().flatten();
    let object = objects.find(|object| object["feature"] == feature).expect("each feature is listed");
    assert_eq!(object["status"], status, "{object}");
    assert_eq!(object["remedy"].is_null(), status == "ok");
    assert_eq!(output.status.code(), Some(if status == "ok" { 0 } else { 2 }));
    object.to_string()
}

fn write_script(path: &Path, body: &str) {
    fs::create_dir_all(path.with_file_name("")).expect("a folder");
    fs::write(path, format!("#!/bin/sh\n{body}\n")).expect("a script");
    fs::set_permissions(path, Permissions::from_mode(0o755)).expect("it is executable");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_missing_optional_feature_gets_a_remedy_and_is_no_failure() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ferret"));
    // Without `dirname` in its PATH, the script `erl` of an installed RabbitMQ would loop for ever.
    command.env("PATH", "/missing").env_remove("RABBITMQ_HOME");

    let output = command.arg("doctor").output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}");
    for part in ["ok           simulation", "ok           live", "unavailable  python", "remedy: install Python 3"] {
        assert!(text.contains(part), "{text}");
    }
    assert!(!text.contains("unavailable  virtual-time"), "{text}");
}

#[test]
#[ignore = "second tier: real processes"]
fn the_library_is_tried_and_needs_a_temporary_folder() {
    diagnose("preload", &[], "ok");
    assert!(diagnose("preload", &[("TMPDIR", Path::new("/missing"))], "unavailable").contains("set TMPDIR"));
}

#[test]
#[ignore = "second tier: real processes"]
fn images_need_a_cache_that_can_be_written() {
    let cache = tempfile::tempdir().expect("a folder");
    diagnose("images", &[("FERRET_IMAGES", cache.path())], "ok");

    let refused = diagnose("images", &[("FERRET_IMAGES", Path::new("/proc/images"))], "unavailable");
    assert!(refused.contains("set FERRET_IMAGES"), "{refused}");
}

#[test]
#[ignore = "second tier: real processes"]
fn snapshots_are_tried_and_need_namespaces() {
    diagnose("snapshots", &[], "ok");
    assert!(diagnose("snapshots", &[("FERRET_NO_SNAPSHOTS", Path::new("1"))], "limited").contains("switches them off"));

    // The limit applies only within the new user namespace.
    let script = "echo 0 > /proc/sys/user/max_pid_namespaces && exec \"$0\" doctor --require snapshots";
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "sh", "-c", script, env!("CARGO_BIN_EXE_ferret")]);
    let output = command.output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        "limited virtual-time",
        "unavailable snapshots",
        "does not allow pid",
        "the same verdict",
        "unavailable images",
    ] {
        assert!(text.contains(part), "{part}: {output:?}");
    }
    assert_eq!(output.status.code(), Some(2));
}

#[test]
#[ignore = "second tier: real processes"]
fn rabbitmq_is_reported_with_its_version_a_wrong_home_or_a_broken_erlang() {
    let folder = tempfile::tempdir().expect("a folder");
    let home = folder.path().join("rabbitmq");
    let erl = folder.path().join("erlang/bin/erl");
    write_script(&home.join("sbin/rabbitmq-server"), "exit 1");
    write_script(&erl, "echo 27");
    assert!(diagnose("rabbitmq", &[("RABBITMQ_HOME", &home)], "limited").contains("was not checked"));
    let plugin = home.join("plugins/rabbit_common-3.9.0");
    fs::create_dir_all(&plugin).expect("a folder");
    assert!(diagnose("rabbitmq", &[("RABBITMQ_HOME", &home)], "limited").contains("3.13 and later"));
    fs::rename(plugin, home.join("plugins/rabbit_common-4.1.9")).expect("a new name");
    let found = diagnose("rabbitmq", &[("RABBITMQ_HOME", &home)], "ok");
    assert!(found.contains("RabbitMQ 4.1.9") && found.contains("Erlang/OTP 27"), "{found}");

    let other = diagnose("rabbitmq", &[("RABBITMQ_HOME", folder.path()), ("PATH", &home.join("sbin"))], "limited");
    assert!(other.contains("which has no rabbitmq-server; found RabbitMQ 4.1.9"), "{other}");

    write_script(&erl, "echo libtinfo is missing >&2; exit 1");
    assert!(diagnose("rabbitmq", &[("RABBITMQ_HOME", &home)], "unavailable").contains("libtinfo is missing"));
}
