//! Plans the failure points at the requests between processes. `sites` finds where, and `probes` lists the faults.
//! `selection` decides which points are optional, and `recovery` plans from runs with a fault.

mod probes;
mod recovery;
mod selection;
mod sites;

use std::collections::{BTreeMap, BTreeSet};

use ferret_analysis::flow::{Call, Flow, Protocol, ServerError};
use ferret_scenario::application::{
    AimedStep, Application, ApplicationTrigger, Process, RequestFilter, RequestPart, RequestTrigger, Restart,
    Role as ProcessRole,
};

pub(super) use self::recovery::KnownRequests;
use self::{
    probes::{Probe, Role, Wording},
    selection::Selection,
    sites::{Purpose, Site, Sites},
};
use super::point::{Point, RequestSite, Round};

/// The rows of requests follow those of AMQP events.
const FIRST_ROW: usize = usize::MAX / 2;

/// Moves a point behind those that are likelier to fail.
const UNLIKELY_RANK: usize = 70;

pub(super) struct RequestPlanner<'a> {
    pub application: &'a Application,
    pub flow: &'a Flow,
}

impl<'a> RequestPlanner<'a> {
    pub fn points(&self) -> Vec<Point> {
        let flow = self.flow;
        let mut sites = Sites::of(flow).all;
        sites.retain(|site| self.why_spared(&flow.calls[site.typical]).is_none());

        let mut selection = Selection::new(flow);
        let mut first_effects = BTreeMap::new();
        let mut points = Vec::new();
        for (row, site) in (FIRST_ROW..).zip(&sites) {
            let server = &flow.calls[site.typical].server.group;
            let is_effect = site.purpose == Purpose::Work && selection.is_effect(site);
            let first_effect = is_effect.then(|| *first_effects.entry((&site.row.work, server)).or_insert(row));

            for probe in self.probes(site, &sites, &selection) {
                let mut point = self.point(site, probe, row, selection.place(site, probe));
                let is_compared = matches!(probe, Probe::Error(ServerError::Shutdown | ServerError::Loading))
                    || (probe == Probe::LoseRequest && first_effect == Some(row));
                if is_compared && let Some(request) = &mut point.request {
                    request.comparison = first_effect;
                }
                points.push(point);
            }
        }
        points
    }

    /// Returns the faults that are possible at one of the `sites`.
    fn probes(&self, site: &Site, sites: &[Site], selection: &Selection<'_>) -> Vec<Probe> {
        let call = &self.flow.calls[site.typical];
        let mut probes = vec![Probe::LoseReply, Probe::LoseRequest, Probe::Hold(site.overtaking), Probe::LateReply];
        probes.extend(call.request.errors.iter().copied().map(Probe::Error));
        if self.restarts(&call.client.group) {
            probes.extend([Probe::CrashBefore, Probe::CrashAfter]);
        }

        // A server's crash hits all its clients, so each handler tries it once, in its own code if possible.
        if self.restarts(&call.server.group) {
            let nearby = sites
                .iter()
                .filter(|other| other.row.work == site.row.work && other.role != Role::Overhead)
                .filter(|other| self.flow.calls[other.typical].server == call.server);
            let first_effect = nearby.clone().min_by_key(|other| (!selection.is_effect(other), other.purpose));
            if first_effect.is_some_and(|first| first.typical == site.typical) {
                probes.push(Probe::Restart);
            }
            if nearby.min_by_key(|other| other.purpose).is_some_and(|first| first.typical == site.typical) {
                probes.push(Probe::Down);
            }
        }

        // A blocking read may have had no reply to aim at.
        probes.retain(|probe| probe.start().1 == RequestPart::Request || call.reply_began.is_some());
        probes.retain(|probe| probe.fits(site.role));
        probes
    }

    fn restarts(&self, group: &str) -> bool {
        self.process(group).is_some_and(|process| process.restart != Restart::Never)
    }

    /// Returns a sentence for each kind of request that the plan leaves out.
    pub fn untested(&self) -> Vec<String> {
        let flow = self.flow;
        let Sites { gaps: mut notes, mut start_up_links, .. } = Sites::of(flow);

        let mut links = BTreeSet::new();
        for call in flow.calls.iter().filter(|it| links.insert((&it.client.group, &it.server.group, it.protocol))) {
            let client = &call.client.group;
            let server = &call.server.group;
            if let Some(why) = self.why_spared(call) {
                start_up_links.remove(&(client.clone(), server.clone()));
                notes.insert(format!("the requests of {client} to {server}, because {why}"));
                continue;
            }
            if call.protocol == Protocol::Other {
                notes.insert(format!(
                    "errors of {server} for {client}, because Ferret could not read that link: it uses TLS, or a \
                     protocol such as gRPC or MongoDB's"
                ));
            }
            for group in [client, server] {
                if self.process(group).is_some_and(|process| process.restart == Restart::Never) {
                    notes.insert(format!("{group} was not crashed or stopped, because it has no `restart` policy"));
                }
            }
        }
        for (client, server) in start_up_links {
            notes.insert(format!("some requests that {client} makes to {server} only during the start-up"));
        }

        let is_used = |name: &String| flow.calls.iter().any(|call| call.server.group == *name);
        for helper in
            self.application.processes.iter().filter(|it| it.role == ProcessRole::Helper && !is_used(&it.name))
        {
            notes.insert(format!(
                "the helper {}, because Ferret saw no request to it over TCP. Clients must not use a Unix socket",
                helper.name
            ));
        }
        if flow.is_truncated {
            notes.insert("requests late in the run, because Ferret records only a limited number".to_owned());
        }
        notes.into_iter().collect()
    }

    pub fn sees_writes(&self, group: &str, server: Option<&str>) -> bool {
        let is_write = |call: &&Call| call.is_write() && call.work.is_some() && call.client.group == group;
        let mut writes = self.flow.calls.iter().filter(is_write);
        writes.any(|call| server.is_none_or(|name| call.server.group == name) && self.why_spared(call).is_none())
    }

    /// Returns the server of the first request that a handler of the group makes, if faults may be aimed at it.
    pub fn server_of_handlers(&self, group: &str) -> Option<&'a str> {
        let flow = self.flow;
        let handles_message = |call: &Call| call.work.is_some_and(|work| flow.message_of(&flow.works[work]).is_some());
        let mut calls = flow.calls.iter().filter(|call| call.client.group == group && handles_message(call));
        calls.find(|call| self.why_spared(call).is_none()).map(|call| call.server.group.as_str())
    }

    fn process(&self, group: &str) -> Option<&Process> {
        self.application.processes.iter().find(|process| process.name == group)
    }

    /// Returns why no fault is aimed at the link of a call.
    pub fn why_spared(&self, call: &Call) -> Option<String> {
        let client = self.process(&call.client.group)?;
        if client.role == ProcessRole::Job {
            return Some(format!("{} is a job", client.name));
        }
        if !client.allows_faults_to(self.process(&call.server.group)?) {
            return Some("the scenario excludes them".to_owned());
        }
        let is_spared_driver = client.faults.is_none() && self.is_driver(client);
        is_spared_driver.then(|| format!("{} is a test driver. Give it `faults = true` to include them", client.name))
    }

    /// Returns whether a process only makes the load: it is never restarted, and neither serves nor uses the broker.
    fn is_driver(&self, process: &Process) -> bool {
        let flow = self.flow;
        let instances = process.instances();
        let is_service = || {
            flow.works.iter().any(|work| work.peer.group == process.name)
                || flow.calls.iter().any(|call| call.server.group == process.name)
                || flow.messages.iter().any(|message| instances.contains(&message.publisher))
        };
        process.role == ProcessRole::Load || (process.restart == Restart::Never && !is_service())
    }

    fn point(&self, site: &Site, probe: Probe, row: usize, round: Round) -> Point {
        let is_delay = matches!(probe, Probe::Hold(_) | Probe::LateReply);
        let index = if is_delay { site.first } else { site.typical };
        let call = &self.flow.calls[index];
        let client = &call.client.group;
        let server = &call.server.group;
        let filter = RequestFilter {
            process: Some(client.clone()),
            to: Some(server.clone()),
            name: Some(call.request.name.clone()),
        };
        // Within a transaction, a lost request mostly repeats what its commit and its first read show.
        let is_unlikely = site.is_rare
            || site.purpose != Purpose::Work
            || (probe == Probe::LoseRequest && !matches!(site.role, Role::Effect | Role::Read));

        let (moment, part) = probe.start();
        let matching = self.flow.calls.iter().enumerate().filter(|(_, other)| filter.accepts(other.labels()));
        let is_counted = |(position, other): &(usize, &Call)| match part {
            RequestPart::Request => *position <= index,
            RequestPart::Reply => other.reply_began.is_some() && other.reply_began <= call.reply_began,
        };
        let nth = matching.filter(is_counted).count() as u64;
        let trigger = RequestTrigger { moment, part, nth, filter };
        let action = probe.action(client, &call.server.process);
        let step = AimedStep {
            lasts: probe.lasts(),
            max_retries: probe.max_retries(),
            ..AimedStep::new(ApplicationTrigger::Request(trigger), action)
        };

        let wording =
            Wording { client, server, request: &site.request, place: site.work.as_deref().unwrap_or_default() };
        Point {
            steps: vec![step],
            event: format!("{}: {}", site.row.work, site.row.label),
            request: Some(RequestSite { row: site.row.clone(), comparison: None, recovery_class: None }),
            condition: probe.condition(&wording),
            group: client.clone(),
            row,
            subject: server.clone(),
            fault: probe.column(),
            rank: probe.rank() + if is_unlikely { UNLIKELY_RANK } else { 0 },
            round,
            follow_up: None,
            broker_faults: Vec::new(),
            site: None,
        }
    }
}
