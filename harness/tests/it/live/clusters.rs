//! Live clusters: readiness, definitions, version limits, stalled channels and passwords.

use std::net::TcpListener;

use super::*;

const SHORT: &str = r#"version = 1
name = "short"
run = { duration = "1s", liveness = "3s" }
cluster = { nodes = 1 }
queues = [{ name = "orders" }]
publishers = [{ name = "pub", queue = "orders", rate = 20 }]
"#;

fn record(folder: &Path) -> RunResult {
    let text = fs::read_to_string(folder.join("out/short/seed-1/run.json")).expect("a record");
    serde_json::from_str(&text).expect("a record")
}

/// Runs the command, checks its exit code, and returns its output.
fn exits_with(command: &mut Command, code: u8) -> String {
    let output = command.output().expect("it runs");
    assert_eq!(output.status.code(), Some(code.into()), "{}", output_text(&output));
    output_text(&output)
}

#[test]
#[ignore = "second tier: real processes"]
fn a_rolling_restart_without_a_pause_reaches_every_node_and_takes_one_at_a_time() {
    let folder = tempfile::tempdir().expect("a folder");
    let step = r#"{ at = "100ms", rolling-restart = { node = "all", down = "10ms", pause = "1ms", how = "stop" } }"#;
    let scenario = format!("{}timeline = {{ steps = [{step}] }}", SHORT.replace("nodes = 1", "nodes = 3"));
    exits_with(&mut live(folder.path(), &scenario, &[]), exit::PASS);
    let down = record(folder.path()).timeline.down;
    assert_eq!(down.iter().map(|span| span.how.as_str()).collect::<Vec<_>>(), ["stopped"; 3]);
    assert!(down.windows(2).all(|pair| pair[0].to_ns.is_some_and(|up| up <= pair[1].from_ns)), "{down:?}");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_live_node_stays_paused_until_the_last_pause_ends() {
    let folder = tempfile::tempdir().expect("a folder");
    let steps = r#"timeline.steps = [
        { at = "100ms", pause = { node = "n1" }, for = "500ms" },
        { at = "300ms", pause = { node = "n1" }, for = "1500ms" },
    ]"#;
    exits_with(&mut live(folder.path(), &(SHORT.replace("\"1s\"", "\"2s\"") + steps), &[]), exit::PASS);

    // A busy machine can only lengthen the pause.
    assert!(record(folder.path()).latency.unavailable_max_ns > 1_200_000_000);
}

#[test]
#[ignore = "second tier: real processes"]
fn outcomes_are_still_recorded_after_the_publish_timeout() {
    let folder = tempfile::tempdir().expect("a folder");
    let scenario = SHORT.replace("\"1s\"", "\"2s\", publish-timeout = \"200ms\"").replace("20 }", "20, channels = 2 }")
        + r#"timeline = { steps = [{ at = "100ms", pause = { node = "n1" }, for = "1s" }] }"#;
    exits_with(&mut live(folder.path(), &scenario, &[]), exit::PASS);
    let messages = record(folder.path()).messages;
    assert_eq!(messages.confirmed, messages.published);
}

#[test]
#[ignore = "second tier: real processes"]
fn definitions_are_loaded_before_the_application_starts() {
    let folder = tempfile::tempdir().expect("a folder");
    let definitions = r#"{
        "users": [{"name": "app", "password": "s3cret", "tags": []}, {"name": "guest", "password": "x", "tags": []}],
        "permissions": [{"user": "app", "configure": ".*", "write": ".*", "read": ".*"}],
        "queues": [
            {"name": "orders", "durable": true, "arguments": {"x-queue-type": "quorum"}},
            {"name": "log", "durable": true, "arguments": {"x-queue-type": "stream"}}
        ]
    }"#;
    fs::write(folder.path().join("broker.json"), format!("\u{feff}{definitions}")).expect("a file");
    let scenario = "version = 1\nname = 'short'\nrun = { duration = '1s' }\n\
                    cluster = { nodes = 1, definitions = 'broker.json', vhost = 'shop' }\n\
                    publishers = [{ name = 'pub', queue = 'orders', rate = 1 }]";
    let mut command = live(folder.path(), scenario, &["--serve"]);
    let mut running = command.stdout(Stdio::piped()).spawn().map(ChildGuard).expect("it runs");
    let mut lines = BufReader::new(running.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    let mut next = |name: &str| lines.find_map(|line| line.strip_prefix(name).map(str::to_owned)).expect("a variable");
    let url = next("AMQP_URL=") + "/shop";
    let ferret = next("FERRET_URL=http://");
    publish(&url, folder.path());
    publish(&url.replace("guest:guest", "app:s3cret"), folder.path());
    let (status, body) = http_request(&ferret, "POST /faults", r#"{"kill": {"node": "leader:orders"}}"#, "");
    assert_eq!(status, 200, "{body}");
}

#[test]
fn an_unsupported_scenario_is_skipped_and_a_failed_start_shows_the_log() {
    let folder = tempfile::tempdir().expect("a folder");
    let home = folder.path().join("rabbitmq");
    for part in ["sbin", "plugins/rabbit_common-4.2.5"] {
        fs::create_dir_all(home.join(part)).expect("a folder");
    }
    let server = home.join("sbin/rabbitmq-server");
    fs::write(&server, "#!/bin/sh\necho BOOT FAILED >&2\n").expect("a script");
    fs::set_permissions(&server, Permissions::from_mode(0o755)).expect("it is executable");
    fs::write(folder.path().join("other.toml"), SHORT.replace("short", "other")).expect("a scenario");
    let mirrored = SHORT.replace("\"orders\" }", "\"orders\", type = \"mirrored\" }");
    let mut command = live(folder.path(), &mirrored, &["--broker", "rabbitmq"]);
    let alone = exits_with(command.env("RABBITMQ_HOME", &home), exit::USAGE);
    assert!(alone.contains("RabbitMQ 4.2.5 has no mirrored queues") && !alone.contains("BOOT"), "{alone}");
    let both = exits_with(command.arg("other.toml"), exit::INTERNAL);
    assert!(both.contains("skipped") && both.contains("n1.log:\n  BOOT FAILED"), "{both}");
}

#[test]
#[ignore = "second tier: real processes"]
fn too_few_effective_faults_make_a_live_run_vacuous() {
    let folder = tempfile::tempdir().expect("a folder");
    let output = exits_with(&mut live(folder.path(), &format!("{SHORT}expect.effective-faults = 1"), &[]), 104);
    assert!(output.contains("0 of 0 faults had an effect"), "{output}");
}

#[test]
fn a_rejected_api_login_is_reported_before_the_start() {
    let folder = tempfile::tempdir().expect("a folder");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let [broker, api] = ["amqp", "http"].map(|scheme| format!("{scheme}://u:s3cret@{address}"));
    let mut command = live(folder.path(), SHORT, &["--broker", &broker, "--api", &api]);
    let child = command.stderr(Stdio::piped()).spawn().expect("it runs");
    let (mut stream, _) = listener.accept().expect("a request");
    let head: Vec<_> = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
    stream.write_all(b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n").expect("a response");
    let output = child.wait_with_output().expect("it ends");
    assert!(head.iter().any(|line| line.ends_with("Basic dTpzM2NyZXQ=")), "{head:?}");
    assert_eq!(output.status.code(), Some(exit::USAGE.into()));
    assert!(
        output_text(&output).contains("u:PASSWORD@") && output_text(&output).contains("administrator"),
        "{}",
        output_text(&output)
    );
}

#[test]
fn argument_errors_quote_no_password() {
    for arguments in [
        "load amqps://u:s3cret@h",
        "load u:s3cret@h",
        "load amqp://u:s3cret,s3cret@h",
        "load warren amqp://u:s3cret@h",
        "load --compare amqp://u:1/s3cret@h",
        "live s.toml amqp://u:s3cret@h",
        "live s.toml --broker=amqp://u:s3cret@h:port",
        "live s.toml --api https://u:s3cret@h:1",
        "live s.toml --env URL=amqp://u:s3cret@h -- true",
    ] {
        let output = exits_with(Command::new(PROGRAM).args(arguments.split(' ')), exit::USAGE);
        assert!(output.contains("u:PASSWORD@h") && !output.contains("s3cret"), "{output}");
    }
}
