//! Builds the record of an exploration from its evidence. A part stores that evidence, so a merge uses the same code.

use std::{collections::BTreeSet, io};

use ferret_record::NEEDS_RABBITMQ;
use ferret_record::{ApplicationRecord, DataLine, RunResult, traffic::Traffic};
use ferret_reports::{
    CauseDetails, CauseStacks, ExplorationRecord, FailureCause, FailurePoint, SkippedPoint, Slice, StepClasses, Verdict,
};
use ferret_scenario::{Scenario, application::Application};
use ferret_search::{
    Coverage, DataCoverage, Diagnosis, Explored, Point, PointResult, causes, row_details, step_after_failed_start,
    step_without_remedy, warnings,
};
use serde::{Deserialize, Serialize};

use super::Exploration;
use crate::{files::layout::run_folder, terminal::assertions};

const NO_STACKS: &str = "no stack was taken: the command that reproduces the failure prints them";

/// The runs have their own files, and are not stored with this.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Evidence {
    pub(crate) plan: Plan,
    #[serde(skip)]
    pub(crate) without_faults: Option<RunResult>,
    /// In the order of the schedule.
    pub(crate) points: Vec<PlannedPoint>,
    /// Describes the points that the schedule has left out.
    pub(super) left_out: Vec<String>,
    /// See [`ExplorationRecord::runs`]. Zero in real time.
    #[serde(default)]
    pub(super) runs: u64,
    #[serde(default)]
    pub(super) simulated_seconds: f64,
}

/// The plan from the run without faults. It is empty unless that run has passed.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(super) events: u64,
    pub(super) untested: Vec<String>,
    pub(super) traffic: Traffic,
    /// The inputs of the schedule, for all parts.
    pub(super) points: Vec<Point>,
    pub(super) is_deep: bool,
    /// The row and the column of each point that has failed in the baseline.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) known_failures: BTreeSet<(String, String)>,
    /// Whether the runs with faults get `shortcuts = true`.
    pub(crate) has_shortcuts: bool,
    /// The classes of the broker's steps in that run. Empty for an application.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) step_classes: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PlannedPoint {
    pub(crate) point: Point,
    /// `None` if the run was not made, or was interrupted.
    #[serde(skip)]
    pub(crate) run: Option<RunResult>,
    /// Stands for `run` in a stored part.
    run_name: Option<String>,
    pub(super) result: PointResult,
    /// Empty unless the run has failed.
    pub(super) diagnosis: Diagnosis,
    pub(super) coverage: Coverage,
    /// The part of a long outage that was not tested.
    pub(super) outage_gap: Option<String>,
    /// Has only the comparison of the data.
    pub(super) application: ApplicationRecord,
    pub(super) stacks: Option<Vec<String>>,
    /// A difference of the data, if the run was interrupted before that was decided.
    #[serde(default)]
    pub(super) provisional: Option<String>,
    /// The classes of the broker's steps that its run has, and the first run lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) new_classes: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Whole,
    /// Another part may reach the rows and the connections that this one does not.
    Part(Slice),
}

struct Tried<'a> {
    /// An index into [`Evidence::points`].
    index: usize,
    planned: &'a PlannedPoint,
    run: &'a RunResult,
}

impl<'a> Tried<'a> {
    fn explored(&self) -> Explored<'a> {
        Explored { point: &self.planned.point, run: self.run, diagnosis: &self.planned.diagnosis }
    }
}

impl PlannedPoint {
    pub(super) fn new(point: Point) -> Self {
        Self {
            point,
            run: None,
            run_name: None,
            result: PointResult::default(),
            diagnosis: Diagnosis::default(),
            coverage: Coverage::default(),
            application: ApplicationRecord::default(),
            outage_gap: None,
            stacks: None,
            provisional: None,
            new_classes: Vec::new(),
        }
    }
}

impl Evidence {
    pub(crate) fn into_exploration(mut self, scenario: &Scenario, scope: Scope) -> Exploration {
        let left_to_rabbitmq = self.remove_points_for_rabbitmq();
        let mut record = self.matrix();
        record.untested.extend(left_to_rabbitmq);
        record.scenario.clone_from(&scenario.name);
        record.events = self.plan.events;
        record.runs = (self.runs > 0).then_some(self.runs);
        record.simulated_seconds = record.runs.map(|_| self.simulated_seconds.round());
        let first_run = self.without_faults.as_ref();
        record.next_step = first_run.and_then(|run| step_after_failed_start(run, scenario.has_processes()));
        record.provisional.extend(self.points.iter().flat_map(|planned| planned.provisional.clone()));
        self.add_findings(&mut record, &scenario.application);
        if scenario.has_processes() {
            self.add_gaps(&mut record, &scenario.application, scope);
        } else {
            record.stacks.clear();
            self.add_step_classes(&mut record, scope);
        }
        let shortfall = note_untested_points(&mut record, self.without_faults.as_ref(), scope);
        record.shortfall = (shortfall != Verdict::Pass).then_some(shortfall);

        self.points.sort_by_key(|planned| planned.point.row_order());
        let with_faults = self.points.into_iter().filter_map(|planned| planned.run);
        let runs: Vec<RunResult> = self.without_faults.into_iter().chain(with_faults).collect();
        record.untested.extend(assertions::untested(&Vec::from_iter(&runs)));

        let verdict = runs.iter().map(RunResult::verdict).fold(shortfall, Verdict::max);
        Exploration { record, runs, verdict }
    }

    /// Removes the points that pass only because the broker is Warren. Returns a sentence that lists them.
    fn remove_points_for_rabbitmq(&mut self) -> Option<String> {
        let needs_rabbitmq = |planned: &mut PlannedPoint| {
            planned
                .run
                .as_ref()
                .is_some_and(|run| run.verdict() == Verdict::Pass && run.result(NEEDS_RABBITMQ).is_some())
        };
        let removed = self.points.extract_if(.., needs_rabbitmq);
        let names: Vec<String> =
            removed.map(|it| format!("{} where {}", it.point.fault.alias(), it.point.event)).collect();
        if names.is_empty() {
            return None;
        }
        Some(format!(
            "left out, because RabbitMQ can lose messages there that Warren keeps: {}. Add `--broker rabbitmq --virtual`",
            names.join("; ")
        ))
    }

    /// Returns the causes so far. Their points are indexes into [`Self::points`].
    pub(super) fn causes(&self) -> Vec<FailureCause> {
        let tried = self.tried();
        let mut causes = causes_of(&tried);
        for point in causes.iter_mut().flat_map(|cause| &mut cause.points) {
            *point = tried[*point].index;
        }
        causes
    }

    /// Returns the contents of a part's file.
    pub(super) fn store(&mut self) -> io::Result<Vec<u8>> {
        for planned in &mut self.points {
            planned.run_name = planned.run.as_ref().map(|run| run.scenario.name.clone());
        }
        serde_json::to_vec(self).map_err(io::Error::other)
    }

    /// Gives a stored part its runs. Returns false unless they are exactly the runs that it names.
    pub(crate) fn attach(&mut self, runs: &[RunResult]) -> bool {
        let Some((without_faults, with_faults)) = runs.split_first() else { return false };
        self.without_faults = Some(without_faults.clone());
        for run in with_faults {
            let planned = self.points.iter_mut().find(|it| it.run_name.as_ref() == Some(&run.scenario.name));
            let Some(planned) = planned else { return false };
            planned.run = Some(run.clone());
        }
        self.points.iter().all(|planned| planned.run.is_some() == planned.run_name.is_some())
    }

    /// Returns the points that have a run, row by row.
    fn tried(&self) -> Vec<Tried<'_>> {
        let points = self.points.iter().enumerate();
        let mut tried: Vec<_> =
            points.filter_map(|(index, planned)| Some(Tried { index, planned, run: planned.run.as_ref()? })).collect();
        tried.sort_by_key(|it| it.planned.point.row_order());
        tried
    }

    fn matrix(&self) -> ExplorationRecord {
        let mut record = ExplorationRecord::default();
        let rows = self.points.iter().map(|it| (it.point.row_order(), &it.point.event)).collect::<BTreeSet<_>>();
        record.planned_rows = rows.into_iter().map(|(_, event)| event.clone()).collect();
        record.row_details = row_details(self.points.iter().map(|it| &it.point));
        record.points = self.tried().iter().map(|it| failure_point(it.explored())).collect();

        let mut skipped: Vec<&Point> = self.points.iter().filter(|it| it.run.is_none()).map(|it| &it.point).collect();
        skipped.sort_by_key(|point| point.row_order());
        record.skipped = (skipped.len() + usize::from(self.without_faults.is_none())) as u64;
        record.skipped_points = skipped.into_iter().map(skipped_point).collect();
        record
    }

    fn add_findings(&self, record: &mut ExplorationRecord, application: &Application) {
        let tried = self.tried();
        record.causes = causes_of(&tried);
        for first in record.causes.iter().map(|cause| cause.points[0]) {
            let example = tried[first].planned;
            record.cause_details.push(cause_details(first, &tried[first]));

            let mut stacks = CauseStacks::default();
            stacks.point = first;
            stacks.lines = example.stacks.clone().unwrap_or_else(|| vec![NO_STACKS.to_owned()]);
            record.stacks.push(stacks);
        }

        for note in tried.iter().flat_map(|it| it.run.notes()) {
            *record.notes.entry(note.name.clone()).or_default() += 1;
        }
        if let Some(without_faults) = &self.without_faults {
            record.broker.clone_from(&without_faults.broker);
            record.warnings = warnings(without_faults, tried.iter().map(|it| (&it.planned.point, it.run)), application);
        }
    }

    fn add_step_classes(&self, record: &mut ExplorationRecord, scope: Scope) {
        let mut classes = StepClasses { in_first_run: self.plan.step_classes.len() as u64, ..StepClasses::default() };
        let mut seen = BTreeSet::new();
        for planned in self.points.iter().filter(|planned| planned.run.is_some()) {
            let known = classes.after_faults.len();
            classes.after_faults.extend(planned.new_classes.iter().filter(|name| seen.insert(*name)).cloned());
            classes.points_since_last_new =
                if classes.after_faults.len() > known { 0 } else { classes.points_since_last_new + 1 };
        }

        record.untested = self.plan.untested.iter().chain(&self.left_out).cloned().collect();
        if !self.plan.is_deep && !classes.after_faults.is_empty() {
            let count = classes.after_faults.len();
            record
                .untested
                .push(format!("the classes of steps that only a fault causes ({count}). `--depth 2` tries them"));
        }
        if let Scope::Part(slice) = scope {
            record.untested.push(format!("the points outside {slice}: `ferret merge` joins the parts"));
        }
        record.step_classes = Some(classes);
    }

    fn add_gaps(&self, record: &mut ExplorationRecord, application: &Application, scope: Scope) {
        let mut coverage = Coverage::default();
        let mut data = DataCoverage::default();
        let mut outage_gaps = BTreeSet::new();
        for Tried { index, planned, .. } in self.tried() {
            coverage.join(&planned.coverage);
            outage_gaps.extend(planned.outage_gap.clone());
            data.add(index, &planned.application);
        }
        record.data_notes = data.differences();
        record.data_lines = DataLine::of_runs(self.tried().into_iter().map(|it| it.run));
        record.untested = self.plan.untested.iter().chain(&self.left_out).cloned().collect();

        // A missing check is the largest gap, and stays first.
        let position = usize::from(application.checks.is_empty()).min(record.untested.len());
        if position == 1
            && let Some(note) = data.note_without_checks()
        {
            record.untested[0] = note;
        }

        let unreached = match scope {
            Scope::Whole => coverage.untested(application, &self.plan.traffic),
            Scope::Part(slice) => vec![format!("the points outside {slice}: `ferret merge` joins the parts")],
        };
        record.untested.splice(position..position, data.gaps().chain(outage_gaps).chain(unreached));
    }
}

fn causes_of(tried: &[Tried<'_>]) -> Vec<FailureCause> {
    let mut causes = causes(tried.iter().map(Tried::explored));
    for cause in &mut causes {
        cause.reproduce.clone_from(&tried[cause.points[0]].run.replay);
    }
    causes
}

fn cause_details(index: usize, Tried { planned, run, .. }: &Tried<'_>) -> CauseDetails {
    let PlannedPoint { point, diagnosis, .. } = planned;
    let mut details = CauseDetails {
        point: index,
        remedy: diagnosis.advice.as_ref().map(|advice| advice.remedy.clone()),
        ..CauseDetails::default()
    };
    details.observations.clone_from(&diagnosis.observations);
    details.next_step = diagnosis.advice.is_none().then(|| step_without_remedy(point, run));
    details
}

fn skipped_point(point: &Point) -> SkippedPoint {
    let mut skipped = SkippedPoint::default();
    skipped.event.clone_from(&point.event);
    point.fault.alias().clone_into(&mut skipped.fault);
    skipped
}

fn failure_point(explored: Explored<'_>) -> FailurePoint {
    let Explored { point, run, .. } = explored;
    // The steps of a point are the last of the timeline.
    let last_step = run.faults.iter().map(|fault| fault.step as usize).max().unwrap_or_default();
    let own_steps = last_step.saturating_sub(point.timeline().len());
    let mut aimed_faults = run.faults.iter().filter(|fault| fault.step as usize > own_steps);
    let is_unreached = run.verdict() == Verdict::Pass && aimed_faults.any(|fault| !fault.bit);
    FailurePoint {
        event: point.event.clone(),
        fault: point.fault.alias().to_owned(),
        steps: point.timeline(),
        verdict: if is_unreached { Verdict::Vacuous } else { run.verdict() },
        folder: run_folder(&run.scenario.name, run.seed),
        names: explored.names(),
    }
}

/// Notes the points that were not tested. Returns a verdict other than a pass if they matter.
fn note_untested_points(record: &mut ExplorationRecord, without_faults: Option<&RunResult>, scope: Scope) -> Verdict {
    let ExplorationRecord { points, untested, skipped, .. } = record;
    let is_reached = |point: &&FailurePoint| point.verdict != Verdict::Vacuous;
    let unreached = points.len() - points.iter().filter(is_reached).count();
    if unreached > 0 {
        untested.push(format!("the fault had no effect in {unreached} of {} runs", points.len()));
    }
    let is_missed = |point: &&FailurePoint| !points.iter().filter(is_reached).any(|other| other.event == point.event);
    let (verdict, why) = match points.iter().filter(|point| point.steps.len() == 1).find(is_missed) {
        _ if *skipped == 1 => (Verdict::Incomplete, "1 planned run was not made".to_owned()),
        _ if *skipped > 0 => (Verdict::Incomplete, format!("{skipped} planned runs were not made")),
        _ if without_faults.is_some_and(|run| run.verdict() == Verdict::Incomplete) => {
            (Verdict::Incomplete, "no fault was tried, because the run without faults was interrupted".to_owned())
        }
        _ if without_faults.is_some_and(|run| run.verdict() != Verdict::Pass) => {
            (Verdict::Pass, "no fault was tried, because the run without faults does not pass".to_owned())
        }
        _ if scope != Scope::Whole => return Verdict::Pass,
        _ if points.is_empty() => (Verdict::Vacuous, "there was no failure point to try".to_owned()),
        Some(point) => {
            (Verdict::Vacuous, format!("no fault had an effect where {}: does every run get there?", point.event))
        }
        None => return Verdict::Pass,
    };
    untested.insert(0, why);
    verdict
}
