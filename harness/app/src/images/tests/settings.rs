//! Names, configurations and user accounts.

use serde_json::{Value, json};

use super::fixture::*;
use crate::images::{Config, Problem, User, check_name, config::RawConfig, name::Reference};

fn interpret(config: Value) -> Config {
    serde_json::from_value::<RawConfig>(config).unwrap().interpret().unwrap()
}

#[test]
fn each_reference_has_one_stored_form() {
    for (written, stored) in [
        ("postgres", "postgres:latest"),
        ("index.docker.io/library/postgres:17", "postgres:17"),
        ("docker.io/a__b/c--d:V1.0", "a__b/c--d:V1.0"),
        ("docker.io/a.invalid/api:1", "docker.io/a.invalid/api:1"),
        ("[::1]:5000/api", "[::1]:5000/api:latest"),
    ] {
        assert_eq!(Reference::parse(written).unwrap().to_string(), stored);
    }
}

#[test]
fn invalid_names_are_refused_without_their_passwords() {
    for name in
        ["", "Api", "--help", "-a.b/c", "a:", "a/../b", "a b", "a@sha256:12", "a:99999/b", "me:hunter2@a.invalid/b"]
    {
        assert!(!check_name(name).unwrap_err().to_string().contains("hunter2"));
    }
    assert!(check_name("../Any Path.tar:x").is_ok());
}

#[test]
fn a_configuration_is_read_as_docker_reads_it() {
    assert_eq!(interpret(json!({ "Cmd": null, "Healthcheck": { "Test": ["NONE"] } })), Config::default());
    assert_eq!(interpret(json!({ "Env": ["A=1", "A=b=c"] })).env["A"], "b=c");
    assert_eq!(interpret(json!({ "ExposedPorts": { "443/tcp": {}, "53/udp": {}, "80": {} } })).ports, [80, 443]);

    let check = json!({ "Test": ["CMD-SHELL", "a b"] });
    assert_eq!(interpret(json!({ "Healthcheck": check })).health_check.unwrap(), ["/bin/sh", "-c", "a b"]);
    assert_eq!(interpret(json!({ "Healthcheck": check, "Shell": ["zsh"] })).health_check.unwrap(), ["zsh", "a b"]);

    for (name, number) in [("SIGINT", 2), ("winch", 28), ("9", 9), ("SIGRTMIN+3", 37), ("RTMAX-1", 63)] {
        assert_eq!(interpret(json!({ "StopSignal": name })).stop_signal, Some(number));
    }
}

#[test]
fn users_are_looked_up_as_docker_does() {
    let machine = Machine::new();
    let passwd = file("etc/passwd", "root:x:0:0::/root:/bin/sh\n\ndb:x:70:71::/data:/bin/sh\n");
    let image = machine.load_layers(&[&[passwd, file("etc/group", "db:x:71:db\nssl:x:80:web,db\n")]]).unwrap();

    for (spec, id, groups, home) in [
        ("", 0, vec![0], "/root"),
        ("db", 70, vec![71, 80], "/data"),
        ("70", 70, vec![71, 80], "/data"),
        ("db:ssl", 70, vec![80], "/data"),
        ("1000", 1000, vec![0], "/"),
        ("1000:5", 1000, vec![5], "/"),
    ] {
        assert_eq!(image.user(spec).unwrap(), User { id, group: groups[0], groups, home: home.into() });
    }
    for spec in ["web", "db:web", "-1"] {
        assert_problem!(image.user(spec), Problem::UnknownAccount { .. });
    }
}

#[test]
fn a_pipe_in_place_of_the_accounts_is_not_read() {
    let machine = Machine::new();
    let image = machine.load_layers(&[&[entry(tar::EntryType::Fifo, "etc/passwd", b"", |_| {})]]).unwrap();
    assert_eq!(image.user("").unwrap().home, "/");
}
