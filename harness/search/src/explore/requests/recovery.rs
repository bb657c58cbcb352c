//! Plans a second fault at the requests that follow a first one.
//!
//! *Recovery code* makes requests that the run without faults lacks: a retry job, the handler of a redelivery, or a
//! compensation. A known statement is new if another handler makes it, or if it has never changed a row before.

use std::{collections::BTreeSet, time::Duration};

use ferret_analysis::flow::{Call, Flow, Protocol, RequestKind, classes::Statement};

use super::{
    FIRST_ROW, RequestPlanner,
    probes::{Probe, Role},
    sites::{Purpose, Site, row},
};
use crate::explore::point::{Point, Round};

/// A request this long after the end of its work probably comes from a timer.
const TIMER_NS: u64 = 5_000_000_000;
/// Another instance of a job that runs every minute starts within this time.
const JOB_HOLD: Duration = Duration::from_secs(65);
const HANDLER_HOLD: Duration = Duration::from_secs(5);

/// The requests of the run without faults.
#[derive(Default)]
pub struct KnownRequests(BTreeSet<RequestClass>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RequestClass {
    group: String,
    handler: Option<String>,
    statement: Statement,
    changes_data: bool,
}

impl KnownRequests {
    pub fn of(flow: &Flow) -> Self {
        Self(flow.calls.iter().map(|call| RequestClass::of(flow, call)).collect::<BTreeSet<_>>())
    }
}

impl RequestClass {
    fn of(flow: &Flow, call: &Call) -> Self {
        let work = call.work.map(|work| &flow.works[work]);
        let work = work.filter(|work| work.ended.is_none_or(|end| call.sent.at_ns < end.at_ns + TIMER_NS));
        Self {
            group: call.client.group.clone(),
            handler: work.map(|work| flow.name_of(work).to_owned()),
            statement: flow.statement(call),
            changes_data: call.changes_data(),
        }
    }
}

impl RequestPlanner<'_> {
    /// Returns the points at the first transaction of each new class after `began_ns`, without the first fault.
    pub fn recovery_points(&self, known: &KnownRequests, began_ns: u64) -> Vec<Point> {
        let mut seen = BTreeSet::new();
        let mut points = Vec::new();
        for calls in self.transactions_after(began_ns) {
            let Some(class) = self.new_class(&calls, known) else { continue };
            if !seen.insert(class.clone()) {
                continue;
            }

            for mut point in self.points_of_transaction(&calls, Round::Recovery) {
                if let Some(request) = &mut point.request {
                    request.recovery_class = Some(format!("{class:?}"));
                }
                points.push(point);
            }
        }
        points
    }

    /// Returns the points at the group's next effect of each class after `began_ns`, without the first fault.
    pub fn pair_points(&self, group: &str, began_ns: u64) -> Vec<Point> {
        let mut seen = BTreeSet::new();
        let mut points = Vec::new();
        for calls in self.transactions_after(began_ns) {
            let Some(class) = self.new_class(&calls, &KnownRequests::default()) else { continue };
            if class.group == group && class.changes_data && seen.insert(class) {
                points.extend(self.points_of_transaction(&calls, Round::Pair));
            }
        }
        points
    }

    /// Returns the transactions that began after this time, and that the first fault did not hit.
    fn transactions_after(&self, began_ns: u64) -> impl Iterator<Item = Vec<usize>> {
        let all = &self.flow.calls;
        self.flow.transactions().into_values().filter(move |calls| {
            let first = &all[calls[0]];
            let is_intact = calls.iter().all(|call| all[*call].fault.is_none() && all[*call].is_reply_delivered);
            first.sent.at_ns >= began_ns && is_intact && self.why_spared(first).is_none()
        })
    }

    /// Returns the class of a transaction's first new write, or else of its first new read that is no poll.
    fn new_class(&self, calls: &[usize], known: &KnownRequests) -> Option<RequestClass> {
        let calls = calls.iter().map(|call| &self.flow.calls[*call]).filter(|call| !call.is_bookkeeping());
        let writes = calls.clone().filter(|call| call.changes_data());
        let reads = calls
            .filter(|call| call.request.kind == RequestKind::Read)
            .filter(|call| call.work.is_some() || call.protocol == Protocol::Http);
        writes.chain(reads).map(|call| RequestClass::of(self.flow, call)).find(|class| !known.0.contains(class))
    }

    /// The likeliest fault comes first. Jobs mostly fail by running twice at once, and handlers by repeating a write.
    fn points_of_transaction(&self, calls: &[usize], round: Round) -> Vec<Point> {
        let all = &self.flow.calls;
        let Some(&write) = calls.iter().find(|call| all[**call].changes_data()) else {
            let read = calls.iter().find(|call| all[**call].request.kind == RequestKind::Read);
            return Vec::from_iter(read.map(|read| self.second_point(*read, Probe::LoseRequest, round)));
        };

        let commit = calls[calls.len() - 1];
        let mut probes = vec![(commit, Probe::LoseReply), (commit, Probe::LoseRequest)];
        if self.restarts(&all[write].client.group) {
            probes.push((commit, Probe::CrashAfter));
        }
        match RequestClass::of(self.flow, &all[write]).handler {
            Some(_) => probes.push((write, Probe::Hold(HANDLER_HOLD))),
            None => probes.insert(0, (write, Probe::Hold(JOB_HOLD))),
        }
        probes.into_iter().map(|(call, probe)| self.second_point(call, probe, round)).collect()
    }

    fn second_point(&self, index: usize, probe: Probe, round: Round) -> Point {
        let RequestClass { group, handler, statement, .. } = RequestClass::of(self.flow, &self.flow.calls[index]);
        let work = match &handler {
            Some(name) => format!("{group} in {name}"),
            None => format!("{group}, outside its handlers"),
        };
        let site = Site {
            typical: index,
            first: index,
            overtaking: Duration::ZERO,
            role: Role::Effect,
            purpose: Purpose::Work,
            is_rare: false,
            row: row(work, &statement.name, &statement.server),
            request: statement.name,
            work: handler.map(|name| format!(" in `{name}`")),
        };

        // Recovery code often runs after the load has ended.
        let mut point = self.point(&site, probe, FIRST_ROW, round);
        point.steps[0].outlasts_load = probe.lasts().is_some();
        point
    }
}
