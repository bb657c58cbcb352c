//! Plans the points of an exploration from its finished runs, and collects their evidence.

use ferret_app::{LiveBaseline, Observations};
use ferret_events::broker_steps::BrokerSteps;
use ferret_record::{FindingName, RunResult, Verdict};
use ferret_scenario::{Scenario, application::Application};
use ferret_search::{
    BrokerPlanner, FailedRun, Failover, KnownTraffic, Observed, Planner, Point, PointResult, Reaction, Schedule,
    SituationPlanner,
};

use super::record::{Evidence, PlannedPoint};

const SHORTCUTS: &str = "every wake-up of the idle system after a fault, and its final shutdown: add `shortcuts = false` \
                         under `[application]`";

/// The plan of an exploration, and the evidence from its finished runs.
pub(super) struct Search<'a> {
    application: &'a Application,
    scenario: &'a Scenario,
    can_kill_nodes: bool,
    /// Whether the exploration tries pairs of faults, and all optional points.
    is_deep: bool,
    schedule: Schedule,
    pub(super) evidence: Evidence,
    /// The flow of the run without faults, once it has passed.
    pub(super) reference: Option<LiveBaseline>,
    known: KnownTraffic,
}

impl<'a> Search<'a> {
    pub(super) fn new(scenario: &'a Scenario, can_kill_nodes: bool, depth: u8) -> Self {
        Self {
            application: &scenario.application,
            scenario,
            schedule: Schedule::default(),
            can_kill_nodes,
            evidence: Evidence::default(),
            reference: None,
            known: KnownTraffic::default(),
            is_deep: depth > 1,
        }
    }

    /// Records the run without faults, and plans the first points.
    pub(super) fn add_baseline(&mut self, run: &RunResult, observations: Observations, has_virtual_time: bool) {
        if run.verdict() != Verdict::Pass {
            return;
        }
        let planner = planner(self.application, self.can_kill_nodes, &observations);
        self.evidence.plan.events = observations.events.len() as u64;
        self.evidence.plan.untested = planner.untested(&observations.events);
        self.known = planner.known_traffic(&observations.events);
        let mut points = planner.first_faults(&observations.events);
        let baseline = observed(&observations);
        let file_writers = &observations.file_writers;
        let failover = Failover::of(self.scenario, observations.used_files.read.iter());
        let load = self.scenario.run.duration;
        let situations =
            SituationPlanner { planner: &planner, baseline, load, failover, has_virtual_time, file_writers };
        self.evidence.plan.untested.extend(situations.extend(&mut points));

        let may_have_shortcuts = observations.cost.is_large && observations.application.replayable != Some(false);
        self.evidence.plan.has_shortcuts = has_virtual_time && self.application.shortcuts.unwrap_or(may_have_shortcuts);
        self.evidence.plan.untested.extend(self.evidence.plan.has_shortcuts.then(|| SHORTCUTS.to_owned()));

        self.evidence.plan.traffic = observations.application.traffic;
        self.reference = Some(LiveBaseline { flow: observations.flow, doubts: observations.doubts });
        self.start_schedule(points);
    }

    /// Records the first run of an exploration of the broker, and plans the points at its steps.
    pub(super) fn add_broker_baseline(&mut self, run: &RunResult, steps: &BrokerSteps) {
        if run.verdict() != Verdict::Pass {
            return;
        }

        let planner = BrokerPlanner { run, steps };
        self.evidence.plan.events = steps.steps.len() as u64;
        self.evidence.plan.untested = planner.unreached();
        self.evidence.plan.step_classes = run.step_counts.keys().cloned().collect();
        self.start_schedule(planner.first_faults());
    }

    /// Records the run of the point `index` of such an exploration.
    pub(super) fn add_broker_run(&mut self, index: usize, run: &RunResult, steps: &BrokerSteps) {
        let known = &self.evidence.plan.step_classes;
        let planned = &mut self.evidence.points[index];
        planned.new_classes = run.step_counts.keys().filter(|name| !known.contains(*name)).cloned().collect();

        planned.result = PointResult { has_failed: run.verdict() == Verdict::Violated, ..PointResult::default() };
        if self.is_deep && run.verdict() == Verdict::Pass && !planned.point.is_second_fault() {
            planned.result.next = BrokerPlanner { run, steps }.second_faults(&planned.point, known);
        }
        self.schedule.add_result(index, planned.result.clone());
    }

    fn start_schedule(&mut self, points: Vec<Point>) {
        self.evidence.plan.points.clone_from(&points);
        self.evidence.plan.is_deep = self.is_deep;
        self.schedule = Schedule::with_known_failures(points, self.is_deep, &self.evidence.plan.known_failures);
    }

    pub(super) fn keep_part(&mut self, is_chosen: impl Fn(usize) -> bool) {
        self.schedule.keep_part(is_chosen);
    }

    /// Returns `None` if the choice needs a run that has not finished, or if no point is left.
    pub(super) fn next_point(&mut self) -> Option<&Point> {
        self.evidence.points.push(PlannedPoint::new(self.schedule.next_point()?));
        self.evidence.points.last().map(|planned| &planned.point)
    }

    pub(super) fn waiting(&self) -> usize {
        self.schedule.waiting()
    }

    /// Records the run of the point `index`. Runs may be added in any order.
    pub(super) fn add_run(&mut self, index: usize, run: &RunResult, observations: &Observations) {
        let application = self.application;
        let events = &observations.events;
        let PlannedPoint { point, diagnosis, coverage, application: stored, .. } = &mut self.evidence.points[index];
        coverage.add(point, run, events);
        stored.data.clone_from(&observations.application.data);

        if run.verdict() == Verdict::Violated {
            let traffic = &observations.application.traffic;
            let baseline = &self.evidence.plan.traffic;
            let flow = &observations.flow;
            let processes = &observations.application.processes;
            *diagnosis = FailedRun { application, point, run, events, traffic, baseline, flow, processes }.diagnose();
        }

        let PlannedPoint { point, provisional, .. } = &mut self.evidence.points[index];
        let describe = |difference| {
            format!(
                "If {}, {difference}. Further runs may explain that. To decide it: `{}`",
                point.condition, run.replay
            )
        };
        *provisional = observations.provisional.as_ref().filter(|_| run.verdict() == Verdict::Incomplete).map(describe);

        let mut result = self.result_of(&self.evidence.points[index].point, run, observations);
        let planned = &mut self.evidence.points[index];
        if run.verdict() == Verdict::Pass
            && let Some(gap) = planned.point.outage_gap(&observations.flow)
        {
            planned.outage_gap = Some(gap);
            result.next.retain(|point| !point.prolongs_outage());
        }

        planned.result = result.clone();
        self.schedule.add_result(index, result);
    }

    fn result_of(&self, point: &Point, run: &RunResult, observations: &Observations) -> PointResult {
        if run.verdict() != Verdict::Pass || run.faults.iter().any(|fault| !fault.bit) {
            let never_reconnects = run.violated().any(|result| result.name == FindingName::Returns);
            return PointResult {
                has_failed: run.verdict() == Verdict::Violated,
                never_reconnects,
                ..PointResult::default()
            };
        }
        let Some(began) = run.faults.iter().filter_map(|fault| fault.began_ns).min() else {
            return PointResult::default();
        };

        let planner = planner(self.application, self.can_kill_nodes, observations);
        let mut next = point.follow_ups(observed(observations), began);
        let with_late_work = Planner { flow: observations.late_flow.as_ref().or(planner.flow), ..planner };
        next.extend(with_late_work.recovery_faults(point, &self.known, &observations.events, began));
        if self.is_deep {
            next.extend(planner.second_faults(point, &observations.events, began));
        }
        PointResult { reaction: Some(Reaction::of(&observations.flow)), next, ..PointResult::default() }
    }

    pub(super) fn finish(mut self) -> Evidence {
        self.evidence.points.extend(self.schedule.take_waiting().into_iter().map(PlannedPoint::new));
        Evidence { left_out: self.schedule.untested(), ..self.evidence }
    }
}

fn planner<'a>(application: &'a Application, can_kill_nodes: bool, observations: &'a Observations) -> Planner<'a> {
    let flow = observations.flow.has_links.then_some(&observations.flow);
    Planner { application, can_kill_nodes, fsyncs: &observations.fsyncs, flow }
}

fn observed(observations: &Observations) -> Observed<'_> {
    Observed { events: &observations.events, frames: &observations.frames, traffic: &observations.application.traffic }
}
