//! The released interface for planning an exploration. Its points have their steps as TOML.

use ferret_reports::{FailureCause, RunRecord};
use ferret_scenario::application::{Application, ProtocolEvent};

use crate::internal;

/// One run of an exploration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Point {
    /// The run's timeline.
    pub steps: Vec<String>,
    /// "billing acks a message from orders".
    pub event: String,
    /// "billing crashes just after it acks a message from orders".
    pub condition: String,
    pub group: String,
    /// Orders the rows of the matrix.
    pub row: usize,
    planned: internal::Point,
}

impl Point {
    /// Returns the fault as `exploration.json` names it.
    pub fn fault(&self) -> &'static str {
        self.planned.fault.alias()
    }

    /// Returns a name for files, such as `billing-ack-crash-after`.
    pub fn slug(&self) -> String {
        self.to_internal().slug()
    }

    /// Orders the rows of the matrix. Rows with two independent faults are last.
    #[doc(hidden)]
    pub fn row_order(&self) -> impl Ord + use<> {
        self.to_internal().row_order()
    }

    /// Returns the points that are planned from this one's run, which has passed. Its fault began at `began_ns`.
    #[doc(hidden)]
    pub fn follow_ups(&self, run: internal::Observed<'_>, began_ns: u64) -> Vec<Self> {
        self.to_internal().follow_ups(run, began_ns).into_iter().map(Self::from_internal).collect()
    }

    fn from_internal(planned: internal::Point) -> Self {
        Self {
            steps: planned.timeline(),
            event: planned.event.clone(),
            condition: planned.condition.clone(),
            group: planned.group.clone(),
            row: planned.row,
            planned,
        }
    }

    /// Includes the caller's changes to the public fields, except those to `steps`.
    fn to_internal(&self) -> internal::Point {
        let mut point = self.planned.clone();
        point.event.clone_from(&self.event);
        point.condition.clone_from(&self.condition);
        point.group.clone_from(&self.group);
        point.row = self.row;
        point
    }
}

/// Chooses the failure points of an exploration.
pub struct Planner<'a> {
    pub application: &'a Application,
    pub can_kill_nodes: bool,
    /// The time and the process of each fsync in the run whose events are planned from.
    pub fsyncs: &'a [(u64, String)],
}

impl Planner<'_> {
    /// Returns the points for the `events` of a run without faults. The likeliest failures come first.
    pub fn first_faults(&self, events: &[ProtocolEvent]) -> Vec<Point> {
        self.with_internal(|planner| planner.first_faults(events)).into_iter().map(Point::from_internal).collect()
    }

    /// Returns the points that add a fault to `first`. `events` are from its run, whose fault began at `began_ns`.
    pub fn second_faults(&self, first: &Point, events: &[ProtocolEvent], began_ns: u64) -> Vec<Point> {
        let planned = self.with_internal(|planner| planner.second_faults(&first.to_internal(), events, began_ns));
        let mut points: Vec<Point> = planned.into_iter().map(Point::from_internal).collect();

        // The caller may have changed the steps of `first`.
        for point in &mut points {
            point.steps.splice(..first.planned.steps.len(), first.steps.iter().cloned());
        }
        points
    }

    /// Returns a sentence for each kind of point that the plan leaves out.
    pub fn untested(&self, events: &[ProtocolEvent]) -> Vec<String> {
        self.with_internal(|planner| planner.untested(events))
    }

    fn with_internal<T>(&self, call: impl FnOnce(internal::Planner<'_>) -> T) -> T {
        call(internal::Planner {
            application: &self.application.to_model(),
            can_kill_nodes: self.can_kill_nodes,
            fsyncs: self.fsyncs,
            flow: None,
        })
    }
}

/// Groups failed runs by their probable cause. The caller fills in [`FailureCause::reproduce`] and
/// [`FailureCause::remedy`].
pub fn causes<'a>(
    runs: impl Iterator<Item = (&'a Point, &'a RunRecord)>,
    _application: &Application,
) -> Vec<FailureCause> {
    let diagnosis = &internal::Diagnosis::default();
    let runs: Vec<_> = runs.map(|(point, run)| (point.to_internal(), run.to_model())).collect();
    internal::causes(runs.iter().map(|(point, run)| internal::Explored { point, run, diagnosis }))
}
