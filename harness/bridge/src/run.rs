//! Runs one seed of a scenario with processes, and the further runs that its verdict needs.

use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use ferret_app::internal::{Baseline, Judged, Observations, StackPoint, compare_runs, needs_reference};
use ferret_engine::{
    RunOptions,
    progress::{Phase, Progress},
};
use ferret_model::Scenario;
use ferret_outcome::{Outcome, Runs, Variant};
use ferret_rabbitmq_nodes::Clusters;
use ferret_record::{InvariantResult, Reason, RunRecord, Source, Verdict};
use ferret_supervisor::internal::{Reuse, Snapshots};

use crate::{
    confirmation::Confirmations,
    error::Error,
    isolation::Announcer,
    reference::{Reference, References},
    start_seed::{first_of_block, with_other_start},
    trial::{Purpose, abandon, application_key, run_once},
};

/// What a run may take over from other runs.
#[derive(Clone, Default)]
pub struct Sharing {
    pub snapshots: Arc<Snapshots>,
    pub references: Arc<References>,
    pub clusters: Arc<Clusters>,
    pub confirmations: Arc<Confirmations>,
    pub announcer: Arc<Announcer>,
    pub reuse: Reuse,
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
) -> Judged {
    #[expect(clippy::disallowed_methods, reason = "wall time is only reported")]
    let began = Instant::now();
    let further = FurtherRuns { seed, options, sharing, stop, cpu: Cell::default() };

    let scenario = options.applied_to(scenario);
    let surveyed = scenario.needs_survey(seed).then(|| further.reference(&scenario)).flatten();
    let scenario = scenario.drawn_with_survey(seed, surveyed.as_ref().map(|reference| &reference.survey));
    let run_and_compare = |sharing: &Sharing| {
        let mut judged = run_once(&scenario, seed, options, sharing, Purpose::Verdict, stop, progress);
        further.compare(&mut judged, &scenario, surveyed.clone());
        judged
    };
    let mut judged = run_and_compare(sharing);
    confirm_failure(&mut judged, &scenario, sharing, run_and_compare);

    let Judged { output, observations } = &mut judged;
    observations.drawn = scenario.swarm.is_some().then_some(scenario);
    output.cpu = output.cpu.map(|own| own + further.cpu.get());
    output.record.wall_seconds = began.elapsed().as_secs_f64();
    progress.enter(Phase::Done);
    judged
}

/// Makes the runs with which one run is compared.
struct FurtherRuns<'a> {
    seed: u64,
    options: &'a RunOptions,
    sharing: &'a Sharing,
    stop: &'a AtomicBool,
    cpu: Cell<Duration>,
}

struct Variants<'a> {
    further: &'a FurtherRuns<'a>,
    reference: &'a Reference,
    with_faults: &'a Scenario,
    /// A run with a failed check has already waited for late work.
    has_waited: bool,
}

impl FurtherRuns<'_> {
    fn compare(&self, judged: &mut Judged, scenario: &Scenario, surveyed: Option<Arc<Reference>>) {
        let record = &mut judged.output.record;
        let observations = &mut judged.observations;
        // A further run would write to a server outside.
        let is_self_contained = observations.application.replayable != Some(false);
        if !is_self_contained || !needs_reference(record, observations, scenario) {
            return compare_runs(record, observations, scenario, None);
        }

        let reference = surveyed.or_else(|| self.reference(scenario));
        let has_waited = record.violated().any(|result| result.finding.source == Source::Check);
        let variants = reference.as_deref().map(|reference| Variants {
            further: self,
            reference,
            with_faults: scenario,
            has_waited,
        });
        let baseline = variants.as_ref().map(|variants| Baseline {
            flow: &variants.reference.flow,
            data: variants.reference.data.as_ref().map(|data| (data, variants as &dyn Runs)),
        });
        let uncompared = (record.invariants.clone(), record.reasons.clone());
        compare_runs(record, observations, scenario, baseline);

        // An interrupted reference might have explained a difference.
        if self.stop.load(Ordering::Relaxed) {
            (record.invariants, record.reasons) = uncompared;
            observations.application.data = None;
            record.reasons.extend((!record.reasons.contains(&Reason::Stopped)).then_some(Reason::Stopped));
        }
    }

    fn reference(&self, scenario: &Scenario) -> Option<Arc<Reference>> {
        let run = |scenario: &Scenario| self.run_without_faults(scenario, &Variant::default());
        self.sharing.references.get(scenario, first_of_block(self.seed), run)
    }

    fn run_without_faults(&self, scenario: &Scenario, variant: &Variant) -> Judged {
        let seed = if variant.has_other_seed { with_other_start(self.seed) } else { first_of_block(self.seed) };
        self.run(scenario, seed, &RunOptions::default(), variant)
    }

    fn run(&self, scenario: &Scenario, seed: u64, options: &RunOptions, variant: &Variant) -> Judged {
        // The variants share their start-up, even if the run with faults stands alone.
        let reuse = if *variant == Variant::default() { self.sharing.reuse } else { Reuse::Everything };
        let sharing = Sharing { reuse, leaves_results: false, ..self.sharing.clone() };
        let purpose = Purpose::Data(variant.clone());

        let judged = run_once(scenario, seed, options, &sharing, purpose, self.stop, &Progress::default());
        self.cpu.set(self.cpu.get() + judged.output.cpu.unwrap_or_default());
        judged
    }
}

impl Runs for Variants<'_> {
    fn reference(&self, variant: &Variant) -> Option<Arc<Outcome>> {
        self.reference.variant(variant, |scenario| self.further.run_without_faults(scenario, variant))
    }

    fn late_outcome(&self) -> Option<Arc<Outcome>> {
        if self.has_waited {
            return None;
        }

        let mut scenario = self.with_faults.clone();
        scenario.application.keeps_data = false;
        let variant = Variant { is_late: true, ..Variant::default() };
        let judged = self.further.run(&scenario, self.further.seed, self.further.options, &variant);
        Some(judged.observations.data?.ok()?.outcome)
    }
}

/// Repeats the first failure of each cause from a cold start. If that passes, the run is undecided.
fn confirm_failure(judged: &mut Judged, scenario: &Scenario, sharing: &Sharing, run: impl Fn(&Sharing) -> Judged) {
    let Judged { output, observations } = judged;
    let application = application_key(scenario);
    if !observations.has_reused {
        return sharing.confirmations.add(&application, &output.record);
    }
    if observations.application.replayable == Some(false) || !sharing.confirmations.lack(&application, &output.record) {
        return;
    }

    let cold = run(&Sharing { reuse: Reuse::Nothing, ..sharing.clone() }).output;
    output.cpu = output.cpu.map(|own| own + cold.cpu.unwrap_or_default());
    sharing.confirmations.add(&application, &cold.record);
    if matches!(cold.record.verdict(), Verdict::Violated | Verdict::Incomplete) {
        return;
    }

    sharing.snapshots.switch_off(&application, "a failure did not repeat from a cold start".to_owned());
    let invariant = output.record.violated().next().map(|result| result.name.clone()).unwrap_or_default();
    abandon(&mut output.record, Error::Unconfirmed { invariant });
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
) -> Judged {
    let mut scenario = options.applied_to(scenario);
    scenario.application.keeps_data = false;
    run_once(&scenario, seed, options, sharing, Purpose::Stacks(point.clone()), stop, &Progress::default())
}

/// The name of the warning that a run is not replayable.
pub const REPLAYABLE: &str = "replayable";

/// Marks a run as not replayable, with a warning that gives the reason.
pub fn mark_unreplayable(record: &mut RunRecord, observations: &mut Observations, why: String) {
    observations.application.replayable = Some(false);
    record.invariants.push(replay_warning("this run is not replayable".to_owned(), why));
}

pub(crate) fn replay_warning(impact: String, explanation: String) -> InvariantResult {
    InvariantResult::warning(REPLAYABLE, "the same seed gives the same run", impact, explanation)
}
