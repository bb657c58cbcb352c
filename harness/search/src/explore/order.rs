//! Sorts the points of an exploration, so that the first runs find as many different mistakes as they can.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::PointFault;
use ferret_scenario::application::Situation;

use super::point::{Point, Round};

/// Added to a point's rank for each earlier point of its handler with the same fault and server.
const REPETITION_RANK: usize = 20;

/// The typical points are tried in waves. Each wave knows the causes that the earlier ones have found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wave {
    /// The points that have failed in the baseline.
    Known,
    /// The points that the run without faults suggests, and each process's first point of each [`Family`].
    First,
    /// Each process's first point of each other kind.
    Kinds,
    Rest,
}

/// The faults that an application usually handles with the same code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Family {
    Crash,
    LostConnection,
    FailedRequest,
    Other,
}

impl Point {
    pub(super) fn family(&self) -> Family {
        use PointFault::{FailRequest, KillNode, LoseAck, LoseConfirm, LoseReply, LoseRequest, Reset};
        use Situation::{Balancer, BlockedCut, Forgotten, HalfOpen, NoDns, NodeDown, OldConnection, Outage, Silence};

        match self.fault {
            fault if fault.kills_client() => Family::Crash,
            LoseReply | LoseRequest | FailRequest => Family::FailedRequest,
            LoseAck | LoseConfirm | Reset | KillNode if self.site.is_some() => Family::LostConnection,
            PointFault::Situation(
                Balancer | BlockedCut | Forgotten | HalfOpen | NoDns | NodeDown | OldConnection | Outage | Silence,
            ) => Family::LostConnection,
            _ => Family::Other,
        }
    }

    pub(super) fn family_name(&self) -> &'static str {
        match self.family() {
            Family::Crash => "crash",
            Family::LostConnection => "lost-connection",
            Family::FailedRequest => "failed-request",
            Family::Other => self.fault.name(),
        }
    }

    /// Names the code at which the point is aimed.
    pub(super) fn handler(&self) -> &String {
        self.request.as_ref().map_or(&self.event, |request| &request.row.work)
    }
}

/// Sorts the points by round and wave. Within a wave, every handler gets its likeliest faults once, before any gets one
/// of them again.
pub(super) fn likeliest_first(mut points: Vec<Point>) -> Vec<(Wave, Point)> {
    points.sort_by_key(|point| point.rank);

    let mut counts = BTreeMap::new();
    let mut ranked = Vec::new();
    for point in points {
        let earlier = counts.entry((point.round, point.handler().clone(), point.slug())).or_insert(0);
        ranked.push((point.rank + REPETITION_RANK * *earlier, point));
        *earlier += 1;
    }
    ranked.sort_by_key(|(rank, point)| (point.round, !point.is_suggested(), *rank));

    let mut families = BTreeSet::new();
    let mut kinds = BTreeSet::new();
    let mut waves = Vec::new();
    for (_, point) in ranked {
        let is_new_family = point.family() != Family::Other && families.insert((point.group.clone(), point.family()));
        let is_new_kind = kinds.insert(point.slug());
        let wave = match point.round {
            Round::Typical if is_new_family || point.is_suggested() => Wave::First,
            Round::Typical if is_new_kind => Wave::Kinds,
            _ => Wave::Rest,
        };
        waves.push((wave, point));
    }

    waves.sort_by_key(|(wave, point)| (point.round, *wave));
    waves
}

/// The failures so far.
#[derive(Default)]
pub(super) struct KnownCauses {
    /// The handler and the family of each failed point.
    of_handlers: BTreeSet<(String, Family)>,
    /// The groups that do not reconnect, wherever their connection breaks.
    disconnected: BTreeSet<String>,
}

impl KnownCauses {
    pub fn add(&mut self, point: &Point, never_reconnects: bool) {
        if never_reconnects && point.family() == Family::LostConnection {
            self.disconnected.insert(point.group.clone());
        } else if point.family() != Family::Other {
            self.of_handlers.insert((point.handler().clone(), point.family()));
        }
    }

    /// Returns whether the point will probably fail for a known cause.
    pub fn explain(&self, point: &Point) -> bool {
        let is_disconnected = point.family() == Family::LostConnection && self.disconnected.contains(&point.group);
        is_disconnected || self.of_handlers.contains(&(point.handler().clone(), point.family()))
    }
}
