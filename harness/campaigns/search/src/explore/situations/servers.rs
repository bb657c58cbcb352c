//! Plans the long outages of databases, caches and HTTP services.
//!
//! Each handler of messages has its own code for errors, so each gets the outage of 30 s. The outages of minutes are
//! expensive, and each link gets them once, after the short one has passed.

use std::{collections::BTreeSet, ops::RangeFrom, time::Duration};

use ferret_flow::{Call, Flow, Origin, Protocol, RequestKind, ServerError, scenario_error};
use ferret_model::{
    application::{
        AimedStep, ApplicationTrigger, LinkFault, Moment, ProcessAction, ProcessFault, RequestFilter, RequestPart,
        RequestTrigger, Restart, Situation,
    },
    faults::format_duration,
};
use ferret_record::{RunRecord, took};

use super::{FollowUp, LONG_OUTAGE, OUTAGE, Point, SituationPlanner};
use crate::explore::planner::steady_position;

/// An outage ends after this many retries of one message, which bounds the cost of a retry loop. It leaves room for the
/// server's restart below RabbitMQ's default delivery limit of 20.
const RETRIES_MAX: u64 = 10;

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
            let down = self.server_down(site, row, Situation::ServerDown, OUTAGE);
            points.push(match down {
                Some(down) if is_first_of_link => {
                    let longer = self.server_down(site, row, Situation::LongServerDown, LONG_OUTAGE);
                    // A database that shuts down gives its client the same errors as one that is down.
                    let has_other_errors = matches!(site.call.protocol, Protocol::Http | Protocol::Redis);
                    let errors = if has_other_errors { self.server_errors(site, row) } else { None };
                    Some(Point { follow_up: Some(FollowUp::later([longer, errors])), ..down })
                }
                Some(down) => Some(down),
                None => self.server_errors(site, row),
            });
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

    fn server_errors(&self, site: &Site<'_>, row: usize) -> Option<Point> {
        // A deadlock does not last.
        let error = scenario_error(*site.call.request.errors.iter().find(|error| **error != ServerError::Deadlock)?);
        let (client, server) = link(site.call);
        let mut action = ProcessAction::on_link(LinkFault::FailRequest, client, server);
        action.link.error = Some(error);

        let what = format!("answers with {} for {}", error.describe(), format_duration(LONG_OUTAGE));
        self.outage(site, row, Situation::ServerErrors, &what, site.step(action, LONG_OUTAGE))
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
    /// Returns a sentence for the list of what was not tested, if this run of an outage makes a longer one pointless.
    pub fn outage_gap(&self, run: &RunRecord, flow: &Flow, has_parked_work: bool) -> Option<String> {
        if has_parked_work {
            return Some(format!("the data if {}, because work then waits in a dead-letter queue", self.condition));
        }
        self.shortened_outage(run).or_else(|| self.crash_loop(flow))
    }

    /// A restarted process has forgotten how long it has tried, and each start is expensive.
    fn crash_loop(&self, flow: &Flow) -> Option<String> {
        let Some(FollowUp::Points(later)) = &self.follow_up else { return None };
        let longer = later.iter().find(|point| point.prolongs_outage())?;

        let own = flow.calls.iter().filter(|call| call.client.group == self.group);
        let clients = BTreeSet::from_iter(own.map(|call| &call.client.process));
        let exits = flow.changes.iter().filter(|change| change.end.is_some() && clients.contains(&change.process));
        if exits.count() <= clients.len() {
            return None;
        }
        Some(format!("`{}` for {}, because it only exits and is restarted", longer.fault.name(), self.event))
    }

    fn shortened_outage(&self, run: &RunRecord) -> Option<String> {
        let step = self.steps.first().filter(|step| step.max_retries.is_some())?;
        let fault = run.faults.first()?;
        let lasted = fault.ended_ns?.checked_sub(fault.began_ns?)?;
        if Duration::from_nanos(lasted) >= step.lasts? {
            return None;
        }

        Some(format!(
            "more than {} of `{}` for {}, because the outage ends after {RETRIES_MAX} retries of a message, or \
             thousands of errors. A higher limit on retries can still lose work",
            took(lasted),
            self.fault.name(),
            self.event
        ))
    }

    /// Returns whether the point only makes the outage of an earlier one longer.
    pub fn prolongs_outage(&self) -> bool {
        self.situation() == Some(Situation::LongServerDown)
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
        AimedStep { lasts: Some(lasts), outlasts_load: true, max_retries: Some(RETRIES_MAX), ..step }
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
