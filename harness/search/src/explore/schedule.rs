//! Decides which points an exploration tries, and in which order, so that a limit on time leaves out the least.
//!
//! The sequence does not depend on the number of jobs. Results may arrive in any order, but they are applied in the
//! order of their points, and only when the choice of the next point needs them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ferret_record::PointFault;
use ferret_scenario::application::Situation;

use super::{
    order::{KnownCauses, Wave, likeliest_first},
    point::{Point, Round},
    reaction::Reaction,
};

/// A smaller plan is filled to this size with optional points.
const SMALL_PLAN: usize = 100;
/// This many classes of recovery code get all their faults. Later classes get only the likeliest.
const FULL_RECOVERIES_MAX: usize = 6;
const RECOVERIES_MAX: usize = 20;

/// The result of a finished run, for the schedule.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct PointResult {
    pub has_failed: bool,
    /// Whether a client has never reconnected.
    #[serde(default)]
    pub never_reconnects: bool,
    /// `None` unless the run has passed and its faults had an effect.
    pub reaction: Option<Reaction>,
    /// The points that are planned from the run.
    pub next: Vec<Point>,
}

/// Of the waiting points, those of the earliest stage are tried first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Stage {
    /// Whether its points will probably fail for a known cause.
    is_postponed: bool,
    round: Round,
    wave: Wave,
}

#[derive(Default)]
pub struct Schedule {
    /// Whether the optional points are all tried.
    is_exhaustive: bool,
    waiting: BTreeMap<Stage, VecDeque<Point>>,
    /// The stage of the last point that was handed out.
    stage: Option<Stage>,
    causes: KnownCauses,
    left_out: Vec<Point>,
    /// The points that were handed out.
    started: Vec<Point>,
    /// The number of started points whose results are applied.
    applied: usize,
    /// The results that are not applied yet, by the index of their point.
    results: BTreeMap<usize, PointResult>,
    /// The first reaction in each [comparison](Point::comparison).
    reactions: BTreeMap<usize, Option<Reaction>>,
    /// The classes of recovery code that have been planned.
    recoveries: BTreeSet<String>,
    /// The groups that fail if they crash just after an event.
    fragile: BTreeSet<String>,
    /// Whether a run has failed in which a process crashed, and lost no write.
    has_failed_crash: bool,
    has_dropped_power_losses: bool,
}

impl Schedule {
    /// `points` are planned from the run without faults.
    pub fn new(points: Vec<Point>, is_exhaustive: bool) -> Self {
        Self::with_known_failures(points, is_exhaustive, &BTreeSet::new())
    }

    /// Like [`Self::new`]. It first tries one point of each of these cells, which are a row and a column each.
    pub fn with_known_failures(points: Vec<Point>, is_exhaustive: bool, cells: &BTreeSet<(String, String)>) -> Self {
        let mut schedule = Self { is_exhaustive, ..Self::default() };
        let mut untried = cells.clone();
        for (wave, point) in likeliest_first(points) {
            if !point.follows_crashes() && untried.remove(&(point.event.clone(), point.fault.alias().to_owned())) {
                let stage = Stage { is_postponed: false, round: Round::Typical, wave: Wave::Known };
                schedule.waiting.entry(stage).or_default().push_back(point);
            } else if point.is_optional() && !is_exhaustive && schedule.waiting() >= SMALL_PLAN {
                schedule.left_out.push(point);
            } else {
                schedule.enqueue_in(wave, point);
            }
        }
        schedule
    }

    /// Keeps the families whose numbers are chosen. A family is a point, or all the points of a comparison.
    pub fn keep_part(&mut self, is_chosen: impl Fn(usize) -> bool) {
        let mut families: BTreeMap<usize, usize> = BTreeMap::new();
        let mut count = 0;
        for points in self.waiting.values_mut() {
            points.retain(|point| {
                let family = point.comparison().map_or(count, |id| *families.entry(id).or_insert(count));
                count = count.max(family + 1);
                is_chosen(family)
            });
        }
    }

    pub fn waiting(&self) -> usize {
        self.waiting.values().map(VecDeque::len).sum()
    }

    /// Returns `None` if the choice needs the result of a started point, or if no point is left.
    pub fn next_point(&mut self) -> Option<Point> {
        loop {
            while self.needs_result() {
                let result = self.results.remove(&self.applied)?;
                self.apply(self.applied, result);
                self.applied += 1;
            }

            let (stage, point) = self.waiting.iter_mut().find_map(|(stage, it)| Some((*stage, it.pop_front()?)))?;
            if !stage.is_postponed && stage.wave != Wave::Known && self.must_postpone(&point) {
                self.waiting.entry(Stage { is_postponed: true, ..stage }).or_default().push_back(point);
            } else if self.admit(&point) {
                self.stage = Some(stage);
                self.started.push(point.clone());
                return Some(point);
            }
        }
    }

    /// `index` is the number of points that were handed out before this one.
    pub fn add_result(&mut self, index: usize, result: PointResult) {
        assert!((self.applied..self.started.len()).contains(&index), "point {index} is not running");
        self.results.insert(index, result);
    }

    /// Ends the exploration, and returns the planned points that were not handed out.
    pub fn take_waiting(&mut self) -> Vec<Point> {
        for (index, result) in std::mem::take(&mut self.results) {
            self.apply(index, result);
        }
        std::mem::take(&mut self.waiting).into_values().flatten().filter(|point| self.admit(point)).collect()
    }

    /// Describes the planned points that were left out.
    pub fn untested(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.has_dropped_power_losses {
            notes.push("power losses, because a crash already fails".to_owned());
        }

        let in_recovery = self.left_out.iter().filter(|point| point.round == Round::Recovery).count();
        let similar = self.left_out.len() - in_recovery;
        if similar > 0 {
            let at_requests = if self.left_out[0].is_of_broker() { "" } else { ", or are at background requests" };
            notes.push(format!("{similar} of the points that resemble others{at_requests}. `--depth 2` tries them"));
        }
        if in_recovery > 0 {
            notes.push(format!("{in_recovery} of the points in recovery code. `--depth 2` tries them"));
        }
        notes
    }

    fn enqueue(&mut self, point: Point) {
        self.enqueue_in(Wave::Rest, point);
    }

    fn enqueue_in(&mut self, wave: Wave, point: Point) {
        let (round, wave) = if point.follows_crashes() { (Round::Late, Wave::Rest) } else { (point.round, wave) };
        self.waiting.entry(Stage { is_postponed: false, round, wave }).or_default().push_back(point);
    }

    fn must_postpone(&self, point: &Point) -> bool {
        let mut postponed = self.waiting.iter().filter(|(stage, _)| stage.is_postponed).flat_map(|(_, points)| points);
        let awaits_crash = point.follows_crashes() && postponed.any(|other| other.fault.kills_client());
        awaits_crash || self.causes.explain(point)
    }

    fn needs_result(&self) -> bool {
        let pending = &self.started[self.applied..];
        match self.waiting.iter().find(|(_, points)| !points.is_empty()) {
            Some((next, _)) if next.round >= Round::Late => pending.iter().any(Point::extends_plan),
            Some((next, _)) if next.round > Round::Typical => false,
            Some((next, _)) => self.stage != Some(*next) && !pending.is_empty(),
            None => !pending.is_empty(),
        }
    }

    /// Returns false if the point's run would repeat the failure of a plain crash, and blame an fsync or a tag for it.
    pub fn admit(&mut self, point: &Point) -> bool {
        if point.situation() == Some(Situation::PowerLoss) && self.has_failed_crash {
            self.has_dropped_power_losses = true;
            return false;
        }
        !(point.tests_stale_tag() && self.fragile.contains(&point.group))
    }

    fn apply(&mut self, index: usize, result: PointResult) {
        let point = &self.started[index];
        if result.has_failed && point.steps.len() == 1 {
            self.causes.add(point, result.never_reconnects);
        }
        if result.has_failed && point.round == Round::Typical {
            self.has_failed_crash |= point.fault.kills_client() || point.fault == PointFault::KillServer;
            if point.fault == PointFault::KillAfter && point.site.is_some() {
                self.fragile.insert(point.group.clone());
            }
        }

        if let Some(comparison) = point.comparison() {
            self.compare(comparison, result.reaction);
        }

        for points in result.next.chunk_by(|one, other| one.recovery_class() == other.recovery_class()) {
            match points[0].recovery_class() {
                Some(class) => self.add_recovery(&class, points),
                None => points.iter().for_each(|point| self.enqueue(point.clone())),
            }
        }
    }

    /// If a handler treats an error differently from a broken connection, its other effects get that error too.
    fn compare(&mut self, comparison: usize, reaction: Option<Reaction>) {
        if *self.reactions.entry(comparison).or_insert(reaction) == reaction {
            return;
        }

        let others = Vec::from_iter(self.left_out.extract_if(.., |point| point.comparison() == Some(comparison)));
        for point in others {
            self.enqueue(Point { round: Round::FollowUp, ..point });
        }
    }

    fn add_recovery(&mut self, class: &str, points: &[Point]) {
        if !self.recoveries.insert(class.to_owned()) {
            return;
        }

        let count = if self.is_exhaustive || self.recoveries.len() <= FULL_RECOVERIES_MAX {
            points.len()
        } else {
            usize::from(self.recoveries.len() <= RECOVERIES_MAX)
        };
        points[..count].iter().for_each(|point| self.enqueue(point.clone()));
        self.left_out.extend_from_slice(&points[count..]);
    }
}
