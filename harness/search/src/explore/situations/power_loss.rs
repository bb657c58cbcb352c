//! Plans the power losses of the processes that write files in `FERRET_DATA`.
//!
//! An ack or a publish implies that earlier work is stored, so the power fails just after one. A server without AMQP
//! events, such as a database, loses power at the events of every other process.

use std::{collections::BTreeSet, time::Duration};

use ferret_analysis::flow::Protocol;
use ferret_scenario::{
    MessageCounter::{Acked, Delivered},
    application::{Process, ProcessAction, ProcessFault, Restart, Role, Situation},
};

use super::{Anchor, Class, Fault, Point, Round, SituationPlanner};

/// The instances that share files, and must therefore lose power together.
type Machine = BTreeSet<String>;

impl SituationPlanner<'_> {
    pub(super) fn power_losses(&self, anchor: Anchor<'_>, classes: &[Class]) -> Vec<Option<Point>> {
        let events = self.baseline.events;
        let is_consumer = events[anchor.index].kind == Delivered;
        let is_own_ack = |class: &&Class| {
            let event = &events[class.events[0]];
            is_consumer && event.group == anchor.process.name && event.kind == Acked
        };
        let anchor = match classes.iter().rev().filter(is_own_ack).max_by_key(|class| class.events.len()) {
            Some(class) => Anchor { class, index: class.events[class.steady_position()], ..anchor },
            None => anchor,
        };
        let is_relevant = |machine: &Machine| {
            let is_server = !events.iter().any(|event| machine.contains(&event.process));
            (is_server || machine.contains(&events[anchor.index].process)) && self.why_spared(machine).is_none()
        };
        let point = |machine: Machine| {
            let verb = if machine.len() == 1 { "loses" } else { "lose" };
            let what = format!("then {} {verb} power", list(&machine));
            let cut = |name: &String| Fault {
                action: ProcessAction::new(ProcessFault::PowerLoss, name),
                delay: Duration::ZERO,
                lasts: None,
            };
            let point = self.point(anchor, Situation::PowerLoss, &what, machine.iter().map(cut));
            // The crashes are tried first.
            point.map(|point| Point { round: Round::FollowUp, ..point })
        };
        self.machines().into_iter().filter(is_relevant).map(point).collect()
    }

    /// Returns a sentence for each machine that writes files, and does not lose power.
    pub(super) fn spared_machines(&self) -> Vec<String> {
        let note = |machine: &Machine| {
            Some(format!("a power loss of {}, because {}", list(machine), self.why_spared(machine)?))
        };
        self.machines().iter().filter_map(note).collect()
    }

    fn machines(&self) -> BTreeSet<Machine> {
        let mut machines: BTreeSet<Machine> = BTreeSet::new();
        for commands in self.file_writers.keys() {
            // Set-up commands, jobs and checks do not run during a fault.
            let runs = |name: &&String| self.group_of(name).is_some_and(|process| process.role != Role::Job);
            let writers: Machine = commands.iter().filter(runs).cloned().collect::<BTreeSet<_>>();
            let joined = machines.extract_if(.., |machine| !machine.is_disjoint(&writers)).flatten();
            let machine: Machine = joined.chain(writers.iter().cloned()).collect::<BTreeSet<_>>();
            machines.extend((!machine.is_empty()).then_some(machine));
        }
        machines
    }

    fn why_spared(&self, machine: &Machine) -> Option<String> {
        machine.iter().filter_map(|instance| self.group_of(instance)).find_map(|process| {
            let reason = match process {
                Process { faults: Some(false), .. } => "has `faults = false`",
                Process { role: Role::Load, .. } => "only makes the load",
                Process { restart: Restart::Never, .. } => "has no `restart` policy",
                _ if self.is_mock(process) => {
                    "is a helper that serves HTTP, and may be a mock. Give it `faults = true` to test its storage"
                }
                _ => return None,
            };
            Some(format!("{} {reason}", process.name))
        })
    }

    /// Returns whether a helper stands in for another party's HTTP service. Its storage is then not the user's to fix.
    /// Ferret's own stub syncs its files.
    fn is_mock(&self, process: &Process) -> bool {
        let is_own_helper = process.role == Role::Helper && process.command.internal_verb().is_none();
        let calls = self.planner.flow.iter().flat_map(|flow| &flow.calls);
        let mut served = calls.filter(|call| call.server.group == process.name).peekable();
        let serves_only_http = served.peek().is_some() && served.all(|call| call.protocol == Protocol::Http);
        is_own_helper && serves_only_http && process.faults.is_none()
    }

    fn group_of(&self, instance: &String) -> Option<&Process> {
        self.planner.application.processes.iter().find(|process| process.instances().contains(instance))
    }
}

/// Returns "api, billing and relay".
fn list(machine: &Machine) -> String {
    let mut names = Vec::from_iter(machine.iter().map(String::as_str));
    let last = names.pop().unwrap_or_default();
    if names.is_empty() { last.to_owned() } else { format!("{} and {last}", names.join(", ")) }
}
