//! Plans the situations that hit all clients in one run: a node that stays down, and the loss of old connections.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use ferret_scenario::{
    Scenario,
    application::{
        AimedAction, AimedStep, ApplicationTrigger, ProcessAction, ProcessFault, ProtocolTrigger, Role, Situation,
    },
    faults::format_duration,
};

use super::{Anchor, CUT_DELAY, LONG_OUTAGE, OUTAGE, Point, Round, SituationPlanner};

/// The first attempts to reconnect fail. That finds a deadline for retries which counts from the process's start.
const REFUSAL: Duration = Duration::from_secs(2);
const ALL_NODES_VARIABLES: [&str; 2] = ["AMQP_URLS", "AMQPS_URLS"];
/// Files in these folders are not the application's own.
const LIBRARY_FOLDERS: [&str; 4] = ["site-packages", "dist-packages", "node_modules", "vendor"];
const SEARCHED_BYTES_MAX: u64 = 32 << 20;

/// Whether the clients could move to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failover {
    /// The cluster does not work without one of its nodes.
    TooFewNodes,
    /// Only a host name can lead to another node.
    OneAddress,
    AllAddresses,
}

impl Failover {
    /// `files` are those that the application has read. Ferret cannot see which variables a process reads.
    pub fn of(scenario: &Scenario, files: impl IntoIterator<Item: AsRef<Path>>) -> Self {
        if scenario.cluster.node_ids().count() < 3 {
            return Self::TooFewNodes;
        }

        let mut code = files.into_iter().filter_map(|path| own_code(path.as_ref()));
        if names_all_nodes(&scenario.text) || code.any(|text| names_all_nodes(&text)) {
            return Self::AllAddresses;
        }
        Self::OneAddress
    }
}

fn names_all_nodes(text: &str) -> bool {
    let is_comment = |line: &str| ["# ", "//"].iter().any(|start| line.trim_start().starts_with(start));
    text.lines().any(|line| !is_comment(line) && ALL_NODES_VARIABLES.iter().any(|name| line.contains(name)))
}

fn own_code(path: &Path) -> Option<String> {
    let is_library = path.iter().any(|part| LIBRARY_FOLDERS.iter().any(|folder| part == *folder));
    if is_library || std::env::current_exe().is_ok_and(|ferret| ferret == path) {
        return None;
    }

    // The files of /proc have no length, and reading one can block.
    if !fs::metadata(path).is_ok_and(|file| file.is_file() && (1..=SEARCHED_BYTES_MAX).contains(&file.len())) {
        return None;
    }
    Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned())
}

impl SituationPlanner<'_> {
    /// Kills each node that has a client with another address. For the others, that would repeat `long refuse`.
    pub(super) fn node_outages(
        &self,
        anchors: &[Anchor<'_>],
        row: usize,
        notes: &mut Vec<String>,
    ) -> Vec<Option<Point>> {
        if self.failover == Failover::TooFewNodes || !self.planner.can_kill_nodes || !self.has_virtual_time {
            return Vec::new();
        }

        let mut nodes = BTreeSet::new();
        let mut points = Vec::new();
        for Anchor { process, class, index, .. } in anchors {
            let uses_host_name = self.baseline.frames.iter().any(|it| it.group == process.name && it.uses_host_name);
            let can_move = uses_host_name || self.failover == Failover::AllAddresses;
            let node = self.baseline.events[*index].node;
            if !can_move || process.role == Role::Load || !nodes.insert(node) {
                continue;
            }

            let trigger = ApplicationTrigger::Message(class.trigger_at(self.baseline.events, *index));
            let step = lasting(AimedStep::new(trigger, AimedAction::KillNode(node)), LONG_OUTAGE);
            let condition = format!("{node} is down for {} while the other nodes serve", format_duration(LONG_OUTAGE));
            points.push(self.shared_point(Situation::NodeDown, row, vec![step], condition));
        }

        if points.is_empty() && anchors.iter().any(|anchor| anchor.process.role != Role::Load) {
            notes.push(
                "a move to another node while one stays down, because Ferret saw no use of `AMQP_URLS` or of a host \
                 name such as `rabbitmq`"
                    .to_owned(),
            );
        }
        points
    }

    /// Holds the load back while the connections grow old, so that there is work left after the cut.
    pub(super) fn old_connections(&self, row: usize, notes: &mut Vec<String>) -> Option<Point> {
        let application = self.planner.application;
        let load = application.processes.iter().rfind(|process| process.is_simple_load());
        let excludes_blocks =
            [Situation::LongBlock, Situation::BlockedCut].iter().any(|it| application.unexplored.contains(it));
        let ends_early = application.processes.iter().any(|it| it.role == Role::Load && !it.is_simple_load());
        if ends_early || (load.is_none() && excludes_blocks) {
            notes.push("the loss of old connections, because Ferret could not hold the load back".to_owned());
            return None;
        }

        // The user's own publisher would miss its heartbeats in a pause.
        let (hold, age, state) = match load {
            Some(load) => (ProcessAction::new(ProcessFault::Pause, &load.name), LONG_OUTAGE, "the load pauses"),
            None => (of_all(ProcessFault::Block), OUTAGE, "the broker blocks the publishers"),
        };
        let trigger = self.first_event_of_load()?;
        let hold = lasting(AimedStep::new(trigger.clone(), hold), age);
        let cut = lasting(AimedStep::new(trigger, of_all(ProcessFault::Refuse)), REFUSAL);
        let steps = vec![hold, AimedStep { delay: Some(age - CUT_DELAY), ..cut }];

        let [age, refusal] = [age, REFUSAL].map(format_duration);
        let condition = format!("{state} for {age}, and the broker is then unreachable for {refusal}");
        self.shared_point(Situation::OldConnection, row, steps, condition)
    }

    fn first_event_of_load(&self) -> Option<ApplicationTrigger> {
        let events = self.baseline.events;
        let began_ns = self.planner.flow.map_or(0, |flow| flow.load_began_ns);
        let of_work = self.planner.classes(events).into_iter().flat_map(|class| class.events);
        let index = of_work.filter(|index| events[*index].at_ns >= began_ns).min()?;

        let mut trigger = ProtocolTrigger::after(events[index].kind, 1);
        trigger.filter.process = Some(events[index].group.clone());
        trigger.nth = events[..=index].iter().filter(|event| trigger.counts(event)).count() as u64;
        Some(ApplicationTrigger::Message(trigger))
    }

    fn shared_point(
        &self,
        situation: Situation,
        row: usize,
        steps: Vec<AimedStep>,
        condition: String,
    ) -> Option<Point> {
        Some(Point {
            event: "all clients".to_owned(),
            condition,
            subject: "clients".to_owned(),
            round: Round::FollowUp,
            ..self.unnamed_point(situation, "all", row, steps)?
        })
    }
}

fn lasting(step: AimedStep, lasts: Duration) -> AimedStep {
    AimedStep { lasts: Some(lasts), outlasts_load: true, ..step }
}

fn of_all(fault: ProcessFault) -> ProcessAction {
    ProcessAction { process: None, ..ProcessAction::new(fault, "") }
}
