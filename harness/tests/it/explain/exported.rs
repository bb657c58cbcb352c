//! Tests how `ferret export` treats a run's files, and that `ferret judge` accepts the exported history.

use super::*;

#[test]
fn an_export_never_overwrites_run_files() {
    let runs = SavedRuns::of(vec![delivery()]);
    let path = |name: &str| runs.folder.path().join(name).display().to_string();
    std::os::unix::fs::symlink(path("run-1/told/seed-1/run.json"), path("link.json")).expect("a link is made");
    for file in ["run-1/told/seed-1/history.jsonl.gz", "run-1/told/seed-1/report.html", "run-1/sweep.json", "link.json"]
    {
        let before = fs::read(path(file)).expect("the run left it");
        let (code, output) = runs.call("export", &["run-1"], &["--format", "events", "--out", &path(file)]);
        let why = format!("ferret: DIR/{file} is a result file or the scenario of a run: name another file\n");
        assert_eq!((code, output), (exit::USAGE, why));
        assert_eq!(fs::read(path(file)).expect("it is still there"), before, "{file}");
    }
    fs::hard_link(path("run-1/told/seed-1/run.json"), path("second")).expect("a link is made");
    let before = fs::read(path("second")).expect("the run left it");
    let (code, output) = runs.call("export", &["run-1"], &["--format", "events", "--out", &path("second")]);
    assert!(code == exit::USAGE && output.contains("DIR/second exists and is not an export"), "{output}");
    assert_eq!(fs::read(path("second")).expect("it is still there"), before);
    let (code, _) = runs.call("export", &["told.toml"], &["--format", "events", "--out", &path("told.toml")]);
    assert_eq!((code, fs::read_to_string(path("told.toml")).expect("it is there").as_str()), (exit::USAGE, SCENARIO));
    let beside = path("run-1/told/seed-1/events.jsonl");
    assert_eq!(runs.call("export", &["run-1"], &["--format", "events", "--out", &beside]).0, exit::PASS);
}

#[test]
fn an_export_to_a_full_disk_names_its_file() {
    let runs = SavedRuns::of(vec![delivery()]);
    let (code, output) = runs.call("export", &["run-1"], &["--format", "events", "--out", "/dev/full"]);
    assert_eq!(code, exit::USAGE);
    assert!(output.starts_with("ferret: cannot write /dev/full: "), "{output}");
}

#[test]
fn judge_refuses_run_files_and_accepts_an_exported_history() {
    let runs = SavedRuns::of(vec![delivery()]);
    let export = "use `ferret export DIR/run-1/told/seed-1 --format history | ferret judge -`";
    for name in ["history.jsonl.gz", "run.json"] {
        let (code, output) = runs.call("judge", &[&format!("run-1/told/seed-1/{name}")], &[]);
        assert_eq!(code, exit::INVALID_SCENARIO);
        assert!(output.contains(export), "{name}: {output}");
    }
    let exported = runs.call("export", &["run-1"], &["--format", "history"]).1;
    let history = exported.lines().filter(|line| line.starts_with('{')).collect::<Vec<_>>().join("\n");
    fs::write(runs.folder.path().join("history.jsonl"), history).expect("it is written");
    let out = runs.folder.path().join("judged").display().to_string();
    let (code, output) = runs.call("judge", &["history.jsonl"], &["--out", &out]);
    assert_eq!(code, exit::PASS, "{output}");
    fs::write(runs.folder.path().join("README.md"), "# A title\n\nText.\n").expect("it is written");
    let (_, output) = runs.call("judge", &["README.md"], &[]);
    assert!(output.contains("read as jsonl") && !output.contains("edn"), "{output}");
}
