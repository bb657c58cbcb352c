//! Plans from a run in which the application has recovered from a fault.
//!
//! *Recovery code* makes requests, publishes and acks that the run without faults lacks. Each new class of them gets a
//! second fault. `requests::recovery` finds the requests.

use ferret_analysis::flow::{Flow, Origin};
use ferret_record::PointFault;
use ferret_scenario::{
    MessageCounter,
    application::{AimedAction, ApplicationTrigger, LinkFault, ProcessAction, ProcessFault, ProtocolEvent},
};

use super::{
    planner::{Class, Planner},
    point::{Point, Round, Route},
    requests::KnownRequests,
};

/// The requests and the classes of events of the run without faults.
#[derive(Default)]
pub struct KnownTraffic {
    requests: KnownRequests,
    events: Vec<EventClass>,
}

#[derive(PartialEq)]
struct EventClass {
    group: String,
    kind: MessageCounter,
    route: Route,
}

impl EventClass {
    fn of(class: &Class, events: &[ProtocolEvent]) -> Self {
        let event = &events[class.events[0]];
        let mut route = class.route.clone();
        // One consumer handles a queue, whichever way a retry took to it.
        if route.queue.is_some() {
            route.address = None;
        }
        Self { group: event.group.clone(), kind: event.kind, route }
    }
}

impl Planner<'_> {
    pub fn known_traffic(&self, events: &[ProtocolEvent]) -> KnownTraffic {
        KnownTraffic {
            requests: self.flow.map(KnownRequests::of).unwrap_or_default(),
            events: self.classes(events).iter().map(|class| EventClass::of(class, events)).collect(),
        }
    }

    /// Returns the points that follow from the run of `first`, which had these `events`.
    pub fn recovery_faults(
        &self,
        first: &Point,
        known: &KnownTraffic,
        events: &[ProtocolEvent],
        began_ns: u64,
    ) -> Vec<Point> {
        if !first.extends_plan() {
            return Vec::new();
        }

        let mut seconds = self.at_new_events(known, events, began_ns);
        seconds.extend(self.requests().iter().flat_map(|requests| requests.recovery_points(&known.requests, began_ns)));

        let mut points = Vec::from_iter(self.flow.and_then(|flow| first.without_retry_limit(flow, began_ns)));
        points.extend(seconds.into_iter().map(|second| second.preceded_by(first)));
        points
    }

    fn at_new_events(&self, known: &KnownTraffic, events: &[ProtocolEvent], began_ns: u64) -> Vec<Point> {
        let mut seen = Vec::new();
        let mut points = Vec::new();
        for class in self.classes(events) {
            let index = class.events[0];
            let identity = EventClass::of(&class, events);
            let is_new = events[index].at_ns >= began_ns && !known.events.contains(&identity);
            if !is_new || seen.contains(&identity) || identity.kind == MessageCounter::Confirmed {
                continue;
            }

            seen.push(identity);
            points.extend(self.points(events, &class, index, Round::Recovery));
        }
        points
    }
}

impl Point {
    /// Identifies the recovery code at which the point is aimed.
    pub(super) fn recovery_class(&self) -> Option<String> {
        if self.round != Round::Recovery {
            return None;
        }
        if let Some(fault) = self.broker_faults.last() {
            return Some(fault.trigger.name.clone());
        }
        let Some(site) = &self.site else { return self.request.as_ref()?.recovery_class.clone() };

        // The loss of a retry is harmless if the first attempt has done the work, so both cases are tried.
        Some(format!("{:?}", (&self.group, site.trigger.kind, &site.route, self.leaves_work_undone())))
    }

    /// Returns whether the first fault keeps the point's process from completing a message.
    fn leaves_work_undone(&self) -> bool {
        let step = &self.steps[0];
        let AimedAction::Process(action) = &step.action else { return false };
        match &step.trigger {
            ApplicationTrigger::Message(trigger) => {
                trigger.kind == MessageCounter::Delivered
                    && **action == ProcessAction::new(ProcessFault::Kill, &self.group)
            }
            ApplicationTrigger::Request(trigger) => {
                trigger.filter.process.as_ref() == Some(&self.group)
                    && **action == ProcessAction::on_request(LinkFault::LoseRequest)
            }
            ApplicationTrigger::Frame(_) => false,
        }
    }

    /// Repeats a short outage in full if a running client may have ended it with its retries.
    ///
    /// A client that exits is excepted. Its start takes almost no virtual time, so it retries faster than a real one.
    fn without_retry_limit(&self, flow: &Flow, began_ns: u64) -> Option<Self> {
        let limit = self.steps[0].max_retries?;
        let attempts = flow.works.iter().filter(|work| {
            work.began.at_ns >= began_ns && matches!(work.origin, Origin::Delivery { .. }) && !work.is_control()
        });
        let has_exited = flow.changes.iter().any(|change| {
            change.end.is_some()
                && !change.is_injected
                && attempts.clone().any(|work| work.peer.process == change.process)
        });
        if self.fault != PointFault::KillServerLong || has_exited || (attempts.count() as u64) < limit {
            return None;
        }

        let mut point = Self { round: Round::FollowUp, ..self.clone() };
        point.steps[0].max_retries = None;
        Some(point)
    }
}
