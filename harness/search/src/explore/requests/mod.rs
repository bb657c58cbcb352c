//! Plans the failure points at the requests between processes. `sites` finds where, and `probes` lists the faults.

mod probes;
mod sites;

use std::collections::BTreeSet;

use ferret_flow::{Call, Flow, Protocol};
use ferret_model::application::{
    AimedStep, Application, ApplicationTrigger, Process, RequestFilter, RequestPart, RequestTrigger, Restart,
    Role as ProcessRole,
};

use self::{
    probes::{Probe, Role, Wording},
    sites::{Site, Sites},
};
use super::point::{Point, Round};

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
        let mut points = Vec::new();
        for (row, site) in (FIRST_ROW..).zip(&sites) {
            let call = &flow.calls[site.typical];
            let restarts = |group: &str| self.process(group).is_some_and(|it| it.restart != Restart::Never);
            let is_same_place = |other: &&Site| {
                let other = &flow.calls[other.typical];
                other.work == call.work && other.client.group == call.client.group && other.server == call.server
            };
            let nearby = || sites.iter().filter(is_same_place).filter(|other| other.role != Role::Overhead);
            let is_site = |other: Option<&Site>| other.is_some_and(|other| other.typical == site.typical);

            let mut probes = vec![Probe::LoseReply, Probe::LoseRequest, Probe::Hold(site.overtaking), Probe::LateReply];
            probes.extend(call.request.errors.iter().copied().map(Probe::Error));
            if restarts(&call.client.group) {
                probes.extend([Probe::CrashBefore, Probe::CrashAfter]);
            }
            // A server's crash hits all its clients, so each work tries it once.
            if restarts(&call.server.group) {
                let first_effect = nearby().find(|other| other.role == Role::Effect);
                probes.extend(is_site(first_effect.or(nearby().next())).then_some(Probe::Restart));
                probes.extend(is_site(nearby().next()).then_some(Probe::Down));
            }
            // A blocking read may have had no reply to aim at.
            probes.retain(|probe| probe.start().1 == RequestPart::Request || call.reply_began.is_some());
            points.extend(probes.into_iter().filter(|it| it.fits(site.role)).map(|it| self.point(site, it, row)));
        }
        points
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
    fn why_spared(&self, call: &Call) -> Option<String> {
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

    fn point(&self, site: &Site, probe: Probe, row: usize) -> Point {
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
        let is_unlikely =
            site.is_rare || (probe == Probe::LoseRequest && !matches!(site.role, Role::Effect | Role::Read));

        let (moment, part) = probe.start();
        let matching = self.flow.calls.iter().enumerate().filter(|(_, other)| filter.accepts(other.labels()));
        let is_counted = |(position, other): &(usize, &Call)| match part {
            RequestPart::Request => *position <= index,
            RequestPart::Reply => other.reply_began.is_some() && other.reply_began <= call.reply_began,
        };
        let nth = matching.filter(is_counted).count() as u64;
        let trigger = RequestTrigger { moment, part, nth, filter };
        let action = probe.action(client, &call.server.process);
        let step = AimedStep { lasts: probe.lasts(), ..AimedStep::new(ApplicationTrigger::Request(trigger), action) };

        let wording =
            Wording { client, server, request: &site.request, place: site.work.as_deref().unwrap_or_default() };
        Point {
            steps: vec![step],
            event: format!("{}: {}", site.row.work, site.row.label),
            request: Some(site.row.clone()),
            condition: probe.condition(&wording),
            group: client.clone(),
            row,
            subject: server.clone(),
            fault: probe.column(),
            rank: probe.rank() + if is_unlikely { UNLIKELY_RANK } else { 0 },
            round: Round::Typical,
            follow_up: None,
            site: None,
        }
    }
}
