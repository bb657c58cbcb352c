//! Shrinks a failing run of an application, or on RabbitMQ, to the steps that the failure needs. The searches are in
//! `ferret-search`.

use std::{
    io,
    path::Path,
    time::{Duration, Instant},
};

use ferret_app::{Observations, mask_copy, present_images, programs_hash, unmask_copy};
use ferret_engine::FinishedRun;
use ferret_record::counted;
use ferret_reports::Verdict;
use ferret_scenario::{Invariant, KnownBug, Repro, Scenario, text::toml_writer};
use ferret_search::{
    ShrunkScenario, ShrunkTimeline, TimelineRun, TimelineRunner, shrink_timeline, shrink_with_few_runs,
};
use warren_protocol::text::quoted;

use super::{ReproducerFile, Search, Shrunk, prepare_reproducer, unshrinkable_reason};
use crate::{
    files::build_id::build_id,
    runner::{
        cpu_meter::CpuMeter,
        interrupt::Interrupt,
        run_thread::simulate_on_new_thread,
        simulate::{RunRequest, Simulate},
        ticker::now,
        workers::Workers,
    },
    terminal::{escape::Shown, streams::Streams, style::wrapped},
};

impl Search<'_> {
    /// Like [`Self::run`]. `first` is the scenario's run.
    pub(super) fn shrink_timeline(
        &self,
        first: FinishedRun<Option<Observations>>,
        simulate: &CpuMeter<'_>,
        interrupt: &Interrupt,
        streams: &mut Streams<'_>,
        out: &ReproducerFile<'_>,
    ) -> io::Result<Shrunk> {
        let name = &self.scenario.name;
        let seed = self.seed;
        let record = &first.record;
        let Some(goal) = record.violated().map(|it| it.name.clone()).find(|it| self.goal.is_none_or(|goal| goal == it))
        else {
            let why = match record.violated().next() {
                Some(other) => format!("another invariant is violated: shrink it with --invariant {}", other.name),
                None if record.verdict() == Verdict::Pass => {
                    "nothing is violated, there is nothing to shrink".to_owned()
                }
                None => format!("{}: {}", unshrinkable_reason(record.verdict()), record.reason_texts().join("; ")),
            };
            writeln!(streams.out, "{name} with seed {seed}: {why}")?;
            return Ok(Shrunk::NoFailure(record.verdict()));
        };
        let mut runner = Runner {
            simulate,
            interrupt,
            goal: &goal,
            seed,
            workers: self.workers,
            began: now(),
            budget: self.budget,
            runs: 0,
            has_stopped: false,
        };
        if self.scenario.uses_rabbitmq() {
            let budget = self.budget.as_secs();
            writeln!(streams.err, "shrinking {goal} for up to {budget} s (Ctrl-C keeps the best)")?;
        }
        let ShrunkScenario { scenario, failure } = self.search(timeline_run(&goal, first), &mut runner)?;
        let steps: Vec<String> = scenario.steps.iter().map(|step| scenario.step(step)).collect();
        let is_exact = runner.run_one(&scenario).failure.is_some_and(|again| again.trace_hash == failure.trace_hash);
        self.write_reproducer(&scenario, &goal, &failure.trace_hash, out)?;

        writeln!(
            streams.out,
            "shrunk            {name}  seed {seed}: {} → {}{} ({} runs in {:.0} s{}{})",
            counted(self.scenario.steps.len() as u64, "fault"),
            steps.len(),
            describe_load(self.scenario, &scenario),
            runner.runs + 1,
            runner.began.elapsed().as_secs_f64(),
            if runner.has_stopped { ", stopped early" } else { "" },
            simulate.summary_suffix()
        )?;
        let style = streams.out_style;
        writeln!(streams.out, "{}", style.bad(&wrapped("  still violated: ", &failure.reason, style.width)))?;
        steps.iter().try_for_each(|step| writeln!(streams.out, "  {step}"))?;
        let file = quoted(&out.path().shown());
        if runner.has_stopped && !interrupt.asked() {
            writeln!(streams.out, "  the budget is spent; to continue: ferret shrink {file} --budget 10m")?;
        }
        if !is_exact && !interrupt.asked() {
            writeln!(
                streams.out,
                "  a second run differed; for the difference: ferret run {file} --verify-determinism"
            )?;
        }
        writeln!(streams.out, "  replay: ferret replay {file}")?;
        Ok(Shrunk::Written)
    }

    /// `first` has failed.
    fn search(&self, mut first: TimelineRun, runner: &mut Runner<'_>) -> io::Result<ShrunkScenario> {
        let invalid = |problems| io::Error::other(format!("a shrunk scenario is not valid: {problems:?}"));
        if self.scenario.has_processes() {
            let ShrunkTimeline { steps, failure } =
                shrink_timeline(self.scenario, self.seed, first, runner).expect("the run has failed");
            return Ok(ShrunkScenario {
                scenario: self.scenario.with_steps(&steps, self.seed).map_err(invalid)?,
                failure,
            });
        }
        // The search edits the text, which must therefore have the options of the command line.
        let text = prepare_reproducer(self.scenario.clone(), runner.goal).to_toml();
        let mut start = Scenario::parse(&self.scenario.path, &text).map_err(invalid)?;
        if runner.goal == Invariant::Quorum.name() {
            accept_other_bugs(&mut start, &mut first, runner);
        }
        shrink_with_few_runs(&start, self.seed, first, runner)
            .ok_or_else(|| io::Error::other("a shrunk timeline is not valid"))
    }

    fn write_reproducer(
        &self,
        scenario: &Scenario,
        goal: &str,
        trace_hash: &str,
        out: &ReproducerFile<'_>,
    ) -> io::Result<()> {
        let folder = out.path().parent().unwrap_or(Path::new(""));
        let mut text = scenario.text_for_folder(folder) + "\n[repro]\n";
        let programs = programs_hash(scenario);
        let values = [goal, trace_hash, build_id(), &programs, self.found_by];
        for (key, value) in ["violates", "trace", "build", "programs", "found-by"].into_iter().zip(values) {
            if key != "programs" || scenario.has_processes() {
                text += &format!("{key} = {}\n", toml_writer::string(value));
            }
        }
        for (name, image) in present_images(scenario) {
            text.extend(image.repo_digest.iter().map(|digest| format!("# The digest of its manifest: {digest}\n")));
            text += &format!("images.{} = \"{}\"\n", toml_writer::string(name), image.id);
        }

        let faults = counted(scenario.steps.len() as u64, "fault");
        let text = mask_copy(&text, scenario, folder);
        // The hash is that of the text as it is loaded, with its secrets.
        let loaded = unmask_copy(text.clone(), out.path(), crate::files::paths::read_source);
        let hash = Repro::hash_of(loaded.as_deref().unwrap_or(&text));
        out.write(&format!("# Violates {goal} with {faults}.\n"), &format!("{text}text-hash = \"{hash}\"\n"))
    }
}

/// Accepts each known violation of `quorum` without which `run` still fails.
///
/// These bugs are easy to trigger, so the search would otherwise replace a rarer failure with one of them.
fn accept_other_bugs(scenario: &mut Scenario, run: &mut TimelineRun, runner: &mut impl TimelineRunner) {
    for bug in [KnownBug::UnsyncedAck, KnownBug::StaleWrittenIndex] {
        let mut accepted = scenario.expect.accepted.clone();
        if !accepted.insert(bug) {
            continue;
        }

        let mut candidate = scenario.clone();
        candidate.accept(&accepted);
        let runs = runner.run(std::slice::from_ref(&candidate)).unwrap_or_default();
        if let Some(failed) = runs.into_iter().find(|run| run.failure.is_some()) {
            *scenario = candidate;
            *run = failed;
        }
    }
}

/// Describes how the load of built-in clients has shrunk, after a comma.
fn describe_load(before: &Scenario, after: &Scenario) -> String {
    let load = |scenario: &Scenario| {
        let rate = scenario.publishers.iter().fold(0.0, |sum, group| sum + group.rate * f64::from(group.count));
        format!("{rate} messages/s for {:?}", scenario.run.duration)
    };
    if load(before) == load(after) { String::new() } else { format!(", {} → {}", load(before), load(after)) }
}

/// Runs the candidates of the search in parallel, until the budget is spent.
struct Runner<'a> {
    simulate: &'a dyn Simulate,
    interrupt: &'a Interrupt,
    goal: &'a str,
    seed: u64,
    workers: usize,
    began: Instant,
    budget: Duration,
    runs: usize,
    /// Whether the search had more candidates than were run.
    has_stopped: bool,
}

impl Runner<'_> {
    fn run_one(&self, scenario: &Scenario) -> TimelineRun {
        let request = RunRequest::new(scenario, self.seed);
        timeline_run(self.goal, simulate_on_new_thread(self.simulate, request, self.interrupt))
    }
}

impl TimelineRunner for Runner<'_> {
    fn width(&self) -> usize {
        self.workers
    }

    fn run(&mut self, scenarios: &[Scenario]) -> Option<Vec<TimelineRun>> {
        self.has_stopped |= self.interrupt.asked() || self.began.elapsed() >= self.budget;
        if self.has_stopped {
            return None;
        }
        self.runs += scenarios.len();
        let runs = Workers::new(self.workers, scenarios.len()).map(|| true, |index| self.run_one(&scenarios[index]));

        // An interrupted run may fail only because it was cut short.
        self.has_stopped = self.interrupt.asked();
        if self.has_stopped { None } else { Some(runs) }
    }
}

fn timeline_run(
    goal: &str,
    FinishedRun { record, observations, .. }: FinishedRun<Option<Observations>>,
) -> TimelineRun {
    let observations = observations.unwrap_or_default();
    TimelineRun::new(goal, &record, observations.events, observations.flow.load_began_ns)
}
