//! Plans the runs that test each queue of a definitions file in each failure of its cluster.
//!
//! Queues with the same effective settings form a class, and one queue stands for each class. A group of such queues
//! shares one scenario for each failure.

mod classes;
mod excerpt;
mod failure;
mod scenario;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use fancy_regex::Regex;
use warren_collections::CollectTree;

pub use self::failure::{ClusterLayout, Failure};
use self::scenario::{Subject, Workload};
use super::{broker::VhostDefinitions, source::ExportError};
use crate::{QueueKind, rabbitmq::conf};

/// The name of the planned scenarios in a policy's `scenarios`.
pub const FOLDER: &str = "builtin:rabbitmq/failures";
/// The tag of each planned scenario.
pub const TAG: &str = "queue-failures";

/// The number of tested queues in one scenario.
const GROUP_QUEUES_MAX: usize = 12;

/// The user's files and choices.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The path of the definitions, as the policy has it.
    pub file: &'a str,
    pub definitions: &'a str,
    /// The text of `rabbitmq.conf`.
    pub conf: &'a str,
    /// Selects one virtual host.
    pub vhost: Option<&'a str>,
    /// Selects queues by name.
    pub queues: Option<&'a [String]>,
    pub layout: &'a ClusterLayout,
    pub accepted: &'a [AcceptedCells],
}

/// Queues that may lose, repeat or reorder messages in some failures, and to which no limit applies there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcceptedCells {
    pub queues: Vec<String>,
    /// A regular expression that selects further queues.
    pub pattern: Option<String>,
    /// The names of the failures.
    pub failures: BTreeSet<String>,
}

#[derive(Debug)]
pub struct FailurePlan {
    pub nodes: u64,
    pub failures: Vec<Failure>,
    pub classes: Vec<QueueClass>,
    /// The queues that no run tests, by the reason.
    pub untested: BTreeMap<String, Vec<String>>,
    /// The other entries of the definitions that the runs lack, each as `entry: reason`.
    pub left_out: BTreeSet<String>,
    pub scenarios: Vec<PlannedScenario>,
}

/// Queues with the same effective settings.
#[derive(Debug)]
pub struct QueueClass {
    /// The name of the tested queue, in its virtual host.
    pub queue: String,
    /// The labels of all queues, the tested one first. A label has the virtual host if the file has several.
    pub members: Vec<String>,
    pub kind: QueueKind,
    pub replicas: u64,
    /// The settings other than the type, such as `max-length 1000`.
    pub settings: Vec<String>,
    /// Whether a message that it expires or drops must arrive in another queue.
    pub keeps_dead_letters: bool,
    /// A queue that gets its dead letters, and is not a quorum queue.
    pub classic_destination: Option<String>,
    /// The names of the failures in which the policy accepts any damage.
    pub accepted: BTreeSet<String>,
}

#[derive(Debug)]
pub struct PlannedScenario {
    pub name: String,
    /// The index in [`FailurePlan::failures`].
    pub failure: usize,
    /// The indexes in [`FailurePlan::classes`].
    pub classes: Vec<usize>,
    /// It has the queues and exchanges as tables, and does not name the other files yet.
    pub text: String,
}

#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error(transparent)]
    Export(#[from] ExportError),
    #[error("it has no queues; export them with `rabbitmqctl export_definitions FILE`")]
    NoQueues,
    #[error("it has no queues in the virtual host `{0}`")]
    UnknownVhost(String),
    #[error("it has no queue `{0}`")]
    UnknownQueue(String),
    #[error("the pattern `{0}` of `accept-cells` matches none of its queues")]
    UnmatchedPattern(String),
    #[error("none of its queues can be tested; `{queue}`: {reason}")]
    NothingTestable { queue: String, reason: String },
    #[error("this cluster has no failure `{name}` for `accept-cells`; it has {}", known.join(", "))]
    UnknownFailure { name: String, known: Vec<String> },
}

impl AcceptedCells {
    /// Returns `None` for an invalid pattern.
    pub fn compile(pattern: &str) -> Option<Regex> {
        warren_types::internal::compile_pattern(pattern).ok()
    }
}

impl FailurePlan {
    /// # Errors
    /// If the text is not a definitions file, has no queue that can be tested, or lacks one that the request names.
    pub fn new(request: Request<'_>) -> Result<Self, PlanError> {
        let nodes = request.layout.node_count(request.conf);
        let failures = request.layout.failures(nodes, request.conf);
        let known: Vec<String> = failures.iter().map(Failure::name).collect();
        if let Some(name) = request.accepted.iter().flat_map(|it| &it.failures).find(|name| !known.contains(name)) {
            return Err(PlanError::UnknownFailure { name: name.clone(), known });
        }

        let default_type = conf::find(request.conf, "default_queue_type").map(|setting| setting.value());
        let vhosts = VhostDefinitions::read_all(request.definitions)?;
        let vhosts: Vec<_> = vhosts.into_iter().map(|vhost| vhost.with_default_type(default_type)).collect();
        let sorted = classes::sort(&vhosts, request)?;

        let mut plan = Self {
            nodes,
            failures,
            classes: Vec::new(),
            untested: sorted.untested,
            left_out: vhosts.iter().flat_map(|vhost| vhost.left_out.iter().cloned()).collect_set(),
            scenarios: Vec::new(),
        };
        let longest_failure_seconds = plan.failures.iter().map(|failure| failure.seconds).max().unwrap_or(0);
        let mut groups = 0;
        for ((vhost, _), candidates) in sorted.candidates {
            let workload = Workload { request, nodes, longest_failure_seconds, broker: &vhosts[vhost] };
            let subjects = plan.add_classes(&workload, candidates);
            for group in subjects.chunks(GROUP_QUEUES_MAX) {
                plan.add_group(&workload, group, &mut groups);
            }
        }

        match plan.untested.first_key_value().filter(|_| plan.classes.is_empty()) {
            Some((reason, queues)) => {
                Err(PlanError::NothingTestable { queue: queues[0].clone(), reason: reason.clone() })
            }
            None => Ok(plan),
        }
    }

    /// Adds each class that a scenario can express, and lists the others as untested.
    fn add_classes<'a>(&mut self, workload: &Workload<'_>, all: Vec<classes::Candidate<'a>>) -> Vec<Subject<'a>> {
        let mut subjects = Vec::new();
        for classes::Candidate { queue, members, settings, accepted } in all {
            match workload.fit(queue, self.classes.len()) {
                Ok((subject, scenario)) => {
                    let index = scenario.publishers[0].queue;
                    let tested = &scenario.queues[index];
                    let classic =
                        scenario.queues.iter().find(|it| it.name != tested.name && it.kind != QueueKind::Quorum);
                    self.left_out.extend(workload.broker.ignored_policies(&workload.broker.queues[queue]));
                    let kind = tested.kind;
                    let replicas = if kind == QueueKind::Quorum { tested.group_size } else { 1 };
                    let accepted = self.failures.iter().filter(|failure| failure.is_accepted_by(&accepted));
                    self.classes.push(QueueClass {
                        queue: tested.name.clone(),
                        members,
                        kind,
                        replicas,
                        settings,
                        keeps_dead_letters: scenario.dead_end(index, false).is_none(),
                        classic_destination: classic.map(|queue| queue.name.clone()),
                        accepted: accepted.map(Failure::name).collect_set(),
                    });
                    subjects.push(subject);
                }
                Err(reason) => self.untested.entry(reason).or_default().extend(members),
            }
        }
        subjects
    }

    /// Adds the scenarios of a group, which is split if one scenario cannot have all of it.
    fn add_group(&mut self, workload: &Workload<'_>, group: &[Subject<'_>], groups: &mut usize) {
        let Some(subjects) = workload.combine(group) else {
            assert!(group.len() > 1, "each queue fits alone");
            let (first, second) = group.split_at(group.len() / 2);
            self.add_group(workload, first, groups);
            return self.add_group(workload, second, groups);
        };

        *groups += 1;
        for (index, failure) in self.failures.iter().enumerate() {
            let is_accepted = self.classes[group[0].class].accepted.contains(&failure.name());
            let name = if *groups == 1 { failure.name() } else { format!("{}.{groups}", failure.name()) };
            self.scenarios.push(PlannedScenario {
                text: workload.scenario(&name, &subjects, failure, is_accepted),
                name,
                failure: index,
                classes: group.iter().map(|subject| subject.class).collect(),
            });
        }
    }
}
