//! Command-line tests, with a fake in place of the simulator.

mod broker;
mod shipped_files;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    io::Read,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use ferret_app::Observations;
use ferret_cli::{Interrupt, RunRequest, Simulate};
use ferret_engine::{FinishedRun, progress::Progress};
use ferret_events::{
    Event, EventKind, History, Nanos,
    simulation::{LogLine, MachineId, TraceEvent, TraceKind},
};
use ferret_record::{FaultRecord, InvariantResult, RunResult};
use ferret_reports::{
    Latency, MessageCounts, Quantiles, RECORD_VERSION, SometimesResult, Timeline, Verdict, WitnessEvent, WitnessKind,
};
use ferret_scenario::Scenario;
use ferret_virtual_time::SupportError;
use tempfile::TempDir;

use crate::exit;

pub const SCENARIO: &str = r#"version = 1
name = "NAME"
run = { duration = "10s", seeds = { from = 1, count = 2 } }
cluster = { nodes = 3 }
queues = [{ name = "orders" }]
publishers = [{ name = "pub", queue = "orders", rate = 100 }]
"#;

/// A fake simulator. Every run passes unless a field says otherwise.
pub struct FakeSimulator {
    /// One seed and the verdict that it gets instead of a pass.
    pub bad: Option<(u64, Verdict)>,
    /// Apply `bad` only when a bug is planted.
    pub planted: bool,
    /// The second run of a seed differs from the first at the third event.
    pub nondeterministic: bool,
    pub second: AtomicBool,
    /// Report a required `sometimes` condition that never occurs.
    pub never: bool,
    /// Simulate Ctrl-C during the first run.
    pub interrupted: Option<Interrupt>,
    pub panics: bool,
    /// Report the violation as a broker panic.
    pub broker_panics: bool,
    /// Multiply confirm latencies and downtime by `1 + slower`.
    pub slower: u64,
    /// Seeds with higher latency, to simulate noise.
    pub slow_seeds: RangeInclusive<u64>,
    /// Create a file at this path during seed 2, so that a directory cannot be created there.
    pub blocked_path: Option<PathBuf>,
    /// The seeds that were run, in start order.
    pub ran: std::sync::Mutex<Vec<u64>>,
    /// Generate the scenario's swarm steps, as the real simulator does.
    pub draws: bool,
}

impl Default for FakeSimulator {
    fn default() -> Self {
        Self {
            bad: None,
            planted: false,
            nondeterministic: false,
            second: AtomicBool::default(),
            never: false,
            interrupted: None,
            panics: false,
            broker_panics: false,
            slower: 0,
            slow_seeds: RangeInclusive::new(1, 0),
            blocked_path: None,
            ran: std::sync::Mutex::default(),
            draws: false,
        }
    }
}

impl Simulate for FakeSimulator {
    fn simulate(&self, request: RunRequest<'_>, stop: &AtomicBool, _: &Progress) -> FinishedRun<Option<Observations>> {
        let RunRequest { scenario, seed, options, .. } = request;
        assert!(!self.panics, "the script panics");
        self.ran.lock().expect("the mutex is not poisoned").push(seed);
        let mut record = passing_record(scenario, seed);
        if let Some(folder) = self.blocked_path.as_ref().filter(|_| seed == 2) {
            fs::write(folder, "").expect("nothing is there yet");
        }
        let ms = 1_000_000 * (1 + self.slower + u64::from(self.slow_seeds.contains(&seed)));
        let quantiles =
            Quantiles { count: 1200, p50_ns: 20 * ms, p90_ns: 30 * ms, p99_ns: (40 + seed) * ms, max_ns: 90 * ms };
        record.latency.confirm = Some(quantiles);
        record.latency.unavailable_max_ns = 700 * ms;
        record.latency.recovery_measured = seed == 3;
        record.sometimes.push(SometimesResult { name: "redelivered".to_owned(), required: false, count: seed });
        if self.draws {
            record.scenario.text = scenario.clone().drawn_by_swarm(seed).text;
        }
        record.sabotage = options.sabotage.map(|sabotage| sabotage.name().to_owned());
        if let Some((bad, verdict)) = self.bad
            && bad == seed
            && (options.sabotage.is_some() || !self.planted)
        {
            if verdict == Verdict::Violated {
                violate(&mut record, if self.broker_panics { ferret_reports::PANIC } else { "no-confirmed-loss" });
            } else {
                record.add_problem(ferret_record::Reason::Untyped { verdict, text: String::new() });
            }
        }
        if self.never {
            let name = "leader-changed".to_owned();
            record.sometimes.push(SometimesResult { name, required: true, count: 0 });
        }
        if let Some(interrupt) = &self.interrupted {
            interrupt.ask();
            assert!(stop.load(Ordering::SeqCst), "the stop flag is set");
            record.add_problem(ferret_record::Reason::Stopped);
        }
        let mut trace = Vec::new();
        if options.record_trace {
            let wavers = self.nondeterministic && self.second.swap(true, Ordering::SeqCst);
            let event = |kind, a| TraceEvent { at: Nanos(5), machine: None, kind, a, b: 0 };
            let third = event(TraceKind::DiskWrite, if wavers { 3 } else { 2 });
            trace = vec![
                event(TraceKind::DiskRead, 1),
                event(TraceKind::DiskRead, 2),
                third,
                event(TraceKind::DiskSynced, 2),
            ];
        }
        let events = vec![Event { at: Nanos(5), kind: EventKind::LoadStopped }];
        let history = History { clients: vec!["pub-1".to_owned()], events, ..History::default() };
        if !scenario.uses_rabbitmq() {
            return FinishedRun { trace, ..FinishedRun::new(record, history, None) };
        }
        record.replay = ferret_engine::replay_command(scenario, seed, options.sabotage, options.client);
        record.timeline.nodes = vec!["n1".to_owned()];
        let text = "process <0.1.0> crashed\n  reason: </script>".to_owned();
        let log = vec![LogLine { at: Nanos(14_205_000_000), machine: MachineId(0), level: "ERROR", text }];
        FinishedRun { trace, log, machines: vec!["n1".to_owned()], ..FinishedRun::new(record, history, None) }
    }

    fn installed_rabbitmq(&self, _: &Scenario) -> Result<String, SupportError> {
        Ok("4.2.5".to_owned())
    }

    fn check_rabbitmq(&self, _: &Scenario) -> Result<(), SupportError> {
        Ok(())
    }
}

fn passing_record(scenario: &Scenario, seed: u64) -> RunResult {
    let invariant = |name: &str, unit: &str, checked| {
        let mut result = InvariantResult::holding(name, "what is written stays", checked, unit);
        result.required = checked > 0;
        result
    };
    let mut invariants = ferret_record::Results::default();
    invariants.extend([
        invariant("no-confirmed-loss", "confirmed messages", 1200),
        invariant("no-phantom", "deliveries", 1234),
        invariant("one-leader-per-term", "terms", 3),
        invariant("requeue-order", "requeues", 0),
    ]);
    RunResult {
        version: RECORD_VERSION,
        scenario: ferret_engine::blank_record(scenario, seed, &Default::default()).scenario,
        seed,
        sabotage: None,
        client: None,
        broker: None,
        trace_hash: format!("{seed:016x}"),
        trace_events: 4,
        replay: format!("ferret run scenario.toml --seed {seed}"),
        figures: None,
        coverage: None,
        cluster: None,
        invariants,
        chaos: Vec::new(),
        faults: vec![FaultRecord {
            step: 1,
            line: 7,
            kind: "partition".into(),
            description: "isolate n2 for 4 s".to_owned(),
            began_ns: Some(3),
            ended_ns: Some(7),
            nodes: vec!["n2".to_owned()],
            effect: "dropped 1,204 packets".to_owned(),
            bit: true,
            ..FaultRecord::default()
        }],
        sometimes: Vec::new(),
        thresholds: Vec::new(),
        messages: MessageCounts { published: 1210, confirmed: 1200, ..MessageCounts::default() },
        virtual_seconds: 20.0,
        wall_seconds: 0.8,
        timeline: Timeline::default(),
        latency: Latency::default(),
        growth: None,
        step_counts: BTreeMap::new(),
        replicas: None,
    }
}

fn violate(record: &mut RunResult, name: &str) {
    let explanation = "message pub-1/417 was confirmed at 14.203 s by n1; n1 lost its unsynced log at 14.210 s; n2 was \
                       elected";
    let mut results = std::mem::take(&mut record.invariants).to_vec();
    let mut result = results.remove(0).violated("399 confirmed messages were lost".to_owned(), explanation.to_owned());
    name.clone_into(&mut result.name);
    let event =
        |at_ns, who: &str, kind, what: &str| WitnessEvent { at_ns, who: who.to_owned(), kind, what: what.to_owned() };
    result.witness = vec![
        event(14_203_000_000, "pub-1", WitnessKind::Client, "message 417 confirmed"),
        event(14_210_000_000, "n1", WitnessKind::NodeDown, "lost power, and 2,112 unsynced bytes"),
    ];
    record.invariants.extend([result].into_iter().chain(results));
}

/// The exit code and output of one command-line invocation.
pub struct CliOutput {
    pub code: u8,
    pub out: String,
    pub err: String,
    out_folder: std::path::PathBuf,
    /// Keeps the temporary directory until this value is dropped.
    _folder: TempDir,
}

/// Runs `ferret VERB FOLDER …` on a temporary directory that contains `files`. `run` writes its results to a sibling
/// directory.
pub fn run_verb(verb: &str, files: &[(&str, &str)], options: &[&str], script: &FakeSimulator) -> CliOutput {
    let folder = tempfile::tempdir().expect("a folder for the test");
    let scenarios = folder.path().join("scenarios");
    fs::create_dir_all(&scenarios).expect("a folder for the scenarios");
    for (name, text) in files {
        let path = scenarios.join(name);
        fs::create_dir_all(path.parent().expect("files have folders")).expect("a folder for the file");
        fs::write(path, text).expect("a scenario is written");
    }
    let out_folder = folder.path().join("out");
    let mut args: Vec<OsString> = vec!["ferret".into(), verb.into(), scenarios.clone().into()];
    if verb == "run" {
        args.extend(["--out".into(), out_folder.clone().into()]);
    }
    args.extend(options.iter().map(OsString::from));
    let output = crate::workspace::run_in(folder.path(), args, script);
    CliOutput { code: output.code, out: output.out, err: output.err, out_folder, _folder: folder }
}

pub fn named(name: &str) -> String {
    SCENARIO.replace("NAME", name)
}

fn two_scenarios() -> (String, String) {
    (named("first"), named("second-longer"))
}

#[test]
fn a_run_prints_one_line_per_seed_then_each_verdict_then_a_summary() {
    let (first, second) = two_scenarios();
    let files = [("a.toml", first.as_str()), ("deep/b.toml", second.as_str()), ("notes.txt", "not a scenario")];
    let call = run_verb("run", &files, &[], &FakeSimulator::default());
    assert_eq!(call.code, 0, "{}", call.err);
    assert_eq!(call.err, "");
    insta::assert_snapshot!(call.out);
}

#[test]
fn a_violation_is_shown_with_its_witness_and_its_replay() {
    let script = FakeSimulator { bad: Some((2, Verdict::Violated)), ..FakeSimulator::default() };
    let call = run_verb("run", &[("a.toml", &named("first"))], &[], &script);
    assert_eq!(call.code, 100);
    insta::assert_snapshot!(call.out);
}

#[test]
fn json_is_one_object_per_run_and_nothing_else() {
    let call =
        run_verb("run", &[("a.toml", &named("first"))], &["--message-format", "json"], &FakeSimulator::default());
    assert_eq!((call.code, call.err.as_str()), (0, ""));
    let objects: Vec<serde_json::Value> =
        call.out.lines().map(|line| serde_json::from_str(line).expect("each line is an object")).collect();
    assert_eq!(objects.len(), 2);
    insta::assert_snapshot!(serde_json::to_string_pretty(&objects[0]).expect("JSON serializes"));
}

#[test]
fn a_run_leaves_its_record_its_history_and_its_reports() {
    let call = run_verb("run", &[("a.toml", &named("first"))], &["--seed", "9"], &FakeSimulator::default());
    assert_eq!(call.code, 0);
    let text = |path: &str| fs::read_to_string(call.out_folder.join(path)).expect(path);
    let record: RunResult = serde_json::from_str(&text("first/seed-9/run.json")).expect("run.json is a record");
    assert_eq!((record.seed, record.verdict()), (9, Verdict::Pass));
    for (file, holds) in [
        ("report.html", "<html"),
        ("first/seed-9/report.html", "<html"),
        ("junit.xml", "<testsuite"),
        ("summary.md", "first"),
    ] {
        assert!(text(file).contains(holds), "{file} holds {holds}");
    }
    let packed = fs::File::open(call.out_folder.join("first/seed-9/history.jsonl.gz")).expect("there is a history");
    let mut history = String::new();
    flate2::read::GzDecoder::new(packed).read_to_string(&mut history).expect("the history is whole");
    let lines: Vec<&str> = history.lines().collect();
    assert_eq!(lines.len(), 2);
    assert!(lines[0].contains("pub-1"), "the header names the clients: {}", lines[0]);
    let event: Event = serde_json::from_str(lines[1]).expect("each line is an event");
    assert_eq!(event.at, Nanos(5));
}

#[test]
fn the_worst_verdict_decides_the_exit_code() {
    for (verdict, code) in [
        (Verdict::Vacuous, 104),
        (Verdict::Threshold, 99),
        (Verdict::Incomplete, 5),
        (Verdict::Undecided, 102),
        (Verdict::Violated, 100),
        (Verdict::NotDeterministic, 103),
        (Verdict::Internal, 1),
    ] {
        let script = FakeSimulator { bad: Some((1, verdict)), ..FakeSimulator::default() };
        assert_eq!(run_verb("run", &[("a.toml", &named("first"))], &[], &script).code, code, "{verdict:?}");
    }
}

#[test]
fn two_equal_runs_are_deterministic() {
    let options = ["--verify-determinism", "--seed", "1"];
    let call = run_verb("run", &[("a.toml", &named("first"))], &options, &FakeSimulator::default());
    assert_eq!(call.code, 0, "{}", call.out);
}

#[test]
fn the_first_event_that_differs_between_two_runs_is_shown_with_what_came_before() {
    let script = FakeSimulator { nondeterministic: true, ..FakeSimulator::default() };
    let call = run_verb("run", &[("a.toml", &named("first"))], &["--verify-determinism", "--seed", "1"], &script);
    assert_eq!(call.code, 103);
    insta::assert_snapshot!(call.out);
}

#[test]
fn a_sample_of_a_sweep_is_run_twice() {
    let sweep = |seeds: &str, script: &FakeSimulator| {
        run_verb("run", &[("a.toml", &named("first"))], &["--seeds", seeds], script)
    };
    let wavers = || FakeSimulator { nondeterministic: true, ..FakeSimulator::default() };
    let equal = sweep("1..60", &FakeSimulator::default());
    assert_eq!(equal.code, 0);
    assert!(equal.out.contains("60 runs: 60 pass, 2 of them run twice without a difference; "), "{}", equal.out);
    let differs = sweep("1..20", &wavers());
    assert_eq!(differs.code, 103, "{}", differs.out);
    assert!(differs.out.contains("1 of them run twice, 1 with a difference"), "{}", differs.out);
    let few = sweep("1..19", &wavers());
    assert_eq!(few.code, 0, "fewer than 20 runs are no sweep");
    assert!(!few.out.contains("twice"), "{}", few.out);
}

#[test]
fn the_generated_swarm_scenario_is_saved() {
    let options = ["--swarm", "--seed", "4"];
    let call = run_verb(
        "run",
        &[("a.toml", &named("first"))],
        &options,
        &FakeSimulator { draws: true, ..FakeSimulator::default() },
    );
    let drawn = fs::read_to_string(call.out_folder.join("first/seed-4/drawn.toml")).expect("it is beside the record");
    let concrete = Scenario::parse("drawn.toml", &drawn).expect("it is a scenario");
    assert!(!concrete.steps.is_empty() && concrete.swarm.is_none());
    let call = run_verb("run", &[("a.toml", &named("first"))], &["--seed", "4"], &FakeSimulator::default());
    assert!(!call.out_folder.join("first/seed-4/drawn.toml").exists());
}

#[test]
fn a_condition_that_no_seed_meets_makes_the_last_run_vacuous() {
    let script = FakeSimulator { never: true, ..FakeSimulator::default() };
    let call = run_verb("run", &[("a.toml", &named("first"))], &[], &script);
    assert_eq!(call.code, 104);
    assert!(call.out.contains("`leader-changed` should have happened at least once, and did not in 2 seeds"));
    let text = fs::read_to_string(call.out_folder.join("first/seed-2/run.json")).expect("there is a record");
    assert!(text.contains("\"verdict\": \"vacuous\""), "the record on disk says so too");
}

#[test]
fn a_single_seed_need_not_meet_sometimes_conditions() {
    let script = FakeSimulator { never: true, ..FakeSimulator::default() };
    assert_eq!(run_verb("run", &[("a.toml", &named("first"))], &["--seed", "1"], &script).code, 0);
}

#[test]
fn an_interrupt_starts_no_more_runs_and_prints_partial_results() {
    let script = FakeSimulator { interrupted: Some(Interrupt::default()), ..FakeSimulator::default() };
    let call = run_verb("run", &[("a.toml", &named("first"))], &["--jobs", "1"], &script);
    assert_eq!(call.code, exit::INCOMPLETE);
    insta::assert_snapshot!(call.out);
    assert!(call.out_folder.join("summary.md").exists());
}

#[test]
fn a_panic_of_the_simulation_is_an_internal_error_of_its_run() {
    let script = FakeSimulator { panics: true, ..FakeSimulator::default() };
    let call = run_verb("run", &[("a.toml", &named("first"))], &["--seed", "1"], &script);
    assert_eq!(call.code, exit::INTERNAL);
    assert!(call.out.contains("because the simulation panicked: the script panics"), "{}", call.out);
}

#[test]
fn an_invalid_scenario_keeps_all_from_running() {
    let valid = named("first");
    let invalid = named("second").replace("rate = 100", "raet = 100");
    for verb in ["run", "check"] {
        let call = run_verb(verb, &[("a.toml", &valid), ("b.toml", &invalid)], &[], &FakeSimulator::default());
        assert_eq!(call.code, exit::INVALID_SCENARIO);
        assert!(call.err.contains("did you mean `rate`?"), "{}", call.err);
        assert!(!call.out_folder.exists(), "nothing was run");
    }
}

#[test]
fn a_folder_without_scenarios_selects_nothing() {
    for verb in ["run", "check"] {
        let call = run_verb(verb, &[("notes.txt", "")], &[], &FakeSimulator::default());
        assert_eq!((call.code, call.out.as_str()), (exit::NOTHING_SELECTED, ""));
        assert!(call.err.contains("no scenario found"));
    }
}

#[test]
fn a_range_of_seeds_includes_both_ends() {
    let call = run_verb("run", &[("a.toml", &named("first"))], &["--seeds", "3..5"], &FakeSimulator::default());
    assert_eq!(call.code, 0);
    let lines: Vec<&str> = call.out.lines().filter(|line| line.starts_with("pass")).collect();
    assert_eq!(lines.len(), 3, "{}", call.out);
}

#[test]
fn usage_errors_suggest_a_fix() {
    for (options, expected) in [
        (["--sabotage", "confirm-before-sink"], "confirm-before-sync"),
        (["--seeds", "9..1"], "write 1..9"),
        (["--seeds", "1..100001"], "100,001 runs were requested, but the limit is 100,000"),
        (["--client", "pika"], "possible values: native, lapin"),
        (["--save-failures", "--swarm"], "'--save-failures' cannot be used with '--swarm'"),
    ] {
        let call = run_verb("run", &[("a.toml", &named("first"))], &options, &FakeSimulator::default());
        assert_eq!(call.code, exit::USAGE);
        assert!(call.err.contains(expected), "{}", call.err);
    }
}

#[test]
fn a_client_that_cannot_do_what_a_step_asks_is_refused_before_anything_runs() {
    let step = "\n[timeline]\nsteps = [{ at = \"1s\", ignore-flow = { client = \"pub\" }, for = \"1s\" }]\n";
    let text = format!("{}{step}", named("first"));
    let call = run_verb("run", &[("a.toml", &text)], &["--client", "lapin"], &FakeSimulator::default());
    assert_eq!(call.code, exit::USAGE);
    assert!(call.err.contains("only the native client can do `ignore-flow`"), "{}", call.err);
    let drawn = run_verb("run", &[("a.toml", &text)], &["--client", "lapin", "--swarm"], &FakeSimulator::default());
    assert_eq!(drawn.code, exit::PASS, "the swarm's steps come instead: {}", drawn.err);
}

#[test]
fn check_lists_valid_scenarios() {
    let (first, second) = two_scenarios();
    let call = run_verb("check", &[("a.toml", &first), ("b.toml", &second)], &[], &FakeSimulator::default());
    assert_eq!((call.code, call.err.as_str()), (exit::PASS, ""));
    insta::assert_snapshot!(call.out);
}

#[test]
fn a_non_scenario_file_gets_a_short_error() {
    let mut prose = String::from("# Warren\n\n");
    for line in 0..200 {
        prose += &format!("This is line {line}: it is not TOML, and *never* was.\n");
    }
    let manifest = "[package]\nname = \"x\"\nedition = \"2024\"\nauthors = []\nlicense = \"MIT\"\n".to_owned();
    for text in [prose, manifest] {
        let call = run_verb("check", &[("README.toml", &text)], &[], &FakeSimulator::default());
        assert_eq!(call.code, exit::INVALID_SCENARIO);
        assert!(call.err.contains("more are not shown; this does not look like a scenario at all"), "{}", call.err);
        assert!(call.err.lines().count() < 40, "{}", call.err);
    }
    let call = run_verb("check", &[("a.toml", "{\"version\": 1}")], &[], &FakeSimulator::default());
    assert!(call.err.contains("1 mistake; this does not look like a scenario at all"), "{}", call.err);
    // A real scenario with many errors is still recognized as a scenario.
    let bad = named("a") + &"[[consumers]]\nnane = 1\n".repeat(9);
    let call = run_verb("check", &[("a.toml", &bad)], &[], &FakeSimulator::default());
    assert!(call.err.contains("more are not shown") && !call.err.contains("at all"), "{}", call.err);
}

#[test]
#[ignore = "second tier: slow"]
fn the_help_of_each_command_matches_its_snapshot() {
    let verbs = ferret_cli::verbs();
    for verb in std::iter::once(None).chain(verbs.iter().map(|verb| Some(verb.as_str()))) {
        insta::assert_snapshot!(format!("help_{}", verb.unwrap_or("ferret")), ferret_cli::help(verb));
    }
}
