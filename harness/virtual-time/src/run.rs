//! Runs one seed of a scenario with processes, and the further runs that its verdict needs.

use std::{
    cell::{Cell, OnceCell, RefCell},
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use ferret_analysis::outcome::{Difference, Kind, Measurements, Outcome, Runs, Variant};
use ferret_app::{Baseline, Observations, StackPoint, compare_runs, effects_severity, needs_reference};
use ferret_engine::{
    FinishedRun, RunOptions,
    progress::{Phase, Progress, monitor::Notice},
};
use ferret_record::{FindingName, InvariantResult, Reason, RunResult, Source, Verdict};
use ferret_scenario::{Scenario, findings::Severity};
use ferret_supervisor::{Reuse, Snapshots};

use crate::{
    confirmation::{Confirmations, Repetition},
    effort::EffortMeter,
    error::Error,
    isolation::Announcer,
    rabbitmq_nodes::{Clusters, controls},
    reference::{Reference, References},
    shortcuts::{Shortcuts, Skipping},
    start_seed::{first_of_block, with_other_start},
    trial::{Context, Purpose, abandon, application_key, run_once},
    waits::{Exposure, traffic},
};

/// What a run may take over from other runs.
#[derive(Clone, Default)]
pub struct Sharing {
    pub snapshots: Arc<Snapshots>,
    pub references: Arc<References>,
    pub clusters: Arc<Clusters>,
    pub confirmations: Arc<Confirmations>,
    pub announcer: Arc<Announcer>,
    pub effort: Arc<EffortMeter>,
    pub reuse: Reuse,
    /// Whether the run is one point of an exploration, which reports each cause once.
    pub is_point: bool,
    /// Whether this is the only run of its command. Its observations then have its result files.
    pub leaves_results: bool,
}

impl Sharing {
    /// Returns the value for a run that stands alone.
    pub fn nothing() -> Self {
        Self { reuse: Reuse::Nothing, ..Self::default() }
    }
}

/// Runs a scenario with processes on a dedicated thread, until it finishes or `stop` is set.
///
/// All events stay in memory. `sharing` changes only the cost of the run.
pub fn run(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    sharing: &Sharing,
    stop: &AtomicBool,
    progress: &Progress,
) -> FinishedRun<Observations> {
    #[expect(clippy::disallowed_methods, reason = "wall time is only reported")]
    let began = Instant::now();
    let scenario = options.applied_to(scenario);
    let context = Context { seed, options, sharing, shortcuts: Shortcuts::of(&scenario), stop, progress };
    let further_cpu = Cell::default();
    let runs = RunMaker { context, further_cpu: &further_cpu }.with_all_shortcuts(&scenario);

    let surveyed = scenario.needs_survey(seed).then(|| runs.reference(&scenario)).flatten();
    let scenario = scenario.drawn_with_survey(seed, surveyed.as_ref().map(|reference| &reference.survey));
    let mut judged = runs.run_and_compare(&scenario);
    let runs = runs.confirm_without_shortcuts(&mut judged, &scenario);
    runs.confirm_from_cold_start(&mut judged, &scenario);

    judged.observations.drawn = scenario.swarm.is_some().then_some(scenario);
    judged.cpu = judged.cpu.map(|own| own + further_cpu.get());
    judged.record.wall_seconds = began.elapsed().as_secs_f64();
    progress.enter(Phase::Done);
    judged
}

/// Makes one run, and those with which it is compared.
#[derive(Clone, Copy)]
struct RunMaker<'a> {
    context: Context<'a>,
    /// The CPU time of all runs but the one that gives the result.
    further_cpu: &'a Cell<Duration>,
}

struct Variants<'a> {
    runs: RunMaker<'a>,
    reference: &'a Reference,
    with_faults: &'a Scenario,
    /// Whether the run has already waited for late work, as it does after a failed check.
    has_waited: bool,
    /// Whether a difference can only add a warning, in an application whose waits are expensive.
    trusts_any_wait: bool,
    exposure: Exposure,
    /// The [`traffic`] of the run with faults.
    traffic: usize,
    /// The repetition of the run with a wait for late work, if the comparison has needed it.
    late: OnceCell<Observations>,
    /// See [`Runs::resumes_with_more_input`].
    resumes: OnceCell<Option<bool>>,
    /// The first difference, once it is known.
    provisional: RefCell<Option<Difference>>,
}

impl RunMaker<'_> {
    /// Also skips the shutdown, if the scenario asks for shortcuts and the run without faults allows it.
    fn with_all_shortcuts(self, scenario: &Scenario) -> Self {
        if self.context.shortcuts.skipping != Skipping::Eager || scenario.application.keeps_data {
            return self;
        }

        let killing = self.with_shortcuts(Shortcuts { skips_shutdown: true, ..self.context.shortcuts });
        let references = self.reference(scenario).zip(killing.reference(scenario));
        if references.is_some_and(|(stopped, killed)| stopped.can_do_without_shutdown(&killed)) {
            killing
        } else {
            self
        }
    }

    fn with_shortcuts(self, shortcuts: Shortcuts) -> Self {
        Self { context: Context { shortcuts, ..self.context }, ..self }
    }

    fn run_and_compare(self, scenario: &Scenario) -> FinishedRun<Observations> {
        let mut judged = run_once(scenario, self.context, Purpose::Verdict);
        self.compare(&mut judged, scenario);
        judged
    }

    fn compare(self, judged: &mut FinishedRun<Observations>, scenario: &Scenario) {
        if judged.observations.has_only_helpers {
            let again = |control: &Scenario| Ok::<_, Infallible>(run_once(control, self.context, Purpose::Verdict));
            let Ok(()) = controls::decide(scenario, judged, scenario.sabotage.is_some(), again);
            return;
        }

        let record = &mut judged.record;
        let observations = &mut judged.observations;
        // A further run would write to a server outside.
        let is_self_contained = observations.application.replayable != Some(false);
        if !is_self_contained || !needs_reference(record, observations, scenario) {
            return compare_runs(record, observations, scenario, None);
        }

        let reference = self.reference(scenario);
        let has_waited = record.violated().any(|result| result.finding.source == Source::Check)
            || matches!(&observations.data, Some(Ok(data)) if data.has_waited);
        let trusts_any_wait = scenario.application.shortcuts == Some(true) && !can_data_decide(record, scenario);
        let variants = reference.as_deref().map(|reference| Variants {
            runs: self,
            reference,
            with_faults: scenario,
            has_waited,
            trusts_any_wait,
            exposure: Exposure::of(record, &observations.flow),
            traffic: traffic(&observations.flow),
            late: OnceCell::new(),
            resumes: OnceCell::new(),
            provisional: RefCell::default(),
        });
        let baseline = variants.as_ref().map(|variants| Baseline {
            flow: &variants.reference.flow,
            doubts: &variants.reference.doubts,
            data: variants.reference.data.as_ref(),
            runs: variants,
        });
        let mut compared = record.clone();
        compare_runs(&mut compared, observations, scenario, baseline);
        let (late, provisional) = variants
            .map_or((None, None), |it| (it.late.into_inner(), it.provisional.into_inner().map(|it| it.describe())));
        if let Some(late) = late {
            // The late run has executed the faults again, so it is also a replay.
            let is_independent = !observations.has_reused && observations.caveats.is_empty();
            if is_independent && late.trace_at_rest.is_some() && late.trace_at_rest == observations.trace_at_rest {
                observations.application.replayable.get_or_insert(true);
            }
            observations.late_flow = Some(late.flow);
        }

        // An interrupted reference might have explained a difference, so that comparison does not count.
        if !self.is_stopped() {
            *record = compared;
        } else {
            observations.application.data = None;
            let note = |it| format!("provisional: {it}. The run was stopped before further runs had decided that");
            observations.application.notes.extend(provisional.as_ref().map(note));
            observations.provisional = provisional;
            // A finished run keeps a failure that needs no comparison.
            if !matches!(record.verdict(), Verdict::Violated | Verdict::Threshold | Verdict::Incomplete) {
                record.add_problem(Reason::Stopped);
            }
        }
    }

    /// Repeats the first run with each symptom that a shortcut may have caused. If the repetition has other symptoms,
    /// it replaces the run. Returns the maker of the result.
    fn confirm_without_shortcuts(self, judged: &mut FinishedRun<Observations>, scenario: &Scenario) -> Self {
        let Context { shortcuts, sharing, .. } = self.context;
        let application = application_key(scenario);
        let symptoms = Repetition::WithoutShortcuts.symptoms(&application, judged);
        if shortcuts.skipping != Skipping::Eager || sharing.confirmations.has_all(&symptoms) {
            return self;
        }

        let skips_shutdown = shortcuts.skips_shutdown && !may_need_shutdown(judged);
        let careful = self.with_shortcuts(Shortcuts { skipping: Skipping::EagerUntilLastStep, skips_shutdown });
        let mut repeated = careful.run_and_compare(scenario);
        let confirmed = Repetition::WithoutShortcuts.symptoms(&application, &repeated);
        let is_replaced = confirmed != symptoms;
        if !self.is_stopped() {
            sharing.confirmations.add(confirmed);
        }

        if is_replaced {
            std::mem::swap(judged, &mut repeated);
        }
        self.count_cpu(&repeated);
        if is_replaced { careful } else { self }
    }

    /// Repeats the first failure with each symptom from a cold start. If that passes, the run is undecided.
    fn confirm_from_cold_start(self, judged: &mut FinishedRun<Observations>, scenario: &Scenario) {
        let sharing = self.context.sharing;
        if judged.record.verdict() != Verdict::Violated {
            return;
        }

        let application = application_key(scenario);
        let symptoms = Repetition::ColdStart.symptoms(&application, judged);
        let FinishedRun { record, observations, .. } = judged;
        observations.is_known_failure = sharing.confirmations.has_all(&symptoms);
        if !observations.has_reused {
            return sharing.confirmations.add(symptoms);
        }
        if observations.application.replayable == Some(false) || observations.is_known_failure {
            return;
        }

        let alone = Sharing { reuse: Reuse::Nothing, ..sharing.clone() };
        let mut cold = run_once(scenario, Context { sharing: &alone, ..self.context }, Purpose::Verdict);

        // The failure is about to be reported, so it gets its own wait for late work.
        let with_own_wait = Sharing { is_point: false, ..sharing.clone() };
        let context = Context { sharing: &with_own_wait, ..self.context };
        RunMaker { context, further_cpu: self.further_cpu }.compare(&mut cold, scenario);
        self.count_cpu(&cold);
        // An interrupted run neither confirms nor refutes the failure.
        if self.is_stopped() {
            return;
        }

        sharing.confirmations.add(Repetition::ColdStart.symptoms(&application, &cold));
        let has_same_trace = cold.record.trace_hash == record.trace_hash;
        sharing.confirmations.note_cold_start(&application, has_same_trace);
        if has_same_trace {
            observations.application.replayable = Some(true);
        }
        if matches!(cold.record.verdict(), Verdict::Violated | Verdict::Incomplete) {
            return;
        }

        sharing.snapshots.switch_off(&application, "a failure did not repeat from a cold start".to_owned());
        let invariant = record.violated().next().map(|result| result.name.clone()).unwrap_or_default();
        abandon(record, Error::Unconfirmed { invariant });
    }

    fn reference(self, scenario: &Scenario) -> Option<Arc<Reference>> {
        let run = |scenario: &Scenario| self.run_without_faults(scenario, &Variant::default());
        self.context.sharing.references.get(scenario, self.context, run)
    }

    fn run_without_faults(self, scenario: &Scenario, variant: &Variant) -> FinishedRun<Observations> {
        let Context { seed, shortcuts, .. } = self.context;
        // Each experiment draws other random numbers, so that a short value is less likely to be equal in all.
        let experiment = if variant.is_late { 2 } else { 1 };
        let seed = if variant.is_shifted { with_other_start(seed, experiment) } else { first_of_block(seed) };
        // A reference is the same for an eager run and for its confirmation.
        let shortcuts = Shortcuts { skipping: Shortcuts::of(scenario).skipping, ..shortcuts };
        let context = Context { seed, shortcuts, options: &RunOptions::default(), ..self.context };
        RunMaker { context, further_cpu: self.further_cpu }.run_for_data(scenario, variant)
    }

    fn run_for_data(self, scenario: &Scenario, variant: &Variant) -> FinishedRun<Observations> {
        let Context { sharing, progress, .. } = self.context;
        // The variants share their start-up, even if the run with faults stands alone.
        let reuse = if *variant == Variant::default() { sharing.reuse } else { Reuse::Everything };
        let sharing = &Sharing { reuse, leaves_results: false, ..sharing.clone() };
        let context = Context { sharing, progress: &progress.fork(), ..self.context };

        let judged = run_once(scenario, context, Purpose::Data(variant.clone()));
        self.count_cpu(&judged);
        judged
    }

    fn count_cpu(self, further: &FinishedRun<Observations>) {
        self.further_cpu.update(|cpu| cpu + further.cpu.unwrap_or_default());
    }

    fn is_stopped(self) -> bool {
        self.context.stop.load(Ordering::Relaxed)
    }
}

impl Variants<'_> {
    /// Further runs can take minutes, so the user learns what they are for.
    fn show_provisional(&self) {
        if let Some((monitor, difference)) =
            self.runs.context.progress.monitor().zip(self.provisional.borrow().as_ref())
        {
            monitor
                .notify(Notice::Provisional { table: difference.table.to_string(), sentence: difference.describe() });
        }
    }
}

impl Runs for Variants<'_> {
    fn reference(&self, variant: &Variant) -> Option<Arc<Outcome>> {
        self.reference.variant(variant, self.runs.context.stop, |scenario| {
            self.show_provisional();
            self.runs.run_without_faults(scenario, variant)
        })
    }

    fn resumes_with_more_input(&self) -> Option<bool> {
        *self.resumes.get_or_init(|| {
            let mut scenario = self.with_faults.clone();
            scenario.application.keeps_data = false;
            let record =
                self.runs.run_for_data(&scenario, &Variant { repeats_load: true, ..Variant::default() }).record;

            let results = [record.result(FindingName::Returns.name())?, record.result(FindingName::Publishes.name())?];
            if results.iter().any(|result| result.is_suspected()) || record.verdict() == Verdict::Incomplete {
                return None;
            }
            Some(results.iter().all(|result| !result.is_violated()))
        })
    }

    fn delayed_by_silence(&self, queue: &str) -> Option<Arc<Outcome>> {
        let silent = Variant { silent_queue: Some(queue.to_owned()), is_late: true, ..Variant::default() };
        let run = |scenario: &Scenario| self.runs.run_without_faults(scenario, &silent);
        self.reference.delayed_by_silence(&silent, self.runs.context.stop, run)
    }

    fn measurements(&self) -> &Measurements {
        &self.reference.measurements
    }

    fn is_lasting(&self, difference: &Difference) -> bool {
        let waits = &self.reference.waits;
        if self.trusts_any_wait {
            return waits.has_outlasted(difference);
        }
        self.runs.context.sharing.is_point && waits.is_lasting(difference, &self.exposure)
    }

    fn note_wait(&self, before: &[&Difference], after: &[&Difference]) {
        let was_idle =
            self.late.get().is_some_and(|late| !late.flow.is_truncated && traffic(&late.flow) <= self.traffic);
        self.reference.waits.add(before, after, &self.exposure, was_idle);
    }

    fn note_provisional(&self, difference: &Difference) {
        // After a stop, the experiments lack their runs, so each time and id would look like a difference.
        if !self.runs.is_stopped() {
            self.provisional.replace(Some(difference.clone()));
        }
    }

    fn late_outcome(&self) -> Option<Arc<Outcome>> {
        if self.has_waited {
            return None;
        }

        let late = self.late.get_or_init(|| {
            self.show_provisional();
            let mut scenario = self.with_faults.clone();
            scenario.application.keeps_data = false;
            self.runs.run_for_data(&scenario, &Variant { is_late: true, ..Variant::default() }).observations
        });
        Some(Arc::clone(&late.data.as_ref()?.as_ref().ok()?.outcome))
    }
}

/// Returns whether the comparison of the data can change the verdict, and not only add a warning.
fn can_data_decide(record: &RunResult, scenario: &Scenario) -> bool {
    record.verdict() != Verdict::Pass || effects_severity(scenario) == Severity::Fail
}

/// Returns whether the findings of a run may come from its skipped shutdown. The checks run before that, and a shutdown
/// takes no repeated work back.
fn may_need_shutdown(judged: &FinishedRun<Observations>) -> bool {
    let record = &judged.record;
    let differences = judged.observations.application.data.iter().flat_map(|data| &data.differences);
    let mut kinds = differences.map(|difference| &difference.kind);
    if record.verdict() == Verdict::Pass {
        return true;
    }

    let is_of_data = record.violated().all(|result| result.name == FindingName::Effects);
    let has_only_repeated_work = is_of_data && kinds.clone().count() > 0 && kinds.all(|it| it == Kind::Repeated.name());
    !has_only_repeated_work && !record.violated().any(|result| result.finding.source == Source::Check)
}

/// Repeats a run up to one of its instants. The result has the stacks there, unless the run differed before. The rest
/// of the result means nothing. The scenario's swarm must have been drawn.
pub fn run_for_stacks(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    sharing: &Sharing,
    point: &StackPoint,
    stop: &AtomicBool,
) -> FinishedRun<Observations> {
    let mut scenario = options.applied_to(scenario);
    scenario.application.keeps_data = false;
    let shortcuts = Shortcuts::of(&scenario);
    let context = Context { seed, options, sharing, shortcuts, stop, progress: &Progress::default() };
    run_once(&scenario, context, Purpose::Stacks(point.clone()))
}

/// The name of the warning that a run is not replayable.
pub const REPLAYABLE: &str = "replayable";

/// Marks a run as not replayable, with a warning that gives the reason.
pub fn mark_unreplayable(record: &mut RunResult, observations: &mut Observations, why: String) {
    observations.application.replayable = Some(false);
    record.invariants.push(replay_warning("this run is not replayable".to_owned(), why));
}

pub(crate) fn replay_warning(impact: String, explanation: String) -> InvariantResult {
    InvariantResult::warning(REPLAYABLE, "the same seed gives the same run", impact, explanation)
}
