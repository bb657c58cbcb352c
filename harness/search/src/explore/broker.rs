//! Plans the points of an exploration of the broker, from the steps that its nodes have made in a run.
//!
//! Each class of steps gets its faults at one typical step. A node behaves differently while it is cut off, so a class
//! that occurs there gets them once more. Depth 1 tries the faults that fit the kind of step, and only one of the
//! points that hit a node at the same instant. The points are sorted by time, so that each run continues from a
//! snapshot of the previous one.

use std::{collections::BTreeSet, time::Duration};

use ferret_events::broker_steps::{BrokerStep, BrokerSteps, StepClass, StepKind};
use ferret_record::{FaultEffect, NodeFault, PointFault, RunResult};
use ferret_scenario::{
    StepTrigger,
    faults::format_duration,
    text::toml_writer::{entry, inline, string},
};

use super::{
    planner::steady_position,
    point::{Point, Round},
};

/// The `group` of every point.
pub(super) const BROKER: &str = "broker";

/// The first steps of a run belong to the clients' start, and RabbitMQ has not saved its new queues yet.
const START_NS: u64 = 2_000_000_000;
/// The first step of a class with so few is as typical as any other, and the cheapest to reach.
const RARE_STEPS_MAX: usize = 12;

const DOWN_TIME: Duration = Duration::from_secs(1);
const STALL_TIME: Duration = Duration::from_secs(3);
/// A partition lasts until the other nodes have elected a leader, and have committed entries without the node.
const WARREN_PARTITION_TIME: Duration = Duration::from_secs(3);
const RABBITMQ_PARTITION_TIME: Duration = Duration::from_secs(8);

/// The work that only some scenarios cause. Each has the parts of the names of its steps on RabbitMQ and on Warren, and
/// the way to cause it.
const RARE_WORK: [RareWork; 11] = [
    RareWork::new("a snapshot", Some("snapshots/"), Some("compacts its log"), "a low `compact-after`"),
    RareWork::new("a checkpoint", Some("checkpoints/"), None, "a low `compact-after`, and a backlog"),
    RareWork::new("the flush of a segment", Some("segment_writer"), None, "a low `compact-after`"),
    RareWork::new(
        "the transfer of a snapshot",
        Some("install_snapshot_rpc"),
        Some("sends a snapshot"),
        "a node that is away during a snapshot",
    ),
    RareWork::new("an overwritten tail", Some("overwrites"), Some("overwrites"), "a `partition` of a leader"),
    RareWork::new("a change of members", Some(" a member"), Some("a change of members"), "`shrink` or `grow`"),
    RareWork::new("a transfer of the leader", Some("to transfer"), Some("a transfer"), "`transfer-leader`"),
    RareWork::new("the deletion of a queue", Some("to delete"), Some("the deletion"), "an admin that deletes it"),
    RareWork::new("a change of the metadata", Some("coordination/*.wal"), Some("metadata sends entries"), "an admin"),
    RareWork::new("a classic queue", Some("msg_stores/"), None, "a queue of that `type`"),
    RareWork::new("a stream", Some("osiris"), None, "a queue of that `type`"),
];

struct RareWork {
    name: &'static str,
    on_rabbitmq: Option<&'static str>,
    on_warren: Option<&'static str>,
    needs: &'static str,
}

impl RareWork {
    const fn new(
        name: &'static str,
        on_rabbitmq: Option<&'static str>,
        on_warren: Option<&'static str>,
        needs: &'static str,
    ) -> Self {
        Self { name, on_rabbitmq, on_warren, needs }
    }
}

/// A fault at one step.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct AimedFault {
    pub(super) trigger: StepTrigger,
    fault: NodeFault,
    lasts: Option<Duration>,
}

impl AimedFault {
    /// Returns the step of a timeline, as an inline table.
    pub(super) fn to_toml(&self) -> String {
        let node = string(&self.trigger.node.to_string());
        let (key, target) = match self.fault {
            NodeFault::PowerLoss => ("power-loss", "node"),
            NodeFault::Kill => ("kill", "node"),
            NodeFault::Partition => ("partition", "isolate"),
            NodeFault::DiskStall => ("disk-stall", "node"),
            NodeFault::KillErlangProcess => ("kill-erlang-process", "node"),
        };

        let mut entries = vec![self.trigger.to_toml(), entry(key, inline(&[entry(target, node)]))];
        entries.extend(self.lasts.map(|lasts| entry("for", string(&format_duration(lasts)))));
        entries.push(entry("last", true));
        inline(&entries)
    }

    fn condition(&self, is_cut_off: bool) -> String {
        let StepTrigger { node, name, .. } = &self.trigger;
        let node = if is_cut_off { format!("{node}, which is cut off,") } else { node.to_string() };
        match self.fault {
            NodeFault::PowerLoss => format!("{node} loses power as {name}"),
            NodeFault::Kill => format!("{node} is killed as {name}"),
            NodeFault::Partition => format!("{node} is cut off as {name}"),
            NodeFault::DiskStall => format!("the disk of {node} stalls as {name}"),
            NodeFault::KillErlangProcess => format!("the Erlang process on {node} dies as {name}"),
        }
    }
}

pub struct BrokerPlanner<'a> {
    pub run: &'a RunResult,
    pub steps: &'a BrokerSteps,
}

impl BrokerPlanner<'_> {
    /// Returns the points for a run without an aimed fault.
    pub fn first_faults(&self) -> Vec<Point> {
        let mut by_class = vec![[Vec::new(), Vec::new()]; self.steps.classes.len()];
        for step in &self.steps.steps {
            by_class[step.class][usize::from(self.is_cut_off(step))].push(step);
        }

        // Of the points at one instant, that of an fsync or of the rarest class is kept.
        let mut classes: Vec<&Vec<&BrokerStep>> = by_class.iter().flatten().filter(|steps| !steps.is_empty()).collect();
        classes.sort_by_key(|steps| (self.class_of(steps[0]).kind != StepKind::Sync, steps.len()));

        let mut instants = BTreeSet::new();
        let mut points = Vec::new();
        for steps in classes {
            let typical = self.typical(steps);
            let at_typical = self.points(typical).into_iter().map(|point| (typical, point));
            for (step, mut point) in at_typical.chain(self.kill_at_next_sync(steps, typical)) {
                let is_repeated = point.round == Round::Typical && !instants.insert(self.instant(step, &point));
                if is_repeated && self.is_rabbitmq() {
                    point.round = Round::Similar;
                }
                points.push(point);
            }
        }
        points
    }

    fn typical<'s>(&self, steps: &[&'s BrokerStep]) -> &'s BrokerStep {
        let settled: Vec<_> = steps.iter().filter(|step| step.at.0 >= START_NS && !self.is_booting(step)).collect();
        match settled.len() {
            0 => steps[0],
            1..=RARE_STEPS_MAX => settled[0],
            count => settled[steady_position(count)],
        }
    }

    /// Returns a point at the step that follows `typical` on its node, if the class is a rare fsync.
    ///
    /// That step usually belongs to another queue. The restart after the kill depends on the entries that the node
    /// has in memory, and those differ between queues.
    fn kill_at_next_sync<'s>(&self, steps: &[&'s BrokerStep], typical: &BrokerStep) -> Option<(&'s BrokerStep, Point)> {
        if steps.len() > RARE_STEPS_MAX || self.class_of(typical).kind != StepKind::Sync {
            return None;
        }

        let next = *steps.iter().find(|step| step.node == typical.node && step.nth == typical.nth + 1)?;
        let kill = PointFault::Node(NodeFault::KillErlangProcess);
        Some((next, self.points(next).into_iter().find(|point| point.fault == kill)?))
    }

    /// Returns what two points have in common if their faults meet the same state.
    fn instant(&self, step: &BrokerStep, point: &Point) -> impl Ord + use<> {
        let fault = point.broker_faults[0].fault;
        let process = self.class_of(step).name.split(' ').next().filter(|_| fault == NodeFault::KillErlangProcess);
        (step.node, point.rank, fault, process.map(str::to_owned))
    }

    /// Returns the points that add a fault to `first`, whose run this is. They aim at the classes that are not `known`.
    pub fn second_faults(&self, first: &Point, known: &BTreeSet<String>) -> Vec<Point> {
        let mut seen = BTreeSet::new();
        let new = self.steps.steps.iter().filter(|step| !known.contains(&self.class_of(step).name));

        let mut points = Vec::new();
        for step in new.filter(|step| seen.insert(step.class)) {
            let likely = self.points(step).into_iter().filter(|point| point.round == Round::Typical);
            points.extend(likely.map(|point| Point { round: Round::Recovery, ..point }.preceded_by(first)));
        }
        points
    }

    /// Describes the rare work that the run has not done.
    pub fn unreached(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for work in &RARE_WORK {
            let Some(part) = (if self.is_rabbitmq() { work.on_rabbitmq } else { work.on_warren }) else { continue };
            if !self.steps.classes.iter().any(|class| class.name.contains(part)) {
                notes.push(format!("{}, which needs {}", work.name, work.needs));
            }
        }
        notes
    }

    fn is_rabbitmq(&self) -> bool {
        self.run.simulated_rabbitmq().is_some()
    }

    fn class_of(&self, step: &BrokerStep) -> &StepClass {
        &self.steps.classes[step.class]
    }

    fn is_cut_off(&self, step: &BrokerStep) -> bool {
        let partitions = self.run.faults.iter().filter(|fault| fault.kind.effect() == FaultEffect::Partitions);
        partitions.filter(|fault| fault.nodes == [step.node.to_string()]).any(|fault| {
            fault.began_ns.is_some_and(|began| began <= step.at.0)
                && fault.ended_ns.is_none_or(|ended| step.at.0 < ended)
        })
    }

    fn is_booting(&self, step: &BrokerStep) -> bool {
        let node = step.node.to_string();
        let mut outages = self.run.timeline.down.iter().filter(|down| down.node == node);
        outages.any(|down| down.from_ns <= step.at.0 && down.to_ns.is_none_or(|to| step.at.0 < to))
    }

    /// Returns a point for each fault that can have an effect at the step.
    fn points(&self, step: &BrokerStep) -> Vec<Point> {
        let class = self.class_of(step);
        let is_cut_off = self.is_cut_off(step);
        let event = if is_cut_off { format!("{}, on a node that is cut off", class.name) } else { class.name.clone() };
        let has_peers = self.run.timeline.nodes.len() > 1;

        let mut points = Vec::new();
        for fault in NodeFault::ALL {
            let lasts = match fault {
                NodeFault::PowerLoss | NodeFault::Kill => Some(DOWN_TIME),
                NodeFault::DiskStall => Some(STALL_TIME),
                NodeFault::Partition if is_cut_off || !has_peers => continue,
                NodeFault::Partition if self.is_rabbitmq() => Some(RABBITMQ_PARTITION_TIME),
                NodeFault::Partition => Some(WARREN_PARTITION_TIME),
                NodeFault::KillErlangProcess if class.has_process => None,
                NodeFault::KillErlangProcess => continue,
            };
            let trigger = StepTrigger { node: step.node, name: class.name.clone(), nth: step.nth };
            let aimed = AimedFault { trigger, fault, lasts };

            points.push(Point {
                steps: Vec::new(),
                event: event.clone(),
                request: None,
                condition: aimed.condition(is_cut_off),
                group: BROKER.to_owned(),
                row: step.class * 2 + usize::from(is_cut_off),
                subject: slug(&class.name) + if is_cut_off { "-cut-off" } else { "" },
                fault: PointFault::Node(fault),
                rank: (step.at.0 / 1_000_000) as usize,
                round: if self.is_likely(fault, step) { Round::Typical } else { Round::Similar },
                follow_up: None,
                site: None,
                broker_faults: vec![aimed],
            });
        }
        points
    }

    /// Returns whether depth 1 tries the fault at the class. A run of Warren costs so little that it tries most.
    fn is_likely(&self, fault: NodeFault, step: &BrokerStep) -> bool {
        use StepKind::{Message, Names, Sync, Transition, Write};

        let class = self.class_of(step);
        // A node that has no clients and no peers yet can only damage its files.
        if self.is_booting(step) && fault != NodeFault::PowerLoss {
            return false;
        }

        match (fault, class.kind) {
            (NodeFault::DiskStall, kind) => kind == Sync && !self.is_cut_off(step),
            (NodeFault::Partition, kind) => matches!(kind, Message | Transition),
            (NodeFault::KillErlangProcess, kind) => kind != Write || !self.is_ever_synced(class),
            (NodeFault::PowerLoss, Sync) => true,
            (NodeFault::Kill, Write) => !self.is_rabbitmq() || !self.is_ever_synced(class),
            // A power loss between two fsyncs leaves one of the states that it leaves at the second.
            (NodeFault::PowerLoss, Names | Transition | Message) => !self.is_rabbitmq(),
            (NodeFault::PowerLoss, Write) | (NodeFault::Kill, Sync | Names | Message | Transition) => false,
        }
    }

    /// Returns whether any process syncs the file of a write. Classic queues and streams do not.
    fn is_ever_synced(&self, write: &StepClass) -> bool {
        let file = |class: &StepClass| class.name.rsplit(' ').next().map(str::to_owned);
        self.steps.classes.iter().any(|class| class.kind == StepKind::Sync && file(class) == file(write))
    }
}

/// Returns the words of a name, for the name of a folder.
fn slug(name: &str) -> String {
    /// With the scenario's name and the fault, the folder's name stays below the limit of a scenario's.
    const CHARACTERS_MAX: usize = 48;

    let words =
        name.split(|it: char| !it.is_ascii_alphanumeric()).filter(|word| !["", "a", "an", "the"].contains(word));
    let slug: String = Vec::from_iter(words).join("-").chars().take(CHARACTERS_MAX).collect();
    slug.trim_end_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use ferret_events::Nanos;
    use ferret_record::{FaultKind, FaultRecord, RecordedKind};
    use warren_platform::NodeId;

    use super::*;

    /// Returns a run of three nodes, in which n1 is cut off from 10 ns to 20 ns.
    fn run() -> RunResult {
        let mut run = ferret_engine::sample_record();
        run.timeline.nodes = ["n1", "n2", "n3"].map(str::to_owned).into();
        run.faults.push(FaultRecord {
            kind: RecordedKind::Known(FaultKind::Partition),
            nodes: vec!["n1".to_owned()],
            began_ns: Some(10),
            ended_ns: Some(20),
            ..FaultRecord::default()
        });
        run
    }

    /// Returns the steps of n1 at these times, which all have this name.
    fn steps(name: &str, times: &[u64]) -> BrokerSteps {
        let step = |(nth, at): (u64, &u64)| BrokerStep { at: Nanos(*at), node: NodeId(1), class: 0, nth };
        let class = StepClass { name: name.to_owned(), kind: StepKind::Message, has_process: false };
        BrokerSteps { classes: vec![class], steps: (1..).zip(times).map(step).collect() }
    }

    #[test]
    fn a_class_gets_further_points_where_its_node_is_cut_off() {
        let points = BrokerPlanner { run: &run(), steps: &steps("a sends b", &[1, 2, 3, 15]) }.first_faults();
        let nth_of = |event: &str, fault| {
            let point = points.iter().find(|it| it.event == event && it.fault == PointFault::Node(fault))?;
            Some(point.broker_faults[0].trigger.nth)
        };

        assert_eq!(nth_of("a sends b", NodeFault::Partition), Some(1));
        assert_eq!(nth_of("a sends b, on a node that is cut off", NodeFault::PowerLoss), Some(4));
        assert_eq!(nth_of("a sends b, on a node that is cut off", NodeFault::Partition), None);
        assert_eq!(nth_of("a sends b", NodeFault::KillErlangProcess), None);
    }

    #[test]
    fn the_process_of_a_rare_fsync_is_killed_at_two_steps() {
        let kills = |count: u64| {
            let times = Vec::from_iter((1..=count).map(|index| START_NS * index));
            let mut steps = steps("a syncs b", &times);
            steps.classes[0] = StepClass { kind: StepKind::Sync, has_process: true, ..steps.classes[0].clone() };

            let points = BrokerPlanner { run: &run(), steps: &steps }.first_faults();
            points.iter().filter(|point| point.fault == PointFault::Node(NodeFault::KillErlangProcess)).count()
        };

        assert_eq!(kills(1), 1);
        assert_eq!(kills(3), 2);
        assert_eq!(kills(30), 1);
    }

    #[test]
    fn a_second_fault_aims_only_at_a_new_class() {
        let run = run();
        let first = BrokerPlanner { run: &run, steps: &steps("a sends b", &[1]) }.first_faults().remove(0);
        let known = BTreeSet::from(["a sends b".to_owned()]);
        let second = |name| BrokerPlanner { run: &run, steps: &steps(name, &[30]) }.second_faults(&first, &known);

        assert!(second("a sends b").is_empty());
        assert_eq!(second("a sends c")[0].timeline().len(), 2);
    }
}
