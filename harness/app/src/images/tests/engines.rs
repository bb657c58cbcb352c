//! Images from mocks of `docker` and `podman`.

use std::{io::ErrorKind, process::Command, time::Duration};

use serde_json::json;

use super::fixture::*;
use crate::images::{Problem, Step, digest::Digest, manifest::architecture, program};

const ENGINE: &str = r#"case "$*" in
  "image inspect db:latest") cat inspection;;
  "image save "*) cat "$3";;
  *) echo "Error: No such image: $3" >&2; exit 1;;
esac"#;
const STOPPED_ENGINE: &str = "echo 'Cannot connect to ssh://me:hunter2@engine.invalid' >&2; exit 1";

/// As in Docker's containerd store, the engine's id is not the digest of the configuration.
fn build(machine: &Machine, version: &str) {
    let id = Digest::of(version.as_bytes());
    let inspection = json!([{
        "Id": id, "Os": "linux", "Architecture": architecture(), "Healthcheck": { "Test": ["CMD", "ping"] },
        "RepoDigests": [format!("other@{id}"), format!("docker.io/library/db@{id}")],
    }]);
    machine.write("inspection", inspection.to_string());
    machine.write(&id.to_string(), Layout::version(version).archive());
}

#[test]
fn each_build_of_a_tag_is_saved_once() {
    let machine = Machine::new();
    machine.install("docker", ENGINE);

    for version in ["1", "2"] {
        build(&machine, version);
        assert_eq!(machine.steps("db")[0], Step::Saving { engine: "docker" });
        assert_eq!(machine.steps("db"), []);

        let image = machine.load("db").unwrap();
        assert_eq!(read(&image, "version"), version);
        assert_eq!(image.repo_digest, Some(format!("db@{}", Digest::of(version.as_bytes()))));
    }
    assert_problem!(machine.load("other"), Problem::PullForbidden);
}

#[test]
fn podman_is_asked_after_docker() {
    let machine = Machine::new();
    machine.install("docker", STOPPED_ENGINE);
    machine.install("podman", ENGINE);
    build(&machine, "1");

    let config = machine.store.find_local(&machine.wanted("db")).unwrap().unwrap();
    assert_eq!(config.health_check.unwrap(), ["ping"]);
    assert_eq!(machine.steps("db")[0], Step::Saving { engine: "podman" });
}

#[test]
fn a_stopped_engine_is_reported() {
    let machine = Machine::new();
    machine.install("docker", ENGINE);
    build(&machine, "1");
    machine.load("db").unwrap();

    machine.install("docker", STOPPED_ENGINE);
    assert_eq!(machine.steps("db"), [Step::UsingEarlierCopy]);
    assert!(machine.load("other").unwrap_err().to_string().ends_with("failed: Cannot connect to ***"));
}

#[test]
fn a_failed_save_does_not_fall_back_to_the_earlier_build() {
    let machine = Machine::new();
    machine.install("docker", ENGINE);
    build(&machine, "1");
    machine.load("db").unwrap();

    build(&machine, "2");
    machine.install("docker", &ENGINE.replace("cat \"", "false \""));
    assert!(machine.load("db").unwrap_err().to_string().contains("`docker image save` failed"));
}

#[test]
fn a_program_that_hangs_is_ended() {
    let machine = Machine::new();
    let observer = machine.store.observer("", &|_| {});
    let result = program::run(Command::new("sleep").arg("1000"), "", Duration::from_millis(10), observer);
    assert_eq!(result.unwrap_err().kind(), ErrorKind::TimedOut);
}
