//! Tests that snapshots change only the cost of an application's runs, and that this cost is reported.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::Stdio,
    time::Duration,
};

use serde_json::Value;

use super::{CRASH_AFTER_ACK, Shop};

const CPU_TIME: &str = " s of CPU time, processes included";

/// The results of a command that makes several runs.
struct Sweep {
    /// The verdict and the trace hash of each run.
    runs: Vec<Value>,
    /// The lines of standard error that begin with `note:`.
    notes: Vec<String>,
}

impl Shop {
    fn sweep(&self, line: &str, code: i32) -> Sweep {
        let output = self.command(line).output().expect("sh starts");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line}\n{}{errors}", String::from_utf8_lossy(&output.stdout));
        let record: Value = serde_json::from_str(&self.result("sweep.json")).expect("the record is JSON");
        Sweep {
            runs: record["runs"].as_array().expect("a sweep has runs").clone(),
            notes: errors.lines().filter(|line| line.starts_with("note:")).map(str::to_owned).collect(),
        }
    }
}

#[test]
#[ignore = "second tier: many runs"]
fn an_exploration_has_the_same_matrix_and_traces_without_snapshots() {
    let shop = Shop::with("");
    let line = "ferret explore shop.toml";
    let without = shop.sweep(&format!("FERRET_NO_SNAPSHOTS=1 {line}"), 0);
    let points = || serde_json::from_str::<Value>(&shop.result("exploration.json")).unwrap()["points"].take();
    let matrix = points();
    assert!(matrix.as_array().unwrap().len() > 20, "{matrix}");

    let with = shop.sweep(line, 0);
    assert_eq!(with.notes, [""; 0]);
    assert_eq!(with.runs, without.runs);
    assert_eq!(points(), matrix);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_later_failing_seed_of_a_sweep_has_the_same_trace_in_a_new_process() {
    let shop = Shop::with_steps(CRASH_AFTER_ACK);
    let sweep = shop.sweep("MISTAKE=ack-early ferret run shop.toml --seeds 1..3 --jobs 1", 100);
    assert_eq!(sweep.notes, [""; 0]);
    assert_eq!(sweep.runs[2]["verdict"], "violated");
    assert_ne!(sweep.runs[2]["trace_hash"], sweep.runs[0]["trace_hash"]);
    assert_eq!(shop.sweep("MISTAKE=ack-early ferret run shop.toml --seed 3", 100).runs, sweep.runs[2..]);
}

#[test]
#[ignore = "second tier: real processes"]
fn an_application_that_cannot_be_saved_gets_the_same_verdicts_and_one_note() {
    let obstacle = "import os; os.openpty()";
    let watcher = "import ctypes; c = ctypes.CDLL(None); assert c.inotify_add_watch(c.inotify_init(), b'.', 512) == 1";
    let metrics = "import socket; udp = socket.socket(type=socket.SOCK_DGRAM); udp.sendto(b'up', ('127.0.0.1', 8125))";
    let harmless = format!("log = open('own.log', 'a'); {watcher}; {metrics}");
    for (statement, count) in [(obstacle, 1), (&harmless, 0)] {
        let shop = Shop::with("[application]\noutside = []");
        let shop = shop.replace("shop.py", "main(sys", &format!("{statement}; main(sys"));
        let line = "ferret run shop.toml --swarm --seeds 1..4";
        let Sweep { runs, notes } = shop.sweep(line, 0);
        assert_eq!(runs, shop.sweep(&format!("FERRET_NO_SNAPSHOTS=1 {line}"), 0).runs);
        assert!(notes.len() == count && notes.iter().all(|note| note.contains("/dev/ptmx")), "{notes:?}");
    }
}

#[test]
#[ignore = "second tier: real processes"]
#[expect(clippy::disallowed_methods, reason = "the processes are not children of the test, so it must poll")]
fn a_killed_sweep_leaves_no_process_and_no_folder() {
    let shop = Shop::with("");
    let folder = shop.0.path("").canonicalize().unwrap();
    let line = "TMPDIR=$PWD exec ferret run shop.toml --swarm --seeds 1..50 --jobs 2";
    let mut ferret = shop.command(line).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(ferret.stdout.take().unwrap()).lines();
    // By then, runs continue from snapshots.
    assert!(lines.any(|line| line.unwrap().contains("seed 4 ")));
    let eventually = |condition: fn(&[String]) -> bool| {
        (0..2000).any(|_| {
            std::thread::sleep(Duration::from_millis(5));
            condition(&processes_in(&folder))
        })
    };
    let has_seen_application = eventually(|names| names.iter().any(|name| name.starts_with("python")));
    ferret.kill().unwrap();
    assert_eq!(ferret.wait().unwrap().code(), None, "the sweep was still running");
    assert!(has_seen_application);

    assert!(eventually(<[String]>::is_empty), "{:?}", processes_in(&folder));
    let names = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    assert_eq!(names.filter(|name| name.starts_with("ferret-")).collect::<Vec<_>>(), [""; 0]);
}

/// Returns the names of the processes whose working directory is `folder`.
fn processes_in(folder: &Path) -> Vec<String> {
    let processes = fs::read_dir("/proc").expect("/proc is mounted").flatten().map(|entry| entry.path());
    let inside = processes.filter(|process| fs::read_link(process.join("cwd")).is_ok_and(|path| path == folder));
    inside.filter_map(|process| fs::read_to_string(process.join("comm")).ok()).collect()
}

#[test]
#[ignore = "second tier: real processes"]
fn the_summary_has_the_cpu_time_of_the_processes() {
    let shop = Shop::with_steps(CRASH_AFTER_ACK);
    shop.expect("ferret run shop.toml", 0, CPU_TIME);
    shop.expect("MISTAKE=twice ferret explore shop.toml --max-fail 1", 100, CPU_TIME);
    shop.expect("MISTAKE=ack-early ferret shrink shop.toml", 100, CPU_TIME);
    shop.0.write("gate.toml", "version = 1\nname = 'shop'\nscenarios = ['shop.toml']");
    shop.expect("ferret gate", 0, CPU_TIME);
    shop.expect("ferret gate --message-format json", 0, "\"cpu_seconds\":");
}
