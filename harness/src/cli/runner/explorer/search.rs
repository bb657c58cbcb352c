//! Plans the points of an exploration from its finished runs, and builds its record.

use std::{collections::BTreeSet, time::Duration};

use ferret_app::internal::Observations;
use ferret_flow::Flow;
use ferret_model::{Scenario, application::Application};
use ferret_record::{RunRecord, traffic::Traffic};
use ferret_reports::{CauseDetails, ExplorationRecord, FailurePoint, SkippedPoint, Verdict};
use ferret_search::internal::{
    Coverage, DataCoverage, Diagnosis, Explored, FailedRun, Observed, Planner, Point, Schedule, SituationPlanner,
    causes, row_details, warnings,
};

use super::Exploration;
use crate::cli::files::layout::seed_folder;

/// The plan of an exploration, and the evidence from its finished runs.
pub(super) struct Search<'a> {
    application: &'a Application,
    load: Duration,
    can_kill_nodes: bool,
    pub(super) schedule: Schedule,
    record: ExplorationRecord,
    pub(super) planned: Vec<PlannedPoint>,
    /// The traffic of the run without faults.
    baseline: Traffic,
    /// Its flow, once it has passed.
    pub(super) reference: Option<Flow>,
    coverage: Coverage,
    data: DataCoverage,
}

pub(super) struct PlannedPoint {
    point: Point,
    /// Empty unless the point's run has failed.
    diagnosis: Diagnosis,
}

impl PlannedPoint {
    pub(super) fn new(point: Point) -> Self {
        Self { point, diagnosis: Diagnosis::default() }
    }
}

impl<'a> Search<'a> {
    pub(super) fn new(scenario: &'a Scenario, can_kill_nodes: bool) -> Self {
        Self {
            application: &scenario.application,
            load: scenario.run.duration,
            schedule: Schedule::default(),
            can_kill_nodes,
            record: ExplorationRecord::default(),
            planned: Vec::new(),
            baseline: Traffic::default(),
            reference: None,
            coverage: Coverage::default(),
            data: DataCoverage::default(),
        }
    }

    /// Records the run without faults. Returns the points to try.
    pub(super) fn add_baseline(
        &mut self,
        run: &RunRecord,
        observations: Observations,
        has_virtual_time: bool,
    ) -> Vec<Point> {
        if run.verdict() != Verdict::Pass {
            return Vec::new();
        }
        let planner = planner(self.application, self.can_kill_nodes, &observations);
        self.record.events = observations.events.len() as u64;
        self.record.untested = planner.untested(&observations.events);
        let mut points = planner.first_faults(&observations.events);
        let baseline = observed(&observations);
        let file_writers = &observations.file_writers;
        let situations =
            SituationPlanner { planner: &planner, baseline, load: self.load, has_virtual_time, file_writers };
        self.record.untested.extend(situations.extend(&mut points));
        self.baseline = observations.application.traffic;
        self.reference = Some(observations.flow);
        points
    }

    /// Records the run of the planned point `index`. Returns the points that follow from it, and with `adds_fault`
    /// also those that add a second fault.
    pub(super) fn add_run(
        &mut self,
        index: usize,
        run: &RunRecord,
        observations: &Observations,
        adds_fault: bool,
    ) -> Vec<Point> {
        let Self { application, can_kill_nodes, .. } = *self;
        let events = &observations.events;
        let PlannedPoint { point, diagnosis } = &mut self.planned[index];
        self.coverage.add(point, run, events);
        self.data.add(index, &observations.application);
        if run.verdict() == Verdict::Violated {
            let traffic = &observations.application.traffic;
            let flow = &observations.flow;
            let processes = &observations.application.processes;
            *diagnosis =
                FailedRun { application, point, run, events, traffic, baseline: &self.baseline, flow, processes }
                    .diagnose();
            self.schedule.record_failure(point);
        }
        let has_passed = run.verdict() == Verdict::Pass && run.faults.iter().all(|fault| fault.bit);
        let Some(began) = run.faults.iter().filter_map(|fault| fault.began_ns).min().filter(|_| has_passed) else {
            return Vec::new();
        };
        let mut points = point.follow_ups(observed(observations), began);
        if adds_fault {
            points.extend(planner(application, can_kill_nodes, observations).second_faults(point, events, began));
        }
        points
    }

    /// `runs` has the run without faults, and then the runs of the first planned points.
    pub(super) fn finish(self, mut runs: Vec<RunRecord>) -> Exploration {
        let Self { application, mut record, mut schedule, mut planned, baseline, coverage, data, .. } = self;
        while schedule.waiting() > 0 {
            planned.extend(schedule.next_round().into_iter().map(PlannedPoint::new));
        }
        record.untested.extend(schedule.untested());
        let rows: BTreeSet<_> = planned.iter().map(|it| (it.point.row_order(), &it.point.event)).collect();
        record.planned_rows = rows.into_iter().map(|(_, event)| event.clone()).collect();
        record.row_details = row_details(planned.iter().map(|it| &it.point));

        let mut with_faults = runs.split_off(runs.len().min(1)).into_iter();
        let mut tried = Vec::new();
        let mut skipped = Vec::new();
        for planned in planned {
            match with_faults.next().filter(|run| run.verdict() != Verdict::Incomplete) {
                Some(run) => tried.push((planned, run)),
                None => skipped.push(planned.point),
            }
        }
        tried.sort_by_key(|(planned, _)| planned.point.row_order());
        skipped.sort_by_key(Point::row_order);
        let (points, with_faults): (Vec<_>, Vec<_>) = tried.into_iter().unzip();
        let explored = || points.iter().map(|planned| &planned.point).zip(&with_faults);

        record.skipped = (skipped.len() + usize::from(runs.is_empty())) as u64;
        record.skipped_points = skipped.iter().map(skipped_point).collect();
        record.points = explored().map(|(point, run)| failure_point(point, run)).collect();
        let diagnosed = points.iter().zip(&with_faults);
        let diagnosed = diagnosed.map(|(PlannedPoint { point, diagnosis }, run)| Explored { point, run, diagnosis });
        record.causes = causes(diagnosed);
        for cause in &mut record.causes {
            let first = cause.points[0];
            cause.reproduce.clone_from(&with_faults[first].replay);
            record.cause_details.push(cause_details(first, &points[first].diagnosis));
        }
        for note in with_faults.iter().flat_map(RunRecord::notes) {
            *record.notes.entry(note.name.clone()).or_default() += 1;
        }

        if let Some(without_faults) = runs.first() {
            record.broker.clone_from(&without_faults.broker);
            record.warnings = warnings(without_faults, explored(), application);
        }
        // A missing check is the largest gap, and stays first.
        let position = usize::from(application.checks.is_empty()).min(record.untested.len());
        if position == 1
            && let Some(note) = data.note_without_checks()
        {
            record.untested[0] = note;
        }
        record.untested.splice(position..position, data.gaps().chain(coverage.untested(application, &baseline)));
        record.data_notes = data.differences();
        let shortfall = note_untested_points(&mut record, runs.first());
        runs.extend(with_faults);
        let verdict = runs.iter().map(|run| run.verdict()).fold(shortfall, Verdict::max);
        Exploration { record, runs, verdict }
    }
}

fn planner<'a>(application: &'a Application, can_kill_nodes: bool, observations: &'a Observations) -> Planner<'a> {
    let flow = observations.flow.has_links.then_some(&observations.flow);
    Planner { application, can_kill_nodes, fsyncs: &observations.fsyncs, flow }
}

fn observed(observations: &Observations) -> Observed<'_> {
    Observed { events: &observations.events, frames: &observations.frames, traffic: &observations.application.traffic }
}

fn cause_details(point: usize, diagnosis: &Diagnosis) -> CauseDetails {
    let mut details = CauseDetails::default();
    details.point = point;
    details.remedy = diagnosis.advice.as_ref().map(|advice| advice.remedy.clone());
    details.observations.clone_from(&diagnosis.observations);
    details
}

fn skipped_point(point: &Point) -> SkippedPoint {
    let mut skipped = SkippedPoint::default();
    skipped.event.clone_from(&point.event);
    point.fault.alias().clone_into(&mut skipped.fault);
    skipped
}

fn failure_point(point: &Point, run: &RunRecord) -> FailurePoint {
    let is_unreached = run.verdict() == Verdict::Pass && run.faults.iter().any(|fault| !fault.bit);
    FailurePoint {
        event: point.event.clone(),
        fault: point.fault.alias().to_owned(),
        steps: point.timeline(),
        verdict: if is_unreached { Verdict::Vacuous } else { run.verdict() },
        folder: format!("{}/{}", run.scenario.name, seed_folder(run.seed)),
    }
}

/// Notes the points that were not tested. Returns a verdict other than a pass if they matter.
fn note_untested_points(record: &mut ExplorationRecord, without_faults: Option<&RunRecord>) -> Verdict {
    let ExplorationRecord { points, untested, skipped, .. } = record;
    let is_reached = |point: &&FailurePoint| point.verdict != Verdict::Vacuous;
    let unreached = points.len() - points.iter().filter(is_reached).count();
    if unreached > 0 {
        untested.push(format!("the fault had no effect in {unreached} of {} runs", points.len()));
    }
    let is_missed = |point: &&FailurePoint| !points.iter().filter(is_reached).any(|other| other.event == point.event);
    let (verdict, why) = match points.iter().filter(|point| point.steps.len() == 1).find(is_missed) {
        _ if *skipped > 0 => (Verdict::Incomplete, format!("{skipped} planned runs were not made")),
        _ if without_faults.is_some_and(|run| run.verdict() != Verdict::Pass) => {
            (Verdict::Pass, "no fault was tried, because the run without faults does not pass".to_owned())
        }
        _ if points.is_empty() => (Verdict::Vacuous, "there was no failure point to try".to_owned()),
        Some(point) => {
            (Verdict::Vacuous, format!("no fault had an effect where {}: does every run get there?", point.event))
        }
        None => return Verdict::Pass,
    };
    untested.insert(0, why);
    verdict
}
