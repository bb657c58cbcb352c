//! `replica-recovery`: after the faults, each replica of a Raft group runs and catches up with its leader.
//!
//! Clients do not show this, because a majority serves them. But the next failure of another node stops the group.

use std::collections::BTreeMap;

use ferret_engine::RawRun;
use ferret_rabbitmq::{known_bugs, leaders::node_id, log::recognized_crashes};
use ferret_record::{FaultKind, InvariantResult, REPLICA_RECOVERY, RecordedKind};
use ferret_run::ReplicaRecovery;
use ferret_scenario::{KnownBug, Scenario};
use serde::Deserialize;
use warren_platform::NodeId;

use super::{agent::Reply, findings::NodeLog};

/// The supervisor of a replica gives up at this exit within 5 s.
const EXITS_MAX: usize = 3;

#[derive(Deserialize)]
struct NodeAnswer {
    is_serving: bool,
    replicas: Vec<ReplicaAnswer>,
}

#[derive(Deserialize)]
struct ReplicaAnswer {
    /// The name of the replica's process. All replicas of a group have the same.
    server: String,
    group: Group,
    running: Option<Running>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Group {
    Khepri,
    StreamCoordinator,
    Queue { name: String },
}

#[derive(Deserialize)]
struct Running {
    term: u64,
    applied: u64,
    /// Only a leader names them.
    members: Vec<String>,
}

#[derive(Debug)]
struct Unrecovered {
    group: Group,
    node: NodeId,
    leader: NodeId,
    /// The last entries that the replica and its leader have applied. `None` if the replica does not run.
    applied: Option<[u64; 2]>,
}

/// The result of the last question to the nodes.
#[derive(Default)]
pub struct Recovery {
    replicas: u64,
    unrecovered: Vec<Unrecovered>,
    /// The last entry that each group's leader has applied, by the name of its process.
    leader_applied: BTreeMap<String, u64>,
}

impl Recovery {
    /// Takes the answers to a new question. A node that does not serve is left out, because other results name it.
    pub(super) fn update(&mut self, replies: &[(NodeId, Reply)]) -> ReplicaRecovery {
        let parse = |(node, reply): &(NodeId, Reply)| {
            let answer: NodeAnswer = serde_json::from_str(reply.as_ref().ok()?).ok()?;
            answer.is_serving.then_some((*node, answer.replicas))
        };
        let answers: BTreeMap<NodeId, Vec<ReplicaAnswer>> = replies.iter().filter_map(parse).collect();

        let mut groups: BTreeMap<&str, BTreeMap<NodeId, &ReplicaAnswer>> = BTreeMap::new();
        for (node, replicas) in &answers {
            for replica in replicas {
                groups.entry(&replica.server).or_default().insert(*node, replica);
            }
        }

        let earlier = std::mem::take(self).leader_applied;
        for (server, replicas) in groups {
            let running = replicas.iter().filter_map(|(node, it)| Some((*node, &it.group, it.running.as_ref()?)));
            let leaders = running.filter(|(_, _, running)| !running.members.is_empty());
            let Some((leader, group, leading)) = leaders.max_by_key(|(_, _, running)| running.term) else { continue };
            self.leader_applied.insert(server.to_owned(), leading.applied);

            // A group can get entries all the time. Its replicas need only have those of the previous question.
            let owed = earlier.get(server).map_or(leading.applied, |earlier| leading.applied.min(*earlier));
            for node in leading.members.iter().filter_map(|name| node_id(name)).filter(|it| answers.contains_key(it)) {
                self.replicas += 1;
                let applied = replicas.get(&node).and_then(|it| it.running.as_ref()).map(|running| running.applied);
                if applied.is_none_or(|applied| applied < owed) {
                    let applied = applied.map(|applied| [applied, leading.applied]);
                    self.unrecovered.push(Unrecovered { group: group.clone(), node, leader, applied });
                }
            }
        }

        let state =
            |it: &Unrecovered| if it.applied.is_some() { ReplicaRecovery::Behind } else { ReplicaRecovery::Down };
        self.unrecovered.iter().map(state).max().unwrap_or(ReplicaRecovery::Complete)
    }

    /// Returns `None` if no node has named a replica. Call it after the known bugs have been added to `raw`.
    pub(crate) fn judge(
        &self,
        raw: &RawRun,
        causes: &BTreeMap<NodeId, NodeCauses>,
        scenario: &Scenario,
    ) -> Option<InvariantResult> {
        if self.replicas == 0 || raw.stopped || raw.failure.is_some() {
            return None;
        }
        let promise = "each replica runs after the faults, and catches up with its leader";
        let result = InvariantResult::holding(REPLICA_RECOVERY, promise, self.replicas, "replicas");

        let no_causes = NodeCauses::default();
        let causes_of = |replica: &Unrecovered| causes.get(&replica.node).unwrap_or(&no_causes);
        let mut failed = self.unrecovered.iter().filter(|it| !it.is_explained(raw, causes_of(it), scenario));
        let Some(first) = failed.next() else { return Some(result) };

        let NodeCauses { last_crash, known_bug, .. } = causes_of(first);
        let Unrecovered { node, leader, .. } = first;
        let replica = format!("the replica of {} on {node}", first.group.label());
        let (kind, lost, explanation) = match (first.applied, last_crash) {
            (Some([own, leaders]), _) => (
                "behind",
                "a replica never caught up with its leader",
                format!("{replica} stayed at entry {own}, while its leader {leader} had applied entry {leaders}"),
            ),
            (None, Some(crash)) => (
                "crashes",
                "a replica crashed and stayed down",
                format!("{replica} does not run. Its last crash: {crash}"),
            ),
            (None, None) => {
                ("down", "a replica never returned", format!("{replica} does not run, although {node} serves clients"))
            }
        };

        let mut result = result.violated(lost.to_owned(), explanation);
        result.finding.kind = kind.to_owned();
        result.finding.cases = 1 + failed.count() as u64;
        result.finding.subjects.nodes.insert(node.to_string());
        result.finding.subjects.queues.extend(first.group.queue().map(str::to_owned));
        if let Some(bug) = known_bug.filter(|_| first.applied.is_none()) {
            known_bugs::name_in(&mut result, bug);
        }
        Some(result)
    }
}

impl Group {
    fn label(&self) -> &str {
        match self {
            Self::Khepri => "Khepri",
            Self::StreamCoordinator => "the streams' coordinator",
            Self::Queue { name } => name,
        }
    }

    fn queue(&self) -> Option<&str> {
        if let Self::Queue { name } = self { Some(name) } else { None }
    }
}

impl Unrecovered {
    /// Returns whether the timeline itself, or a bug that the scenario accepts, has ended the replica. `cluster-state`
    /// or the bug then gives a warning.
    fn is_explained(&self, raw: &RawRun, causes: &NodeCauses, scenario: &Scenario) -> bool {
        if raw.destroyed.iter().any(|data| Some(&*data.queue) == self.group.queue()) {
            return true;
        }
        if self.applied.is_some() {
            return false;
        }

        // Each failed fsync crashes the write-ahead log, and a wiped disk has no replica to start.
        let mut faults = raw.faults.iter().filter(|fault| fault.bit && fault.nodes.contains(&self.node.to_string()));
        let is_destroyed = faults.any(|fault| match fault.kind {
            RecordedKind::Known(FaultKind::DiskError) => true,
            RecordedKind::Known(FaultKind::Wipe) => fault.commands.is_empty() || fault.unfinished.is_some(),
            _ => false,
        });
        let is_accepted = causes.known_bug.is_some_and(|bug| scenario.expect.accepted.contains(&bug));
        is_destroyed || is_accepted || (causes.kills >= EXITS_MAX && causes.last_crash.is_none())
    }
}

/// The causes of a replica's exit, from the log of its node's last start.
#[derive(Default)]
pub(crate) struct NodeCauses {
    /// The number of times that a supervisor has seen a child killed.
    kills: usize,
    /// The exception of the last crash of a replica.
    last_crash: Option<String>,
    known_bug: Option<KnownBug>,
}

impl NodeCauses {
    pub(crate) fn of(log: &NodeLog) -> Self {
        let texts: Vec<&str> = log.lines[log.last_start..].iter().map(|line| line.text.as_str()).collect();
        let kills = texts.iter().filter(|text| text.ends_with(" reason: killed")).count();

        let last =
            recognized_crashes(&texts).into_iter().rfind(|(it, _)| it.initial_call.starts_with("ra_server_proc:"));
        let (last_crash, known_bug) = last.map(|(crash, bug)| (crash.reason, bug)).unzip();
        let lost_registration = log.shows_lost_registration().then_some(KnownBug::LostRegistration);
        Self { kills, last_crash, known_bug: known_bug.flatten().or(lost_registration) }
    }
}

#[cfg(test)]
mod tests {
    use ferret_record::InvariantVerdict;
    use serde_json::json;

    use super::*;

    /// Returns the answers of the leader n1, which has applied entry `leader`, and of n2.
    fn answers(leader: u64, follower: Option<u64>) -> Vec<(NodeId, Reply)> {
        let answer = |running| {
            let replica = json!({ "server": "s", "group": { "kind": "queue", "name": "q" }, "running": running });
            Ok(json!({ "is_serving": true, "replicas": [replica] }).to_string())
        };
        let leading = json!({ "term": 2, "applied": leader, "members": ["n1@localhost", "n2@localhost"] });
        let following = json!(follower.map(|applied| json!({ "term": 2, "applied": applied, "members": [] })));
        vec![(NodeId(1), answer(leading)), (NodeId(2), answer(following))]
    }

    fn verdict(follower: Option<u64>, causes: NodeCauses, expect: &str) -> InvariantVerdict {
        let text = format!(
            "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 2\nqueues = [{{ name = 'q' }}]\n\
             publishers = [{{ name = 'p', queue = 'q', rate = 1 }}]\n[expect]\n{expect}"
        );
        let scenario = Scenario::parse("s.toml", &text).unwrap();
        let mut recovery = Recovery::default();
        recovery.update(&answers(9, follower));
        recovery.judge(&RawRun::default(), &BTreeMap::from([(NodeId(2), causes)]), &scenario).unwrap().verdict()
    }

    #[test]
    fn a_replica_must_run_and_have_its_leaders_entries() {
        assert_eq!(verdict(Some(9), NodeCauses::default(), ""), InvariantVerdict::Holds);
        assert_eq!(verdict(Some(8), NodeCauses::default(), ""), InvariantVerdict::Violated);
        assert_eq!(verdict(None, NodeCauses::default(), ""), InvariantVerdict::Violated);
    }

    #[test]
    fn a_replica_may_stay_down_only_if_kills_have_used_up_its_restarts() {
        let after = |kills, last_crash: Option<&str>| {
            verdict(None, NodeCauses { kills, last_crash: last_crash.map(str::to_owned), known_bug: None }, "")
        };
        assert_eq!(after(3, None), InvariantVerdict::Holds);
        assert_eq!(after(1, None), InvariantVerdict::Violated);
        assert_eq!(after(3, Some("badarg")), InvariantVerdict::Violated);
    }

    #[test]
    fn a_known_crash_fails_unless_it_is_accepted() {
        let causes =
            || NodeCauses { kills: 1, last_crash: Some("x".into()), known_bug: Some(KnownBug::UninstalledSnapshot) };
        assert_eq!(verdict(None, causes(), ""), InvariantVerdict::Violated);
        assert_eq!(verdict(None, causes(), "accept = ['ra-692']"), InvariantVerdict::Holds);
    }

    #[test]
    fn a_follower_of_a_busy_group_needs_only_the_entries_of_the_previous_question() {
        let mut recovery = Recovery::default();
        assert_eq!(recovery.update(&answers(9, Some(8))), ReplicaRecovery::Behind);
        assert_eq!(recovery.update(&answers(12, Some(11))), ReplicaRecovery::Complete);
        assert_eq!(recovery.update(&answers(15, Some(11))), ReplicaRecovery::Behind);
    }
}
