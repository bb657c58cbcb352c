//! Tests for `ferret live` with real processes, including the detection of real data loss.

mod clusters;
mod shared_cluster;

use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    ops::{Deref, DerefMut},
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Child, Command, Output, Stdio},
    sync::Arc,
};

use amq_protocol::{protocol::BasicProperties, types::FieldTable};
use ferret_clients::{
    link::{LinkEvent, LinkSetup, Route},
    native::{NativeLink, Request},
};
use ferret_events::PublishOutcome;
use ferret_record::RunResult;
use ferret_scenario::QueueKind;
use tempfile::TempDir;
use tokio::task::LocalSet;
use tokio_rustls::{
    TlsConnector,
    rustls::{
        self, ClientConfig, RootCertStore,
        pki_types::{CertificateDer, ServerName, pem::PemObject},
    },
};
use warren::platform::{NodeId, real::RealPlatform};

use crate::exit;

const PROGRAM: &str = env!("CARGO_BIN_EXE_ferret");

const SCENARIO: &str = r#"version = 1
name = "short"
run = { duration = "4s", liveness = "3s", drain = "10s" }
cluster = { nodes = 3 }
queues = [{ name = "orders" }]
publishers = [{ name = "pub", queue = "orders", rate = 50 }]
"#;

fn live(folder: &Path, scenario: &str, args: &[&str]) -> Command {
    fs::write(folder.join("short.toml"), scenario).expect("a scenario is written");
    let mut command = Command::new(PROGRAM);
    command.current_dir(folder).args(["live", "short.toml", "--out"]).arg(folder.join("out")).args(args);
    command
}

/// A child process that is killed on drop, even if the test panics.
struct ChildGuard(Child);

impl Deref for ChildGuard {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for ChildGuard {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn output_text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Returns the PIDs of the nodes whose data directory is under `folder`.
fn node_pids(folder: &Path) -> Vec<u32> {
    let data = format!("--data={}", folder.display());
    let processes = fs::read_dir("/proc").expect("a list of processes").flatten();
    let numbers = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let is_ours = |process: &u32| {
        fs::read(format!("/proc/{process}/cmdline")).is_ok_and(|line| String::from_utf8_lossy(&line).contains(&data))
    };
    numbers.filter(is_ours).collect()
}

#[test]
#[ignore = "second tier: real processes"]
fn a_killed_node_loses_nothing_and_no_process_is_left_running() {
    let folder = tempfile::tempdir().expect("a folder");
    let killed =
        format!("{SCENARIO}timeline = {{ steps = [{{ at = \"1s\", kill = {{ node = \"leader:orders\" }} }}] }}\n");
    let output = live(folder.path(), &killed, &[]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(i32::from(exit::PASS)), "{}", output_text(&output));
    let record = fs::read_to_string(folder.path().join("out/short/seed-1/run.json")).expect("a record");
    assert!(record.contains("killed the process of n"), "{record}");
    let record: RunResult = serde_json::from_str(&record).expect("a record");
    let growth = record.growth.expect("growth is measured for managed nodes");
    assert!(growth.disk_max_bytes > 0 && growth.memory_max_bytes > Some(1 << 20), "{growth:?}");
    assert!(growth.queue_depth_max_queue.is_empty(), "live runs do not measure queue depth: {growth:?}");
    assert_eq!(node_pids(folder.path()), Vec::<u32>::new());
}

#[test]
#[ignore = "second tier: real processes"]
fn data_deleted_outside_the_timeline_is_reported_as_lost() {
    let folder = tempfile::tempdir().expect("a folder");
    // The command prints the broker address and runs until the test closes its stdin.
    let command = ["--", "sh", "-c", "echo $AMQP_HOST:$AMQP_PORT; read -r over; true"];
    let mut running = live(folder.path(), SCENARIO, &command);
    let mut running = running.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map(ChildGuard).expect("it runs");
    let mut lines = BufReader::new(running.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    publish(&lines.next().expect("an address"), folder.path());
    destroy_cluster(&folder);
    drop(running.stdin.take());
    let printed: Vec<String> = lines.collect();
    assert_eq!(running.wait().expect("it ends").code(), Some(100), "{printed:?}");
    assert!(printed.iter().any(|line| line.contains("confirmed messages were lost")), "{printed:?}");
}

/// Publishes two messages, waits until the broker has confirmed them, and declares some queues.
fn publish(address: &str, folder: &Path) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    LocalSet::new().block_on(&runtime, async {
        let platform = RealPlatform::new(NodeId(0), &folder.join("client")).expect("a platform");
        let setup = LinkSetup {
            queue: "orders".to_owned(),
            declare: true,
            kind: QueueKind::Quorum,
            group_size: None,
            arguments: FieldTable::default(),
            tells_attached: false,
            confirms: true,
            shares_prefetch: false,
            transactions: false,
            prefetch: 0,
        };
        let mut link = NativeLink::connect(&platform, address, &setup).await.expect("it connects");
        for _ in 0..2 {
            link.publish(&Route::to("orders"), BasicProperties::default(), b"an order");
            let outcome = link.next().await;
            assert!(matches!(outcome, LinkEvent::Outcome { outcome: PublishOutcome::Confirmed, .. }));
        }
        // Ferret inspects each queue, which opens more connections than an application should.
        for queue in 0..20 {
            link.ask(&Request::DeclareQueue(LinkSetup { queue: format!("other-{queue}"), ..setup.clone() }));
            assert!(matches!(link.next().await, LinkEvent::Changed));
        }
    });
}

/// Kills all nodes and deletes their data, bypassing the fault timeline.
fn destroy_cluster(folder: &TempDir) {
    let data = folder.path().join("out/short/seed-1/nodes");
    assert_eq!(node_pids(folder.path()).len(), 3);
    for process in node_pids(folder.path()) {
        assert!(Command::new("kill").args(["-9", &process.to_string()]).status().expect("kill runs").success());
    }
    for node in ["n1", "n2", "n3"] {
        fs::remove_dir_all(data.join(node)).expect("the node's data goes");
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn the_http_api_injects_faults_and_returns_verdicts() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut running =
        live(folder.path(), SCENARIO, &["--serve"]).stdout(Stdio::piped()).spawn().map(ChildGuard).expect("it runs");
    let mut lines = BufReader::new(running.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    let mut next = |name: &str| {
        let value = lines.find_map(|line| line.strip_prefix(name).map(str::to_owned));
        value.expect("it is printed")
    };
    let address = format!("{}:{}", next("AMQP_HOST="), next("AMQP_PORT="));
    let ferret = next("FERRET_URL=http://");
    publish(&address, folder.path());
    let kill = r#"{"kill": {"node": "leader:orders"}, "for": "5s"}"#;
    let (status, killed) = http_request(&ferret, "POST /faults", kill, "");
    assert!(status == 200 && killed.contains("(leader of orders)"), "{status} {killed}");
    let node = killed.split(' ').nth(1).expect("it is named");
    let (status, body) = http_request(&ferret, "POST /faults", &format!(r#"{{"kill": {{"node": "{node}"}}}}"#), "");
    assert!(status == 422 && body.contains("is not running"), "{status} {body}");
    let restart = format!(r#"{{"restart": {{"node": "{node}"}}}}"#);
    let (status, body) = http_request(&ferret, "POST /faults", &restart, "");
    assert!(status == 200 && body.contains(&format!("restart {node}")), "{status} {body}");
    assert_eq!(http_request(&ferret, "POST /faults", &restart, "").0, 422, "the node is running");
    let (status, body) = http_request(&ferret, "POST /faults", r#"{"kil": {"node": "n1"}}"#, "");
    assert!(status == 422 && body.contains("unknown key `kil`"), "{status} {body}");
    assert_eq!(http_request(&ferret, "POST /faults", kill, "Origin: http://example.org\r\n").0, 403);
    let (_, verdict) = http_request(&ferret, "GET /verdict", "", "");
    assert!(verdict.contains(r#""verdict":"pass""#), "{verdict}");
    publish(&address, folder.path());
    destroy_cluster(&folder);
    let (_, verdict) = http_request(&ferret, "GET /verdict", "", "");
    assert!(verdict.contains("2 confirmed messages were lost"), "{verdict}");
    assert_eq!(http_request(&ferret, "POST /end", "", "").0, 200);
    assert_eq!(running.wait().expect("it ends").code(), Some(100));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_verdict_request_reports_a_node_that_cannot_start() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut running =
        live(folder.path(), SCENARIO, &["--serve"]).stdout(Stdio::piped()).spawn().map(ChildGuard).expect("it runs");
    let mut lines = BufReader::new(running.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    let ferret = lines.find_map(|line| line.strip_prefix("FERRET_URL=http://").map(str::to_owned));
    destroy_cluster(&folder);
    let data = folder.path().join("out/short/seed-1/nodes/n2");
    fs::create_dir(&data).and_then(|()| fs::create_dir(data.join("lock"))).expect("its lock is no file");
    let (status, body) = http_request(&ferret.expect("it is printed"), "GET /verdict", "", "");
    assert!(status == 500 && body.contains("n2 exited before it accepted clients"), "{status} {body}");
    assert!(!running.wait().expect("it ends").success());
}

/// Sends an HTTP request and returns the response status and body.
fn http_request(address: &str, request: &str, body: &str, header: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).expect("it listens");
    let length = body.len();
    write!(
        stream,
        "{request} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {length}\r\n{header}\r\n{body}"
    )
    .expect("it is sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it is answered");
    let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    (status, answer.split_once("\r\n\r\n").expect("a body").1.to_owned())
}

#[test]
#[ignore = "second tier: real processes"]
fn a_command_that_is_not_there_or_never_connects_is_named() {
    let folder = tempfile::tempdir().expect("a folder");
    let output = live(folder.path(), SCENARIO, &["--", "no-such-program"]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(i32::from(exit::USAGE)), "{}", output_text(&output));
    assert!(
        output_text(&output).contains("cannot start no-such-program: there is no such program"),
        "{}",
        output_text(&output)
    );
    // A daemon that the command starts in a new session is killed too.
    let daemon = "setsid sleep 1000 > /dev/null 2>&1 & echo daemon $!";
    let output = live(folder.path(), SCENARIO, &["--", "sh", "-c", daemon]).output().expect("it runs");
    let printed = output_text(&output);
    assert_eq!(output.status.code(), Some(100), "{printed}");
    assert!(printed.contains("the command never connected to the cluster"), "{printed}");
    let daemon = printed.lines().find_map(|line| line.strip_prefix("daemon ")).expect("its number");
    assert!(!is_running(daemon), "{daemon}");
}

#[test]
#[ignore = "second tier: real processes"]
fn disks_clocks_and_clients_of_real_runs_are_disturbed_and_nothing_is_lost() {
    let folder = tempfile::tempdir().expect("a folder");
    let disturbed = format!(
        r#"{SCENARIO}consumers = [{{ name = "con", queue = "orders" }}]
[timeline]
steps = [
  {{ at = "100ms", disk-slow = {{ node = "n1", sync = "5ms..9ms" }}, for = "1s" }},
  {{ at = "100ms", slow-cpu = {{ node = "n2", poll = "1ms" }}, for = "1s" }},
  {{ at = "100ms", clock-drift = {{ node = "n3", rate = 1.1 }}, for = "1s" }},
  {{ at = "200ms", slow-consumer = {{ client = "con", poll = "5ms" }}, for = "1s" }},
  {{ at = "1s", disk-stall = {{ node = "majority" }}, for = "500ms" }},
  {{ at = "1s", clock-jump = {{ node = "all", forward = "1h" }}, for = "1s" }},
  {{ at = "2s", client-crash = {{ client = "pub" }}, for = "300ms" }},
  {{ after = {{ delivered = 20 }}, reset = {{ client = "con" }} }},
  {{ at = "2500ms", power-loss = {{ node = "all" }}, for = "500ms" }},
]
"#
    );
    let output = live(folder.path(), &disturbed, &[]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(i32::from(exit::PASS)), "{}", output_text(&output));
    let record = fs::read_to_string(folder.path().join("out/short/seed-1/run.json")).expect("a record");
    for effect in ["slowed", "skewed", "held", "delayed", "crashed 1 client", "unsynced bytes"] {
        assert!(record.contains(effect), "{effect}: {record}");
    }
    assert!(!record.contains(r#""bit": false"#), "{record}");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_restart_upgrades_old_nodes_and_keeps_their_data() {
    let folder = tempfile::tempdir().expect("a folder");
    // A wrapper script that logs each start and then executes the current binary.
    let older = folder.path().join("older");
    let script = format!("#!/bin/sh\necho \"$*\" >> {}/starts\nexec {} \"$@\"\n", folder.path().display(), PROGRAM);
    fs::write(&older, script).expect("a script is written");
    fs::set_permissions(&older, Permissions::from_mode(0o755)).expect("it may be started");
    let calm = live(folder.path(), SCENARIO, &["--from", "older"]).output().expect("it runs");
    assert!(output_text(&calm).contains("`short` restarts no node"), "{}", output_text(&calm));
    let step = r#"{ at = "500ms", rolling-restart = { node = "all", down = "100ms", pause = "1s" } }"#;
    let upgrade = format!("{SCENARIO}timeline = {{ steps = [{step}] }}\n");
    let from = older.display().to_string();
    let output = live(folder.path(), &upgrade, &["--upgrade-from", &from]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(i32::from(exit::PASS)), "{}", output_text(&output));
    assert!(output_text(&output).contains("older and then Warren"), "{}", output_text(&output));
    let starts = fs::read_to_string(folder.path().join("starts")).expect("it was started");
    assert_eq!(starts.lines().count(), 3, "{starts}");
    let record = fs::read_to_string(folder.path().join("out/short/seed-1/run.json")).expect("a record");
    let record: RunResult = serde_json::from_str(&record).expect("a record");
    assert_eq!(record.faults[0].effect.matches("killed the process of").count(), 3, "{:?}", record.faults);
}

#[test]
#[ignore = "second tier: real processes"]
fn applications_can_connect_with_tls() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut running =
        live(folder.path(), SCENARIO, &["--serve"]).stdout(Stdio::piped()).spawn().map(ChildGuard).expect("it runs");
    let lines = BufReader::new(running.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    let printed: BTreeMap<String, String> = lines
        .filter_map(|line| line.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())))
        .take(8)
        .collect();
    assert!(printed["AMQPS_URL"].starts_with("amqps://guest:guest@127.0.0.1:"), "{printed:?}");
    let address = format!("{}:{}", printed["AMQP_HOST"], printed["AMQP_PORT"]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let first = runtime.block_on(async {
        let mut stream = connect_tls(&address, &printed["AMQPS_CA"]).await;
        tokio::io::AsyncWriteExt::write_all(&mut stream, b"AMQP\0\0\x09\x01").await.expect("it is sent");
        tokio::io::AsyncReadExt::read_u8(&mut stream).await.expect("an answer")
    });
    assert_eq!(first, 1, "connection.start comes in a method frame");
    http_request(printed["FERRET_URL"].trim_start_matches("http://"), "POST /end", "", "");
    assert_eq!(running.wait().expect("it ends").code(), Some(104), "nothing was published");
}

/// Opens a TLS connection that trusts only the CA certificate in the file `authority`.
async fn connect_tls(address: &str, authority: &str) -> impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(authority).expect("a certificate")).expect("a CA certificate");
    #[expect(deprecated, reason = "the provider with post-quantum algorithms cannot be built with a linker alone")]
    let provider = rustls::crypto::ring::default_provider();
    let client = ClientConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions();
    let client = client
        .expect("the provider supports the default TLS versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let stream = tokio::net::TcpStream::connect(address).await.expect("it listens");
    let name = ServerName::try_from("127.0.0.1").expect("an address");
    TlsConnector::from(Arc::new(client)).connect(name, stream).await.expect("it is trusted")
}

/// Returns whether the process with this PID exists and has not exited.
fn is_running(process: &str) -> bool {
    fs::read(Path::new("/proc").join(process).join("cmdline")).is_ok_and(|line| !line.is_empty())
}

#[test]
#[ignore = "second tier: real processes"]
fn killing_ferret_kills_its_child_processes() {
    let folder = tempfile::tempdir().expect("a folder");
    let command = ["--", "sh", "-c", "setsid sleep 1000 & echo $!; echo $$; exec sleep 1000"];
    let mut running =
        live(folder.path(), SCENARIO, &command).stdout(Stdio::piped()).spawn().map(ChildGuard).expect("it runs");
    let mut lines = BufReader::new(running.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    let commands = [lines.next().expect("the daemon's number"), lines.next().expect("its own")];
    assert!(commands.iter().all(|command| Path::new("/proc").join(command).exists()), "{commands:?}");
    assert_eq!(node_pids(folder.path()).len(), 3);
    running.kill().and_then(|()| running.wait()).expect("it is killed");
    let runs = || commands.iter().any(|command| is_running(command)) || !node_pids(folder.path()).is_empty();
    for _ in 0..100 {
        if !runs() {
            return;
        }
        Command::new("sleep").arg("0.1").status().expect("time passes");
    }
    panic!("something runs still: {commands:?}, {:?}", node_pids(folder.path()));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_broken_disk_ends_its_node_and_a_full_one_refuses_writes() {
    let folder = tempfile::tempdir().expect("a folder");
    let broken = format!(
        r#"{SCENARIO}timeline = {{ steps = [
  {{ at = "500ms", disk-error = {{ node = "n1", what = "sync" }}, for = "1s" }},
  {{ at = "2s", disk-error = {{ node = "n2", what = "no-space" }}, for = "1s" }},
] }}
"#
    );
    let output = live(folder.path(), &broken, &[]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(i32::from(exit::PASS)), "{}", output_text(&output));
    let record = fs::read_to_string(folder.path().join("out/short/seed-1/run.json")).expect("a record");
    let RunResult { faults, timeline, .. } = serde_json::from_str(&record).expect("a record");
    assert_eq!(faults[0].effect, "failed 1 disk operation");
    // A write of the optional file `peers` can fail before the log write that ends the node.
    assert!(faults[1].effect.starts_with("failed "), "{record}");
    assert!(["n1", "n2"].iter().all(|node| timeline.down.iter().any(|span| span.node == *node)), "{record}");
}

#[test]
fn unsupported_steps_are_reported_before_anything_starts() {
    let folder = tempfile::tempdir().expect("a folder");
    let stalled = format!(
        "{SCENARIO}timeline = {{ steps = [{{ at = \"1s\", misdirect = {{ node = \"n1\" }} }}] }}\n\
         expect = {{ thresholds = {{ \"disk.max\" = \"< 9MiB\" }} }}\n[swarm]\n"
    );
    let output = live(folder.path(), &stalled, &[]).output().expect("it runs");
    assert_eq!(output.status.code(), Some(i32::from(exit::USAGE)), "{}", output_text(&output));
    assert!(output_text(&output).contains("short.toml:7: misdirect"), "{}", output_text(&output));
    assert!(output_text(&output).contains("short.toml: the limit on disk.max"), "{}", output_text(&output));
    assert!(output_text(&output).contains("short.toml: [swarm]"), "{}", output_text(&output));
    assert!(!folder.path().join("out").exists());
}

#[test]
#[ignore = "second tier: real processes"]
fn a_loss_that_only_warren_prevents_is_undecided_unless_the_user_asks_for_warren() {
    let classic = SCENARIO.replace(r#"{ name = "orders" }"#, r#"{ name = "orders", type = "classic" }"#);
    let scenario = classic + "timeline.steps = [{ at = '1s', for = '200ms', power-loss = { node = 'leader:orders' } }]";

    for (args, code) in [([].as_slice(), 102), (&["--broker", "warren"], 0)] {
        let folder = tempfile::tempdir().expect("a folder");
        let output = live(folder.path(), &scenario, args).output().expect("it runs");
        assert_eq!(output.status.code(), Some(code), "{}", output_text(&output));
    }
}
