//! Joins the parts of an exploration.
//!
//! Which points an exploration tries depends on the results of earlier ones, and a part sees only its own. So the
//! schedule of the whole exploration is replayed here, and each of its points takes the result that a part has stored.

use ferret_record::Verdict;
use ferret_search::{Point, Schedule};

use super::record::{Evidence, Plan, PlannedPoint};

impl Plan {
    /// Two machines can measure other delays for the same point, so the steps are not compared.
    pub(crate) fn matches(&self, other: &Self) -> bool {
        let mut pairs = self.points.iter().zip(&other.points);
        self.has_shortcuts == other.has_shortcuts
            && self.points.len() == other.points.len()
            && pairs.all(|(one, other)| is_same_cell(one, other))
    }
}

/// Returns the evidence of the whole exploration. The plan and the run without faults are those of `first`.
pub(crate) fn join(first: Evidence, others: Vec<Evidence>) -> Evidence {
    let mut whole = Evidence { plan: first.plan, without_faults: first.without_faults, ..Evidence::default() };
    whole.runs = first.runs + others.iter().map(|part| part.runs).sum::<u64>();
    whole.simulated_seconds = first.simulated_seconds + others.iter().map(|part| part.simulated_seconds).sum::<f64>();
    let all = first.points.into_iter().chain(others.into_iter().flat_map(|part| part.points));
    let mut stored: Vec<PlannedPoint> = all.collect();

    let mut schedule =
        Schedule::with_known_failures(whole.plan.points.clone(), whole.plan.is_deep, &whole.plan.known_failures);
    while let Some(point) = schedule.next_point() {
        let planned = take(&mut stored, &point).unwrap_or_else(|| PlannedPoint::new(point));
        schedule.add_result(whole.points.len(), planned.result.clone());
        whole.points.push(planned);
    }
    whole.left_out = schedule.untested();

    // A part can try points that the whole exploration leaves out. Such a run counts if it shows a further cause.
    for extra in stored.into_iter().filter(|it| it.run.as_ref().is_some_and(|run| run.verdict() != Verdict::Pass)) {
        if schedule.admit(&extra.point) {
            let known = whole.causes().len();
            whole.points.push(extra);
            if whole.causes().len() <= known {
                whole.points.pop();
            }
        }
    }
    whole
}

/// Removes `point`, or else another point of its cell. A part can reach the same recovery code through another fault.
fn take(stored: &mut Vec<PlannedPoint>, point: &Point) -> Option<PlannedPoint> {
    let exact = stored.iter().position(|it| is_same_cell(&it.point, point) && it.point.steps == point.steps);
    let position = exact.or_else(|| stored.iter().position(|it| is_same_cell(&it.point, point)))?;
    Some(stored.remove(position))
}

fn is_same_cell(one: &Point, other: &Point) -> bool {
    one.fault == other.fault && one.event == other.event
}
