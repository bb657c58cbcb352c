//! Decides whether a failure under faults is new.
//!
//! A seed gives another run on another build. So the drawn plan is kept, and run with further seeds on both releases.
//! Failures count as the same if they have one invariant, type of queue and set of features, in whichever plan.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::releases::DEFAULT_DELIVERY_LIMIT;
use ferret_record::{InvariantResult, Reason, RunResult, Verdict};
use ferret_reports::{ComparedFailure, FailureRate, FailureStanding};
use ferret_scenario::{DeadLetterStrategy, Queue, Request, Scenario};

use super::releases::{Side, chance_of_excess};

/// Five failures in five runs, against none in five, reach this.
const CHANCE_MAX: f64 = 0.01;
/// Most failures exist already, and the older release shows them at once. The newer one is then not run again.
const ROUNDS_OF_OLDER_ALONE: u64 = 3;
/// A failure with a rate of 0.15 stays hidden for this many runs in one case of fifty.
const ROUNDS_MAX: u64 = 24;
/// A failure that is rarer than one in this many runs cannot become significant within [`ROUNDS_MAX`].
const RARITY_MAX: u64 = 4;
/// Keeps the further seeds of a plan apart from the seeds of a gate. Each seed has another phase of the nodes' timers.
const SEED_STRIDE: u64 = 1_000_003;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FailureKey {
    invariant: String,
    queue_type: String,
    features: Vec<String>,
}

struct Occurrence {
    example: String,
    is_loss: bool,
    replay: String,
}

/// A further run that the comparison needs.
pub struct Repeat {
    pub side: Side,
    /// The drawn scenario.
    pub scenario: Scenario,
    pub seed: u64,
    plan: usize,
}

/// A failing run of the gate, and the further runs of its scenario.
struct Plan {
    scenario: Scenario,
    seed: u64,
    replay: String,
    rounds: u64,
    /// The failures of the gate's own run.
    first: BTreeSet<FailureKey>,
    /// The failures of each further run. The gate's own run is not among them, because it was chosen for failing.
    repeats: Vec<(Side, BTreeSet<FailureKey>)>,
}

#[derive(Default)]
pub struct FailureComparison {
    plans: Vec<Plan>,
    occurrences: BTreeMap<FailureKey, Occurrence>,
}

/// Returns whether a run has failed, and only in ways that another release could fail in too.
///
/// A run that tested nothing, or that Ferret could not finish, fails the gate whatever the older release does.
pub fn is_comparable(run: &RunResult) -> bool {
    let is_damage = |reason: &Reason| matches!(reason, Reason::Violated { .. } | Reason::Undecided { .. });
    // A cluster that is stuck also leaves steps unfinished.
    let is_consequence = |reason: &Reason| matches!(reason, Reason::Unfinished { .. } | Reason::NothingToCheck { .. });

    run.reasons().iter().any(is_damage)
        && run.reasons().iter().all(|reason| is_damage(reason) || is_consequence(reason))
        && drawn_scenario(run).is_some()
}

fn drawn_scenario(run: &RunResult) -> Option<Scenario> {
    let scenario = Scenario::parse(&run.scenario.path, &run.scenario.text).ok()?;
    let has_one_release = scenario.uses_rabbitmq() && scenario.from.is_none() && run.sabotage.is_none();
    (has_one_release && !scenario.has_processes()).then_some(scenario)
}

impl FailureComparison {
    pub fn new(runs: &[RunResult]) -> Self {
        let mut comparison = Self::default();
        for run in runs.iter().filter(|run| is_comparable(run)) {
            let scenario = drawn_scenario(run).expect("the run is comparable");
            let place = format!("{} seed {}", run.scenario.name, run.seed);
            let first = comparison.note(run, &scenario, &place, &run.replay);
            let replay = run.replay.clone();
            comparison.plans.push(Plan { scenario, seed: run.seed, replay, rounds: 0, first, repeats: Vec::new() });
        }
        comparison
    }

    /// Returns the runs of the next round. The comparison is over if there are none.
    pub fn next_round(&mut self) -> Vec<Repeat> {
        let mut repeats = Vec::new();
        for index in 0..self.plans.len() {
            let plan = &self.plans[index];
            let is_open = |key: &&FailureKey| self.standing(key) == FailureStanding::Undecided;
            let open: Vec<&FailureKey> = plan.failures_of_newer().filter(is_open).collect();
            if open.is_empty() || plan.rounds >= ROUNDS_MAX {
                continue;
            }

            let may_be_new = open.iter().any(|key| {
                let rate = self.rate(key, Side::Newer);
                (rate.failed + 1) * RARITY_MAX >= rate.runs
            });
            let mut sides = vec![Side::Older];
            if plan.rounds >= ROUNDS_OF_OLDER_ALONE && may_be_new {
                sides.push(Side::Newer);
            }

            // The first round has the seed that failed, which often fails on a similar build too.
            let seed = plan.seed.wrapping_add(plan.rounds * SEED_STRIDE);
            for side in sides {
                repeats.push(Repeat { side, scenario: plan.scenario.clone(), seed, plan: index });
            }
            self.plans[index].rounds += 1;
        }
        repeats
    }

    /// Takes the result of a run of [`Self::next_round`].
    pub fn add(&mut self, repeat: &Repeat, run: &RunResult) {
        let has_no_result = |reason: &Reason| {
            matches!(reason, Reason::Abandoned { .. } | Reason::SetupRefused { .. } | Reason::Stopped)
        };
        if run.verdict() > Verdict::Violated || run.reasons().iter().any(has_no_result) {
            // The older release may lack a feature of the plan. Its failures then stay undecided.
            self.plans[repeat.plan].rounds = ROUNDS_MAX;
            return;
        }

        let plan = &self.plans[repeat.plan];
        let side = if repeat.side == Side::Older { "older" } else { "newer" };
        let place = format!("the plan of {} seed {}, on the {side} release", plan.scenario.name, plan.seed);
        let failures = self.note(run, &repeat.scenario, &place, &plan.replay.clone());
        self.plans[repeat.plan].repeats.push((repeat.side, failures));
    }

    pub fn has_new_failures(&self, count: usize) -> bool {
        self.occurrences.keys().filter(|key| self.standing(key) == FailureStanding::New).count() >= count
    }

    /// Returns whether the older release has each failure of a run of the gate.
    pub fn is_existing(&self, run: &RunResult) -> bool {
        let plan = self.plans.iter().find(|plan| plan.replay == run.replay);
        plan.is_some_and(|plan| plan.first.iter().all(|key| self.standing(key) >= FailureStanding::Existing))
    }

    /// Returns the new failures first, and the losses first among equals.
    pub fn results(&self) -> Vec<ComparedFailure> {
        let result = |(key, occurrence): (&FailureKey, &Occurrence)| ComparedFailure {
            standing: self.standing(key),
            invariant: key.invariant.clone(),
            queue_type: key.queue_type.clone(),
            features: key.features.clone(),
            is_loss: occurrence.is_loss,
            example: occurrence.example.clone(),
            older: self.rate(key, Side::Older),
            newer: self.rate(key, Side::Newer),
            replay: occurrence.replay.clone(),
        };
        let mut results: Vec<ComparedFailure> = self.occurrences.iter().map(result).collect();
        results.sort_by_key(|failure| (failure.standing, !failure.is_loss));
        results
    }

    fn standing(&self, key: &FailureKey) -> FailureStanding {
        let [older, newer] = [Side::Older, Side::Newer].map(|side| self.rate(key, side));
        let has_newer = self.plans.iter().any(|plan| plan.failures_of_newer().any(|it| it == key));
        if chance_of_excess(newer, older) <= CHANCE_MAX {
            FailureStanding::New
        } else if !has_newer && chance_of_excess(older, newer) <= CHANCE_MAX {
            FailureStanding::Resolved
        } else if older.failed > 0 {
            FailureStanding::Existing
        } else {
            FailureStanding::Undecided
        }
    }

    /// Counts the further runs of the plans in which either release has had the failure.
    fn rate(&self, key: &FailureKey, side: Side) -> FailureRate {
        let has_failure = |plan: &&Plan| plan.first.contains(key) || plan.repeats.iter().any(|it| it.1.contains(key));
        let mut rate = FailureRate::default();
        for (_, failures) in self.plans.iter().filter(has_failure).flat_map(|it| &it.repeats).filter(|it| it.0 == side)
        {
            rate.runs += 1;
            rate.failed += u64::from(failures.contains(key));
        }
        rate
    }

    /// Returns the failures of a run, and keeps the first example of each.
    fn note(&mut self, run: &RunResult, scenario: &Scenario, place: &str, replay: &str) -> BTreeSet<FailureKey> {
        let mut keys = BTreeSet::new();
        for failure in run.reasons().iter().flat_map(|reason| failures_of(run, reason)) {
            let queue = scenario.queues.iter().find(|queue| Some(&queue.name) == failure.queue.as_ref());
            let key = FailureKey {
                invariant: failure.invariant,
                queue_type: queue.map_or("", |queue| queue.kind.name()).to_owned(),
                features: queue.map(|queue| features_of(scenario, queue)).unwrap_or_default(),
            };
            let example = format!("{place}: {}", failure.explanation);
            let occurrence = Occurrence { example, is_loss: failure.is_loss, replay: replay.to_owned() };
            self.occurrences.entry(key.clone()).or_insert(occurrence);
            keys.insert(key);
        }
        keys
    }
}

impl Plan {
    fn failures_of_newer(&self) -> impl Iterator<Item = &FailureKey> {
        let repeated = self.repeats.iter().filter(|(side, _)| *side == Side::Newer).flat_map(|(_, keys)| keys);
        self.first.iter().chain(repeated)
    }
}

/// The violation of one invariant in one queue.
struct QueueFailure {
    invariant: String,
    queue: Option<String>,
    explanation: String,
    is_loss: bool,
}

fn failures_of(run: &RunResult, reason: &Reason) -> Vec<QueueFailure> {
    let of_run =
        |invariant| vec![QueueFailure { invariant, queue: None, explanation: run.state(reason), is_loss: false }];
    match reason {
        Reason::Violated { invariant } => {
            run.violated().filter(|it| it.name == *invariant).flat_map(by_queue).collect()
        }
        Reason::Undecided { invariant } => of_run(format!("{invariant}/undecided")),
        _ => Vec::new(),
    }
}

fn by_queue(result: &InvariantResult) -> Vec<QueueFailure> {
    let finding = &result.finding;
    let failure = |kind: &str, queue: Option<&String>, explanation: &str| QueueFailure {
        invariant: if kind.is_empty() { result.name.clone() } else { kind.to_owned() },
        queue: queue.cloned(),
        explanation: explanation.to_owned(),
        is_loss: false,
    };

    let mut failures = Vec::new();
    let explanation = result.explanation.as_deref().unwrap_or_default();
    for (queue, lost) in &finding.cases_by_queue {
        let mut text = format!("{lost} lost in {queue}");
        if finding.subjects.queues.contains(queue) {
            text = format!("{text}; {explanation}");
        }
        failures.push(QueueFailure { is_loss: true, ..failure(&finding.kind, Some(queue), &text) });
    }
    if failures.is_empty() {
        let queues = finding.subjects.queues.iter().map(Some).collect::<BTreeSet<_>>();
        let queues = if queues.is_empty() { [None].into() } else { queues };
        failures.extend(queues.into_iter().map(|queue| failure(&finding.kind, queue, explanation)));
    }
    for further in &finding.further {
        failures.extend(further.queues.iter().map(|queue| failure(&further.kind, Some(queue), &further.explanation)));
    }
    failures
}

fn features_of(scenario: &Scenario, queue: &Queue) -> Vec<String> {
    let rules = &queue.rules;
    let is_quorum = queue.kind.name() == "quorum";
    let has_transactions =
        scenario.publishers.iter().any(|group| group.transactions && scenario.queues[group.queue].name == queue.name);
    let admins = scenario.admins.iter().filter(|group| scenario.queues[group.queue].name == queue.name);
    let mut requests = admins.flat_map(|group| &group.requests);
    let is_deleted =
        requests.any(|it| matches!(it, Request::Delete | Request::DeleteIfEmpty | Request::DeleteIfUnused));

    let features = [
        ("at-least-once", queue.dead_letter_strategy() == DeadLetterStrategy::AtLeastOnce),
        ("dead-letters", rules.dead_letters.is_some()),
        ("deletes", is_deleted),
        ("delivery-limit", rules.delivery_limit.is_some_and(|limit| limit != DEFAULT_DELIVERY_LIMIT)),
        ("max-length", rules.length_max.is_some() || rules.bytes_max.is_some()),
        ("one-replica", is_quorum && queue.group_size == 1),
        ("priorities", rules.priorities > 0),
        ("reject-publish", rules.refuses),
        ("single-active", rules.single_active),
        ("transactions", has_transactions),
        ("ttl", rules.ttl_ms.is_some()),
    ];
    features.into_iter().filter(|(_, has)| *has).map(|(name, _)| name.to_owned()).collect()
}
