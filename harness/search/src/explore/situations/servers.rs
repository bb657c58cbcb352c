//! Plans the long outages of databases, caches and HTTP services.
//!
//! Each handler of messages has its own code for errors, so each gets the outage of 30 s. The outages of minutes are
//! expensive, and each link gets them once, after the short one has passed. No outage has a limit on retries, because
//! an application can lose work at any one of them.

use std::{collections::BTreeSet, ops::RangeFrom, time::Duration};

use ferret_analysis::flow::{Call, Flow, Origin, Protocol, RequestKind, ServerError, scenario_error};
use ferret_scenario::{
    application::{
        AimedStep, ApplicationTrigger, LinkFault, Moment, ProcessAction, ProcessFault, RequestFilter, RequestPart,
        RequestTrigger, Restart, Situation,
    },
    faults::format_duration,
};

use super::{FollowUp, LONG_OUTAGE, OUTAGE, Point, SituationPlanner};
use crate::explore::planner::steady_position;

/// An outage is not made ten times as long if its client has made more attempts than this. That bounds the cost of a
/// retry loop without a pause.
const ATTEMPTS_MAX: usize = 200;

/// The request at which the outages of its server begin.
struct Site<'a> {
    call: &'a Call,
    /// The call's number among those of its link and name.
    nth: u64,
    /// " in `charge_order`", or nothing.
    place: String,
}

impl SituationPlanner<'_> {
    pub(super) fn server_outages(&self, rows: &mut RangeFrom<usize>, notes: &mut Vec<String>) -> Vec<Option<Point>> {
        let Some(requests) = self.planner.requests() else { return Vec::new() };
        let mut sites = sites(requests.flow);
        sites.retain(|site| requests.why_spared(site.call).is_none());

        let mut links = BTreeSet::new();
        let mut points = Vec::new();
        for (site, row) in sites.iter().zip(rows) {
            let is_first_of_link = links.insert(link(site.call));
            let mut later = Vec::new();
            let first = if let Some(down) = self.server_down(site, row, Situation::ServerDown, OUTAGE) {
                later.push(self.server_down(site, row, Situation::LongServerDown, LONG_OUTAGE));
                // A database that shuts down gives its client the same errors as one that is down.
                if matches!(site.call.protocol, Protocol::Http | Protocol::Redis) {
                    later.push(self.lasting_errors(site, row));
                }
                Some(down)
            } else if let Some(errors) = self.server_errors(site, row, OUTAGE) {
                later.push(self.server_errors(site, row, LONG_OUTAGE));
                Some(errors)
            } else {
                self.partition(site, row)
            };

            let follow_up = (is_first_of_link && !later.is_empty()).then(|| FollowUp::later(later));
            points.push(first.map(|point| Point { follow_up, ..point }));
        }

        let flow = requests.flow;
        let tried = flow.calls.iter().filter(|call| links.contains(&link(call)));
        let handlers =
            BTreeSet::from_iter(tried.filter_map(|call| Some((link(call), flow.name_of(&flow.works[call.work?])))));
        let handled_links = BTreeSet::from_iter(handlers.iter().map(|(link, _)| link));
        if self.has_virtual_time && handlers.len() > handled_links.len() {
            notes.push("a server's outage of minutes at more than one handler of each client".to_owned());
        }
        points
    }

    fn server_down(&self, site: &Site<'_>, row: usize, situation: Situation, lasts: Duration) -> Option<Point> {
        let server = &site.call.server.group;
        let process = self.planner.application.processes.iter().find(|process| process.name == *server)?;
        if process.restart == Restart::Never {
            return None;
        }

        let step = site.step(ProcessAction::new(ProcessFault::Kill, server), lasts);
        self.outage(site, row, situation, &format!("is down for {}", format_duration(lasts)), step)
    }

    /// The only outage of a server that is never restarted, and whose protocol Ferret cannot answer.
    fn partition(&self, site: &Site<'_>, row: usize) -> Option<Point> {
        let (client, server) = link(site.call);
        let step = site.step(ProcessAction::on_link(LinkFault::Partition, client, server), OUTAGE);
        self.outage(site, row, Situation::ServerDown, &format!("is unreachable for {}", format_duration(OUTAGE)), step)
    }

    fn lasting_errors(&self, site: &Site<'_>, row: usize) -> Option<Point> {
        let follow_up = Some(FollowUp::later([self.server_errors(site, row, LONG_OUTAGE)]));
        Some(Point { follow_up, ..self.server_errors(site, row, OUTAGE)? })
    }

    fn server_errors(&self, site: &Site<'_>, row: usize, lasts: Duration) -> Option<Point> {
        // A deadlock does not last.
        let error = scenario_error(*site.call.request.errors.iter().find(|error| **error != ServerError::Deadlock)?);
        let (client, server) = link(site.call);
        let mut action = ProcessAction::on_link(LinkFault::FailRequest, client, server);
        action.link.error = Some(error);

        let what = format!("answers with {} for {}", error.describe(), format_duration(lasts));
        self.outage(site, row, Situation::ServerErrors, &what, site.step(action, lasts))
    }

    fn outage(&self, site: &Site<'_>, row: usize, situation: Situation, what: &str, step: AimedStep) -> Option<Point> {
        let Site { call, place, .. } = site;
        let (client, server) = link(call);
        Some(Point {
            event: format!("{client}{} as a client of {server}", place.replace('`', "")),
            condition: format!("{server} {what} at {client}'s {}{place}", call.request.name),
            subject: server.to_owned(),
            ..self.unnamed_point(situation, client, row, vec![step])?
        })
    }
}

impl Point {
    /// Returns a sentence for the list of what was not tested, if this run of an outage rules out the longer one.
    pub fn outage_gap(&self, flow: &Flow) -> Option<String> {
        let Some(FollowUp::Points(later)) = &self.follow_up else { return None };
        let longer = later.iter().find(|point| point.prolongs_outage())?;
        let why = if self.has_crash_loop(flow) {
            "it only exits and is restarted".to_owned()
        } else {
            let attempts = self.attempts(flow);
            if attempts <= ATTEMPTS_MAX {
                return None;
            }
            format!("it has made {attempts} attempts in {}", format_duration(OUTAGE))
        };
        Some(format!("`{}` for {}, because {why}", longer.fault.name(), self.event))
    }

    /// A restarted process has forgotten how long it has tried, and each start is expensive.
    fn has_crash_loop(&self, flow: &Flow) -> bool {
        let own = flow.calls.iter().filter(|call| call.client.group == self.group);
        let clients = BTreeSet::from_iter(own.map(|call| &call.client.process));
        let exits = flow.changes.iter().filter(|change| change.end.is_some() && clients.contains(&change.process));
        exits.count() > clients.len()
    }

    /// Counts the deliveries during the outage, or the requests that it has failed. A refused connection is not seen.
    fn attempts(&self, flow: &Flow) -> usize {
        let began_ns = flow.triggered.first().map_or(0, |fault| fault.at.at_ns);
        let outage = began_ns..began_ns + OUTAGE.as_secs() * 1_000_000_000;
        let works =
            flow.works.iter().filter(|work| work.peer.group == self.group && outage.contains(&work.began.at_ns));
        works.count().max(flow.calls.iter().filter(|call| call.fault.is_some()).count())
    }

    /// Returns whether the point only makes the outage of an earlier one longer.
    pub fn prolongs_outage(&self) -> bool {
        let is_of_server = matches!(self.situation(), Some(Situation::LongServerDown | Situation::ServerErrors));
        is_of_server && self.steps[0].lasts == Some(LONG_OUTAGE)
    }
}

impl<'a> Site<'a> {
    fn new(flow: &'a Flow, index: usize, place: String) -> Self {
        let call = &flow.calls[index];
        let filter = filter(call);
        let nth = flow.calls[..=index].iter().filter(|other| filter.accepts(other.labels())).count() as u64;
        Self { call, nth, place }
    }

    fn step(&self, action: ProcessAction, lasts: Duration) -> AimedStep {
        let filter = filter(self.call);
        let trigger = RequestTrigger { moment: Moment::Before, part: RequestPart::Request, nth: self.nth, filter };
        let step = AimedStep::new(ApplicationTrigger::Request(trigger), action);
        AimedStep { lasts: Some(lasts), outlasts_load: true, ..step }
    }
}

/// Returns a site for each handler of messages and each of its servers, and then one for each other link.
fn sites(flow: &Flow) -> Vec<Site<'_>> {
    let calls_by_work = flow.calls_by_work();
    let mut handlers = BTreeSet::new();
    let mut sites = Vec::new();
    for class in flow.work_classes() {
        let work = class.works[steady_position(class.works.len())];
        if !matches!(flow.works[work].origin, Origin::Delivery { .. }) {
            continue;
        }

        let name = &class.name;
        let place = if class.is_unnamed { format!(" in the handler of {name}") } else { format!(" in `{name}`") };
        for index in candidates(flow, calls_by_work[work].iter().copied()) {
            if handlers.insert((link(&flow.calls[index]), name.clone())) {
                sites.push(Site::new(flow, index, place.clone()));
            }
        }
    }

    let mut links = BTreeSet::from_iter(sites.iter().map(|site| link(site.call)));
    let of_load = (0..flow.calls.len()).filter(|index| flow.calls[*index].sent.at_ns > flow.load_began_ns);
    for index in candidates(flow, of_load) {
        if links.insert(link(&flow.calls[index])) {
            sites.push(Site::new(flow, index, String::new()));
        }
    }
    sites
}

/// Leaves out logins and health checks. Writes come first, because giving one up loses work.
fn candidates(flow: &Flow, calls: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut calls = Vec::from_iter(calls);
    calls.retain(|index| !matches!(flow.calls[*index].request.kind, RequestKind::Session | RequestKind::Health));
    calls.sort_by_key(|index| !flow.calls[*index].may_write());
    calls
}

fn link(call: &Call) -> (&str, &str) {
    (&call.client.group, &call.server.group)
}

fn filter(call: &Call) -> RequestFilter {
    let (client, server) = link(call);
    RequestFilter { process: Some(client.into()), to: Some(server.into()), name: Some(call.request.name.clone()) }
}
