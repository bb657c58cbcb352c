//! The program `warren`, with its default settings, keeps strangers away from its cluster port and its files.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "these tests run real processes")]

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead, BufReader},
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, ChildStderr, Command, Output, Stdio},
};

use tempfile::TempDir;

/// A user of the machine. Its home folder is also its working directory.
struct User {
    home: TempDir,
}

/// A running `warren serve`, which is killed when dropped.
struct Node {
    process: Child,
    log: BufReader<ChildStderr>,
}

impl User {
    fn new() -> Self {
        Self { home: tempfile::tempdir().expect("a temporary folder") }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn warren(&self, arguments: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_warren"));
        command.args(arguments.split_whitespace()).env("HOME", self.home.path()).current_dir(self.home.path());
        command
    }

    fn serve(&self, options: &str) -> Node {
        let mut command =
            self.warren(&format!("serve --listen 127.0.0.1:0 --no-http --disk-free-limit 1MiB {options}"));
        let mut process = command.env_remove("RUST_LOG").stderr(Stdio::piped()).spawn().expect("warren starts");
        let log = BufReader::new(process.stderr.take().expect("it is piped"));
        Node { process, log }
    }

    fn ctl(&self, address: &str, arguments: &str) -> Result<(), String> {
        let output = self.warren(&format!("ctl --within 60s --cluster {address} {arguments}")).output();
        outcome(&output.expect("warren starts"))
    }
}

impl Node {
    /// Reads the log up to the first line that has one of `texts`, and returns that line.
    fn await_line(&mut self, texts: &[&str]) -> String {
        let mut lines = (&mut self.log).lines().map(|line| line.expect("the log is text"));
        let line = lines.find(|line| texts.iter().any(|text| line.contains(text)));
        line.unwrap_or_else(|| panic!("the node has exited without logging one of {texts:?}"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

fn outcome(output: &Output) -> Result<(), String> {
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

fn free_addresses<const COUNT: usize>() -> [String; COUNT] {
    let listeners = [(); COUNT].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    listeners.map(|listener| listener.local_addr().expect("it is bound").to_string())
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it exists").permissions().mode() & 0o777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("it is this user's");
}

fn modes_in(folder: &Path) -> BTreeMap<PathBuf, u32> {
    let files = fs::read_dir(folder).expect("it exists").map(|entry| entry.expect("readable").path());
    files.map(|file| (file.clone(), mode(&file))).collect()
}

#[test]
#[ignore = "second tier: starts real nodes"]
fn only_the_user_of_the_nodes_and_holders_of_a_copy_control_the_cluster() {
    let owner = User::new();
    let [first, second, third] = free_addresses();
    let peers = format!("--peers n1={first},n2={second},n3={third}");
    let _nodes = ["n1", "n2", "n3"].map(|node| owner.serve(&format!("--node {node} --data {node} {peers}")));
    assert_eq!(owner.ctl(&first, "await-startup"), Ok(()));
    assert_eq!(mode(&owner.path(".warren.secret")), 0o600);

    let stranger = User::new();
    let missing = stranger.ctl(&first, "add-user intruder password").expect_err("the stranger has no secret");
    assert!(missing.contains("copy that file to your home folder"), "{missing}");
    let plain = stranger.warren(&format!("ctl --within 1s --cluster {first} --allow-no-secret members")).output();
    assert!(outcome(&plain.expect("warren starts")).is_err());

    fs::write(stranger.path(".warren.secret"), "a guess that has at least 32 characters").expect("writable");
    let wrong = stranger.ctl(&first, "await-startup").expect_err("the secret differs");
    assert!(wrong.contains("the node's cluster secret differs from"), "{wrong}");

    let named = format!("--secret {} members", owner.path(".warren.secret").display());
    assert_eq!(stranger.ctl(&first, &named), Ok(()));
    fs::copy(owner.path(".warren.secret"), stranger.path(".warren.secret")).expect("writable");
    assert_eq!(stranger.ctl(&first, "members"), Ok(()));
}

#[test]
fn a_node_that_cannot_keep_a_secret_does_not_start() {
    let user = User::new();
    let without_home = user.warren("serve").env("HOME", user.path("missing")).output().expect("warren starts");
    let error = outcome(&without_home).expect_err("there is no home folder");
    assert!(error.contains("Set HOME to a writable folder, or name a file with --secret"), "{error}");

    let misspelled = user.warren("serve --secret misspelled").output().expect("warren starts");
    let error = outcome(&misspelled).expect_err("there is no such file");
    assert!(error.contains("cannot read the cluster secret misspelled"), "{error}");
    assert_eq!(modes_in(user.home.path()), BTreeMap::new());
}

#[test]
#[ignore = "second tier: starts real nodes"]
fn data_and_exports_are_private_also_if_they_were_readable_before() {
    let user = User::new();
    let [address] = free_addresses();
    let options = format!("--cluster-listen {address} --data data");
    let data = user.path("data");
    let assert_private = || {
        assert_eq!(mode(&data), 0o700);
        let modes = modes_in(&data);
        assert!(modes.contains_key(&data.join("wal-0000000001")), "{modes:?}");
        assert!(modes.values().all(|mode| *mode == 0o600), "{modes:?}");
    };

    let node = user.serve(&options);
    assert_eq!(user.ctl(&address, "await-startup"), Ok(()));
    fs::write(user.path("old.json"), "x".repeat(100_000)).expect("writable");
    set_mode(&user.path("old.json"), 0o644);
    for export in ["new.json", "old.json"] {
        assert_eq!(user.ctl(&address, &format!("export-definitions {export}")), Ok(()));
        assert_eq!(mode(&user.path(export)), 0o600);
    }
    assert_eq!(fs::read(user.path("old.json")).ok(), fs::read(user.path("new.json")).ok());
    drop(node);
    assert_private();

    set_mode(&data, 0o755);
    modes_in(&data).keys().for_each(|file| set_mode(file, 0o644));
    user.serve(&options).await_line(&["ready for clients"]);
    assert_private();

    // A folder that has another purpose too keeps its mode, and so do the other files.
    fs::write(data.join("notes.txt"), "").expect("writable");
    set_mode(&data, 0o755);
    modes_in(&data).keys().for_each(|file| set_mode(file, 0o644));
    user.serve(&options).await_line(&["ready for clients"]);
    assert_eq!(mode(&data), 0o755);
    assert_eq!(mode(&data.join("notes.txt")), 0o644);
    assert_eq!(mode(&data.join("wal-0000000001")), 0o600);
}

#[test]
#[ignore = "second tier: starts real nodes"]
fn a_founder_that_lost_its_secret_with_its_disk_waits_for_the_survivor() {
    let owner = User::new();
    let [first, second] = free_addresses();
    let founder = format!("--node n1 --data n1 --peers n1={first}");
    let original = owner.serve(&founder);
    let _survivor = owner.serve(&format!("--node n2 --data n2 --peers n1={first},n2={second} --founders n1"));
    assert_eq!(owner.ctl(&first, "await-startup"), Ok(()));
    assert_eq!(owner.ctl(&first, &format!("add-member --node n2 --address {second}")), Ok(()));
    drop(original);

    // The warning about the probation comes long after a founder would have started a cluster.
    let new_host = User::new();
    let mut emptied = new_host.serve(&founder);
    emptied.await_line(&["starts no new cluster"]);
    let line = emptied.await_line(&["ready for clients", "is on probation"]);
    assert!(line.contains("is on probation"), "{line}");
}
