//! Decides in which order an exploration tries its points, so that a limit on time or failures leaves out the least.

use std::collections::BTreeSet;

use ferret_model::application::Situation;
use ferret_record::PointFault;

use super::point::{Point, Round};

/// The points that are planned and have not been handed out.
#[derive(Default)]
pub struct Schedule {
    waiting: Vec<Point>,
    /// The groups that fail if they crash just after an event.
    fragile: BTreeSet<String>,
    /// Whether a run has failed in which a process crashed, and lost no write.
    has_failed_crash: bool,
    has_dropped_power_losses: bool,
}

impl Schedule {
    pub fn add(&mut self, points: impl IntoIterator<Item = Point>) {
        self.waiting.extend(points);
    }

    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Describes the planned points that were left out, and that a later exploration would try.
    pub fn untested(&self) -> Option<String> {
        self.has_dropped_power_losses.then(|| "power losses, because a crash already fails".to_owned())
    }

    pub fn record_failure(&mut self, point: &Point) {
        self.has_failed_crash |= point.fault.kills_client() || point.fault == PointFault::KillServer;
        if point.fault == PointFault::KillAfter && point.round == Round::Typical && point.site.is_some() {
            self.fragile.insert(point.group.clone());
        }
    }

    /// Returns the points to try next, the likeliest first. Their runs may add further points.
    pub fn next_round(&mut self) -> Vec<Point> {
        // Such a run would fail for the simpler reason, and blame a delivery tag.
        self.waiting.retain(|point| !(point.tests_stale_tag() && self.fragile.contains(&point.group)));

        // A power loss includes a crash, so its run would blame a missing fsync for the same failure.
        let count = self.waiting.len();
        self.waiting.retain(|point| !(point.situation() == Some(Situation::PowerLoss) && self.has_failed_crash));
        self.has_dropped_power_losses |= self.waiting.len() < count;

        let Some(first) = self.waiting.iter().map(|point| point.round).min() else { return Vec::new() };
        // Follow-ups and edges do not wait for each other's results.
        let last = if first == Round::FollowUp { Round::Edge } else { first };
        let mut points: Vec<Point> = self.waiting.extract_if(.., |point| point.round <= last).collect();
        points.sort_by_key(|point| (point.round, point.rank));
        points
    }
}
