//! Uses the released library interface as a user's program does: only through `ferret` and `ferret_reports`.

use std::{ffi::OsString, fs, sync::atomic::AtomicBool};

use ferret::{
    check::{CheckConfig, Invariant, check},
    cli::{self, Interrupt, Simulate, Simulated, Simulation, Streams, Style, exit},
    explain::{Narrator, Story},
    export,
    history::{EventKind, History},
    progress::Progress,
    run::{Bare, RunOptions, RunOutput, run},
    scenario::Scenario,
    search::{filter::Filter, hunt, plan},
    sim::TraceEvent,
};
use ferret_reports::{InvariantVerdict, Verdict};

const TEXT: &str = r#"
version = 1
name = "leader-killed"
run = { duration = "3s" }
cluster = { nodes = 3 }
queues = [{ name = "orders" }]
publishers = [{ name = "shop", queue = "orders", rate = 10 }]
consumers = [{ name = "billing", queue = "orders" }]
timeline = { steps = [{ at = "1s", kill = { node = "leader:orders" }, for = "1s" }] }
"#;

fn scenario() -> Scenario {
    Scenario::parse("leader-killed.toml", TEXT).expect("the scenario is valid")
}

fn simulate(scenario: &Scenario) -> RunOutput {
    run(scenario, 1, &RunOptions::default(), &AtomicBool::new(false), &Progress::default())
}

#[test]
fn a_history_passes_as_recorded_and_fails_without_its_publishes() {
    let RunOutput { record, mut history, .. } = simulate(&scenario());
    assert_eq!(record.verdict, Verdict::Pass, "{:?}", record.reasons);
    let is_violated = |history: &History| {
        let results = check(history, &CheckConfig::default(), &[Invariant::NoPhantom]);
        results.iter().any(|result| result.verdict == InvariantVerdict::Violated)
    };
    assert!(!is_violated(&history));
    history.events.retain(|event| !matches!(event.kind, EventKind::Publish { .. } | EventKind::PublishOutcome { .. }));
    assert!(is_violated(&history), "clients received messages that were never published");
}

#[test]
fn a_changed_field_of_a_scenario_changes_the_run() {
    let mut scenario = scenario();
    assert_eq!(simulate(&scenario).record.faults.len(), 1);
    scenario.steps.clear();
    assert!(simulate(&scenario).record.faults.is_empty());
}

#[test]
fn a_history_can_be_explained_and_exported() {
    let RunOutput { record, history, .. } = simulate(&scenario());
    let narrator = Narrator::new(&history);
    assert_eq!(narrator.events().count(), history.events.len());
    assert_eq!(narrator.event(history.events.len()), None);
    let name = narrator.message(&format!("{}/1", history.clients[0])).expect("the first message was published");
    assert_eq!(Story::of(&narrator, &record, Some(&name)).lives.len(), 1);
    assert!(narrator.message("1").expect_err("a name has two parts").contains("PUBLISHER/NUMBER"));
    let lines = export::history::write_events(&mut Vec::new(), &history).expect("a vector accepts all writes");
    assert_eq!(lines, history.events.len() as u64);
}

#[test]
fn scenarios_and_seeds_can_be_selected() {
    let scenarios = [scenario(), Scenario { name: "other".to_owned(), ..scenario() }];
    let filter = Filter::parse("name(leader)").expect("the filter is valid");
    assert_eq!(scenarios.each_ref().map(|scenario| filter.picks(scenario)), [true, false]);
    assert_eq!(hunt::scenario_of(&scenarios, 2).name, "other");
    assert_eq!(plan::seed_range("9..1").err().as_deref(), Some("the range ends before it begins: write 1..9"));
}

/// The real simulator, with the verdict of every run replaced.
struct WithVerdict(Verdict);

impl Simulate for WithVerdict {
    type Event = TraceEvent;

    fn simulate(
        &self,
        scenario: &Scenario,
        seed: u64,
        options: &RunOptions,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> Simulated<TraceEvent> {
        let mut simulated = Simulation.simulate(scenario, seed, options, stop, progress);
        simulated.record.verdict = self.0;
        simulated
    }

    fn bare(&self, _: &Scenario, _: &Simulated<TraceEvent>) -> Option<Bare> {
        None
    }

    fn describe(event: &TraceEvent, machines: &[String]) -> String {
        Simulation::describe(event, machines)
    }
}

#[test]
fn the_command_line_runs_a_users_simulator() {
    let folder = tempfile::tempdir().expect("a folder for the test");
    let file = folder.path().join("leader-killed.toml");
    fs::write(&file, TEXT).expect("the file is written");
    let code = |verdict| {
        let args: [OsString; 5] =
            ["ferret".into(), "run".into(), file.clone().into(), "--out".into(), folder.path().join("out").into()];
        let mut streams = Streams {
            out: &mut Vec::new(),
            err: &mut Vec::new(),
            out_style: Style::PLAIN,
            err_style: Style::PLAIN,
            progress: false,
        };
        cli::main(args, &WithVerdict(verdict), &Interrupt::default(), &mut streams)
    };
    assert_eq!(code(Verdict::Pass), exit::PASS);
    assert_eq!(code(Verdict::Undecided), Verdict::Undecided.exit_code());
}
