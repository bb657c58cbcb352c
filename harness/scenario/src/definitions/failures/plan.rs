//! Turns the user's files and the answers of a node into rows and scenarios.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Answers, Configuration, Correction, Failure, Harm, NodeFiles, PlanError, Questions, Refusals, Request,
    UpgradeReview,
    advice::Earlier,
    classes::{self, Candidate, QueueIndex},
    excerpt::Excerpt,
    export::Export,
    paths::Host,
    queue::{KnownQueue, TestCluster},
    scenario::{ScenarioWriter, give_unique_names, load_seconds},
};
use crate::{QueueKind, definitions::left_out};

/// The number of rows in one scenario. With more, their recovery delays each other.
const GROUP_ROWS_MAX: usize = 12;
/// Separates the name of a scenario from the positions of the rows that a part of it has.
const PART: &str = ".rows-";

/// The user's files, as far as they can be read without RabbitMQ.
pub struct Inquiry {
    export: Export,
    nodes: u64,
    failures: Vec<Failure>,
    online: BTreeMap<(String, String), Earlier>,
    pub questions: Questions,
    /// A scenario with the nodes that must answer the questions. It does not name `rabbitmq.conf` yet.
    pub nodes_scenario: String,
    /// See [`FailurePlan::node_files`].
    pub node_files: Option<NodeFiles>,
}

pub struct FailurePlan {
    pub nodes: u64,
    pub failures: Vec<Failure>,
    pub classes: Vec<QueueClass>,
    /// The labels of the queues that no run tests.
    pub untested: BTreeMap<UntestedReason, Vec<String>>,
    /// The label and the name of each durable queue that must have a row.
    pub required: BTreeMap<String, String>,
    /// The other entries of the user's files that the runs lack, each as `entry: reason`.
    pub left_out: BTreeSet<String>,
    /// The parts of the user's files that can lose messages, and that no run has. Each is a sentence.
    pub risks: Vec<String>,
    pub scenarios: Vec<PlannedScenario>,
    pub configuration: Configuration,
    /// The runs have these in place of the files that the gate policy names.
    pub node_files: Option<NodeFiles>,
    pub upgrade: Option<UpgradeReview>,
    /// See [`Request::refusals`].
    pub refusals: Refusals,
    pub(super) export: Export,
    pub(super) hosts: Vec<Host>,
    pub(super) writer: ScenarioWriter,
    /// The excerpts of all rows and copies, with their names in the runs.
    excerpts: Vec<Excerpt>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UntestedReason {
    pub text: String,
    pub is_durable: bool,
}

/// The queues of one row.
#[derive(Debug)]
pub struct QueueClass {
    /// The name of the tested queue in the runs.
    pub queue: String,
    /// The name of a queue in the same runs whose path has no TTL or limit, if this one has one that can hide a loss.
    pub copy: Option<String>,
    /// The names of all queues that the runs have for this row and its copy.
    pub run_queues: BTreeSet<String>,
    /// The labels of all queues, the tested one first. A label has the virtual host if the file has several.
    pub members: Vec<String>,
    /// The names of the same queues.
    pub names: Vec<String>,
    pub kind: QueueKind,
    pub replicas: u64,
    /// The settings other than the type, such as `max-length 1000`.
    pub settings: Vec<String>,
    /// The name and the type of each queue that the dead letters of the tested queue reach.
    pub dead_letter_queues: Vec<(String, QueueKind)>,
    /// Whether it keeps each dead letter until the next queue has confirmed it.
    pub is_at_least_once: bool,
    /// The labels of the queues to which each note applies.
    pub notes: BTreeMap<String, Vec<String>>,
    /// The names of the failures in which the policy accepts any damage.
    pub accepted: BTreeSet<String>,
    /// Whether it only holds messages back. Its consumers are then at the next queue.
    pub is_retry_queue: bool,
    pub(super) indexes: Vec<QueueIndex>,
    /// The index of its excerpt, and that of its copy.
    excerpts: Vec<usize>,
}

#[derive(Clone, Debug)]
pub struct PlannedScenario {
    pub name: String,
    /// The index in [`FailurePlan::failures`].
    pub failure: usize,
    /// The indexes in [`FailurePlan::classes`].
    pub classes: Vec<usize>,
    /// It has the queues and exchanges as tables, and does not name the other files yet.
    pub text: String,
}

impl Inquiry {
    /// # Errors
    /// If the text is not a definitions file, has no queue, or lacks one that the request names.
    pub fn new(request: Request<'_>) -> Result<Self, PlanError> {
        let nodes = request.layout.node_count(request.conf);
        let failures = request.layout.failures(nodes, request.conf);
        let known: Vec<String> = failures.iter().map(Failure::name).collect();
        let mut accepted = request.accepted.iter().flat_map(|it| &it.failures);
        if let Some(name) = accepted.find(|name| !known.contains(name) && *name != super::UNTESTED) {
            return Err(PlanError::UnknownFailure { name: name.clone(), known });
        }

        let export = Export::read(request.definitions)?;
        classes::check_names(&export, request)?;
        Ok(Self {
            questions: Questions::about(&export, request.refusals),
            export,
            nodes,
            failures,
            online: BTreeMap::new(),
            nodes_scenario: ScenarioWriter::new(request, nodes).nodes_only(),
            node_files: request.refusals.accepted_part(request),
        })
    }

    pub(super) fn export(&self) -> &Export {
        &self.export
    }

    /// Makes the runs test a correction as an operator applies it. The files must be the corrected ones.
    ///
    /// A queue that the commands change online starts with its old settings, and gets the new ones under load.
    #[must_use]
    pub fn applying(self, correction: &Correction) -> Self {
        Self { online: correction.online.clone(), ..self }
    }

    /// `request` must be that of [`Self::new`].
    ///
    /// # Errors
    /// If no queue can be tested.
    pub fn plan(self, request: Request<'_>, answers: Answers) -> Result<FailurePlan, PlanError> {
        let Self { export, nodes, failures, online, node_files, .. } = self;

        // The drain takes less time than the load.
        let longest_failure = failures.iter().map(|failure| failure.seconds).max().unwrap_or(0);
        let run_ms_max = 2 * 1000 * load_seconds(longest_failure);
        let cluster = TestCluster { nodes, broker: answers.broker(), run_ms_max };
        let hosts = export.hosts.iter().map(|exported| {
            let answers = answers.hosts.get(&exported.name).cloned().unwrap_or_default();
            Host::new(exported, answers, cluster, request.refusals)
        });
        let mut hosts: Vec<Host> = hosts.collect();
        for host in &mut hosts {
            for queue in &mut host.queues {
                queue.earlier = online.get(&(host.name.clone(), queue.name.clone())).cloned();
            }
        }

        let sorted = classes::sort(&export, &hosts, request);
        let dead_alternates =
            hosts.iter().zip(&export.hosts).flat_map(|(host, exported)| host.dead_alternates(exported));
        let mut plan = FailurePlan {
            nodes,
            failures,
            classes: Vec::new(),
            untested: sorted.untested,
            required: sorted.required,
            left_out: export.hosts.iter().flat_map(|host| host.left_out.iter().cloned()).collect::<BTreeSet<_>>(),
            risks: left_out::risky_links(&export.file).chain(dead_alternates).collect(),
            scenarios: Vec::new(),
            configuration: Configuration::new(&export, request, nodes, answers),
            node_files,
            upgrade: None,
            refusals: request.refusals.clone(),
            export,
            hosts,
            writer: ScenarioWriter::new(request, nodes),
            excerpts: Vec::new(),
        };
        plan.left_out.extend(request.layout.omitted_nodes(request.conf));

        plan.writer.has_mirroring_policy = plan.export.has_mirroring_policy();
        plan.writer.has_node_tags = sorted.candidates.iter().any(|it| plan.has_placement_tag(it.members[0]));

        // An accepted violation could hide another one in the same run, so such rows have their own runs.
        let mut by_acceptance: BTreeMap<BTreeSet<String>, Vec<(Candidate, Excerpt)>> = BTreeMap::new();
        for candidate in sorted.candidates {
            if let Some(excerpt) = plan.excerpt_or_list(&candidate, &sorted.kinds) {
                by_acceptance.entry(candidate.accepted.clone()).or_default().push((candidate, excerpt));
            }
        }
        let groups = by_acceptance.values().flat_map(|rows| rows.chunks(GROUP_ROWS_MAX));
        for (number, group) in (1..).zip(groups) {
            plan.add_group(group, number, run_ms_max);
        }

        if let Some((reason, queues)) = plan.untested.first_key_value()
            && plan.classes.is_empty()
        {
            return Err(PlanError::NothingTestable { queue: queues[0].clone(), reason: reason.text.clone() });
        }
        Ok(plan)
    }
}

impl FailurePlan {
    pub(super) fn answers(&self) -> &Answers {
        &self.configuration.answers
    }

    pub(super) fn queue(&self, (host, queue): QueueIndex) -> &KnownQueue {
        &self.hosts[host].queues[queue]
    }

    pub(super) fn label(&self, index: QueueIndex) -> String {
        self.export.label(&self.hosts[index.0].name, &self.queue(index).name)
    }

    /// Returns the excerpt of a row. If no scenario can have it, lists the row's queues as untested.
    fn excerpt_or_list(&mut self, candidate: &Candidate, kinds: &[Vec<usize>]) -> Option<Excerpt> {
        let (host, queue) = candidate.members[0];
        let default_replicas = self.answers().default_replicas.clamp(1, self.nodes);
        let mut excerpt = Excerpt::of(&self.hosts[host], &kinds[host], queue, default_replicas);
        if self.writer.check(&excerpt, &self.failures[0]).is_ok() {
            return Some(excerpt);
        }

        // The default exchange leads to every queue, whatever the key of its binding.
        excerpt.entrance = None;
        let Err(problem) = self.writer.check(&excerpt, &self.failures[0]) else { return Some(excerpt) };

        let reason =
            UntestedReason { text: format!("the built-in clients cannot use it: {problem}"), is_durable: true };
        let labels: Vec<String> = candidate.members.iter().map(|index| self.label(*index)).collect();
        self.untested.entry(reason).or_default().extend(labels);
        None
    }

    /// Adds the rows of a group, and their scenario for each failure.
    fn add_group(&mut self, rows: &[(Candidate, Excerpt)], number: u32, run_ms_max: u64) {
        // A copy reuses the queues of an equal row or copy.
        let mut excerpts: Vec<Excerpt> = rows.iter().map(|(_, excerpt)| excerpt.clone()).collect();
        let mut copies = Vec::new();
        for (_, excerpt) in rows {
            copies.push(excerpt.without_limits(run_ms_max).map(|copy| {
                excerpts.iter().position(|other| other.is_like(&copy)).unwrap_or_else(|| {
                    excerpts.push(copy);
                    excerpts.len() - 1
                })
            }));
        }
        give_unique_names(&mut excerpts);

        let first_class = self.classes.len();
        let first_excerpt = self.excerpts.len();
        for (row, ((candidate, original), copy)) in rows.iter().zip(copies).enumerate() {
            let mut class = self.class(candidate, original, &excerpts[row], copy.map(|index| &excerpts[index]));
            class.excerpts = [row].into_iter().chain(copy).map(|index| first_excerpt + index).collect();
            self.classes.push(class);
        }
        self.excerpts.extend(excerpts);

        for (index, failure) in self.failures.iter().enumerate() {
            // Ferret cannot give a replaced node its replicas of streams.
            let has_stream = |class: usize| self.excerpts[self.classes[class].excerpts[0]].has(QueueKind::Stream);
            let can_run = |class: &usize| failure.harm() != Harm::LosesDisk || !has_stream(*class);
            let classes: Vec<usize> = (first_class..self.classes.len()).filter(can_run).collect();
            if classes.is_empty() {
                continue;
            }

            let name = if number == 1 { failure.name() } else { format!("{}.{number}", failure.name()) };
            self.scenarios.push(self.write_scenario(name, index, classes));
        }
    }

    fn write_scenario(&self, name: String, failure: usize, classes: Vec<usize>) -> PlannedScenario {
        let included: BTreeSet<usize> = classes.iter().flat_map(|it| self.classes[*it].excerpts.clone()).collect();
        let excerpts: Vec<&Excerpt> = included.into_iter().map(|index| &self.excerpts[index]).collect();
        let is_accepted = self.classes[classes[0]].accepted.contains(&self.failures[failure].name());
        let text = self.writer.scenario(&name, &excerpts, &self.failures[failure], is_accepted);
        PlannedScenario { name, failure, classes, text }
    }

    /// Returns the scenario with only the classes that are `wanted`, unless it has none of them.
    ///
    /// Its name has the positions of those classes, such as `kill.rows-1-4`. So its runs can be replayed without the
    /// baseline that has made the others unnecessary.
    pub fn part_of(&self, whole: &PlannedScenario, is_wanted: impl Fn(usize) -> bool) -> Option<PlannedScenario> {
        let wanted = (1..).zip(&whole.classes).filter(|(_, class)| is_wanted(**class));
        let (positions, classes): (Vec<String>, Vec<usize>) =
            wanted.map(|(position, class): (u32, _)| (position.to_string(), *class)).unzip();
        match classes.len() {
            0 => None,
            count if count == whole.classes.len() => Some(whole.clone()),
            _ => Some(self.write_scenario(
                format!("{}{PART}{}", whole.name, positions.join("-")),
                whole.failure,
                classes,
            )),
        }
    }

    /// Returns a planned scenario, or a part of one.
    pub fn scenario_named(&self, name: &str) -> Option<PlannedScenario> {
        let Some((name, positions)) = name.split_once(PART) else {
            return self.scenarios.iter().find(|scenario| scenario.name == name).cloned();
        };

        let whole = self.scenarios.iter().find(|scenario| scenario.name == name)?;
        let class_at = |position: &str| whole.classes.get(position.parse::<usize>().ok()?.checked_sub(1)?);
        let classes: Vec<&usize> = positions.split('-').map(class_at).collect::<Option<_>>()?;
        self.part_of(whole, |class| classes.contains(&&class))
    }

    /// Returns a text with all that decides the cells of a class on one version of RabbitMQ. It has no names.
    pub fn identity(&self, class: &QueueClass) -> String {
        let Configuration { node_files, nodes, zones, disabled_flags, .. } = &self.configuration;
        let ScenarioWriter { has_mirroring_policy, has_node_tags, .. } = self.writer;
        let older = self.upgrade.as_ref().map(|upgrade| &upgrade.older);
        let excerpt = self.excerpts[class.excerpts[0]].identity();
        format!(
            "{excerpt} {node_files:?} {nodes} {zones:?} {disabled_flags:?} {has_mirroring_policy} {has_node_tags} {older:?}"
        )
    }

    /// `original` has the user's names, and `named` those of the runs.
    fn class(&self, candidate: &Candidate, original: &Excerpt, named: &Excerpt, copy: Option<&Excerpt>) -> QueueClass {
        let first @ (host, first_queue) = candidate.members[0];
        let tested = self.queue(first);

        let mut notes: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for &index in &candidate.members {
            let of_routes = self.hosts[index.0].route_notes(index.1);
            for note in self.queue(index).notes.iter().cloned().chain(of_routes).collect::<BTreeSet<_>>() {
                notes.entry(note).or_default().push(self.label(index));
            }
        }
        if self.has_placement_tag(first) && self.failures.iter().any(|failure| failure.zone_count() > 0) {
            let note = "the runs place its replicas by their node tag. RabbitMQ does that only for a new queue";
            notes.insert(note.to_owned(), candidate.members.iter().map(|index| self.label(*index)).collect());
        }
        if original.omitted > 0 {
            let all = self.hosts[host].paths[first_queue].len() - 1;
            let note = format!(
                "the runs have {} of the {all} queues that its dead letters reach: one of each kind, up to eight in all",
                all - original.omitted
            );
            notes.insert(note, vec![self.label(first)]);
        }

        // The levels of a chain of delay queues share a row, and are sorted by their TTL.
        let ttl_of = |index: &QueueIndex| self.queue(*index).number("x-message-ttl");
        let ttls = ttl_of(&first).zip(candidate.members.last().and_then(ttl_of));
        let ttl_range = ttls.filter(|(least, most)| least < most).map(|(least, most)| format!("{least} to {most}"));

        let path = self.hosts[host].paths[first_queue].keys().filter(|queue| **queue != first_queue);
        let destinations = path.map(|queue| self.queue((host, *queue)));
        let run_queues = named.queues.iter().chain(copy.iter().flat_map(|copy| &copy.queues));
        let accepted = self.failures.iter().filter(|failure| failure.is_accepted_by(&candidate.accepted));
        QueueClass {
            queue: named.queues[0].name.clone(),
            copy: copy.map(|copy| copy.queues[0].name.clone()),
            run_queues: run_queues.map(|queue| queue.name.clone()).collect::<BTreeSet<_>>(),
            members: candidate.members.iter().map(|index| self.label(*index)).collect(),
            names: candidate.members.iter().map(|index| self.queue(*index).name.clone()).collect(),
            kind: tested.kind,
            replicas: tested.replicas,
            settings: tested.settings(ttl_range.as_deref()),
            dead_letter_queues: destinations.map(|queue| (queue.name.clone(), queue.kind)).collect(),
            is_at_least_once: tested.typed.dead_letters_at_least_once,
            notes,
            accepted: accepted.map(Failure::name).collect::<BTreeSet<_>>(),
            is_retry_queue: original.consumed > 0,
            indexes: candidate.members.clone(),
            excerpts: Vec::new(),
        }
    }
}
