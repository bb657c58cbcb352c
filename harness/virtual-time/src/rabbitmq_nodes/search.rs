//! Searches for a failing timeline with one seed of a swarm.
//!
//! The first run gets its faults from a [`FaultChain`]. If it has reached a new combination of rare states,
//! a *branch* continues from a snapshot of that moment with other faults. Only the runs of the same seed decide what is
//! new. So a seed gives the same result in any sweep, and with any number of jobs.

use std::{collections::BTreeSet, time::Duration};

use ferret_engine::{Backend, BuiltinClients, Faults, FinishedRun, PhaseResult, RawRun, Workload, clients::Phase};
use ferret_record::{REPLICATION_INVARIANTS, RunResult, Verdict};
use ferret_run::SimBackend;
use ferret_scenario::{
    Scenario,
    chain::{Combination, FaultChain, Fork, ReplicaState},
    skews_clocks,
};
use ferret_sim::SimError;

use super::Cluster;

/// The number of runs of one seed, with the first.
const RUNS_MAX: u64 = 3;

/// Makes the runs of a seed with `run`. Returns the one that shows the most damage.
pub fn run_seed<E>(
    scenario: &Scenario,
    seed: u64,
    run: impl Fn(&Scenario, Option<Guide>) -> Result<(FinishedRun, Option<Guide>), E>,
) -> Result<FinishedRun, E> {
    let mut search = Search::default();
    let mut reported: Option<FinishedRun> = None;
    let mut cpu = Some(Duration::ZERO);
    while let Some(chain) = search.next_chain(scenario, seed) {
        let (output, guide) = run(&chain.scenario(), Some(Guide { search, chain }))?;
        search = guide.expect("a run returns its guide").search;
        cpu = cpu.zip(output.cpu).map(|(before, own)| before + own);

        let damage = Damage::of(&output.record);
        if reported.as_ref().is_none_or(|it| Damage::of(&it.record) < damage) {
            reported = Some(output);
        }
        // A branch may turn a violation inside the replicas into one that clients see.
        if damage.reaches_clients || !matches!(damage.verdict, Verdict::Pass | Verdict::Violated) {
            break;
        }
    }

    match reported {
        Some(output) => Ok(FinishedRun { cpu, ..output }),
        None => run(&scenario.clone().drawn_by_swarm(seed), None).map(|(output, _)| output),
    }
}

/// How much a run shows, with the most important field first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Damage {
    verdict: Verdict,
    reaches_clients: bool,
    violations: usize,
    warnings: usize,
}

impl Damage {
    fn of(record: &RunResult) -> Self {
        Self {
            verdict: record.verdict(),
            reaches_clients: record.violated().any(|result| !REPLICATION_INVARIANTS.contains(&&*result.name)),
            violations: record.violated().count(),
            warnings: record.warnings().count(),
        }
    }
}

/// The runs that a seed has made so far.
#[derive(Clone, Default)]
struct Search {
    runs: u64,
    seen: BTreeSet<Combination>,
    /// The forks of the present run.
    forks: Vec<Fork>,
    /// For each moment with a new combination, its time and the forks that lead to it.
    untried: Vec<(Duration, Vec<Fork>)>,
}

impl Search {
    /// Returns the chain of the next run, or `None` if the seed has no further run.
    fn next_chain(&mut self, scenario: &Scenario, seed: u64) -> Option<FaultChain> {
        if self.runs == RUNS_MAX {
            return None;
        }
        if self.runs > 0 {
            // The latest moment has the longest chain behind it.
            let (at, forks) = self.untried.pop()?;
            self.forks = forks;
            self.forks.push(Fork { at, number: self.runs });
        }
        self.runs += 1;
        FaultChain::new(scenario, seed, &self.forks)
    }

    /// Returns whether a later run may branch at this moment.
    fn reach(&mut self, at: Duration, combination: Combination) -> bool {
        // A new run reaches the other states at little cost.
        let is_rare = combination.contains(&ReplicaState::Truncated)
            || combination.contains(&ReplicaState::ReceivingSnapshot)
            || combination.is_superset(&BTreeSet::from_iter([ReplicaState::Returning, ReplicaState::DeposedLeader]));
        if !is_rare || self.runs == RUNS_MAX || !self.seen.insert(combination) {
            return false;
        }
        self.untried.push((at, self.forks.clone()));
        true
    }
}

/// A search with the chain of its present run.
#[derive(Clone)]
pub struct Guide {
    search: Search,
    chain: FaultChain,
}

impl Guide {
    /// Returns the scenario with the steps that the run has had so far.
    pub fn scenario(&self) -> Scenario {
        self.chain.scenario()
    }

    /// Returns the scenario with the steps of the run, and makes `raw` equal to the result of running that scenario.
    pub fn finish(&self, raw: &mut RawRun) -> Scenario {
        let scenario = self.chain.scenario();
        raw.history.skewed_clocks = skews_clocks(&scenario);
        for (fault, step) in raw.faults.iter_mut().zip(&scenario.steps) {
            fault.line = step.line;
        }
        scenario
    }
}

/// The built-in clients, with faults that a guide adds during the load.
pub struct GuidedClients<'a> {
    pub clients: BuiltinClients<'a>,
    pub guide: &'a mut Guide,
    pub cluster: &'a Cluster,
    pub seed: u64,
}

impl GuidedClients<'_> {
    fn react(&mut self, backend: &mut SimBackend<'_>, elapsed: Duration) {
        let Guide { search, chain } = &mut *self.guide;
        let steps_before = chain.step_count();
        if let Some(combination) = chain.advance(elapsed, self.cluster.situations())
            && search.reach(elapsed, combination)
        {
            self.cluster.for_each_session(|_, session| session.save());
        }

        let added = chain.step_count() - steps_before;
        if added == 0 {
            return;
        }
        let scenario = chain.scenario();
        let first_added = scenario.steps.len() - added;
        for mut drawn in scenario.draw(self.seed).into_iter().filter(|drawn| drawn.step >= first_added) {
            drawn.at = drawn.at.saturating_sub(elapsed);
            backend.scheduler().add_step(scenario.steps[drawn.step].clone(), drawn);
        }
    }
}

impl<'b> Workload<SimBackend<'b>> for GuidedClients<'_> {
    async fn start(&mut self, backend: &mut SimBackend<'b>) -> PhaseResult<SimError> {
        self.clients.start(backend).await
    }

    async fn load(&mut self, backend: &mut SimBackend<'b>) -> PhaseResult<SimError> {
        while let Some(elapsed) = backend.scheduler().elapsed()
            && elapsed < self.clients.scenario.run.duration + backend.timeline_delay()
        {
            self.react(backend, elapsed);
            backend.wait(self.clients.stop, backend.tick(), Faults::On, |_| false).await?;
        }
        self.clients.state.phase.set(Phase::Settle);
        Ok(())
    }

    async fn settle(&mut self, backend: &mut SimBackend<'b>) -> PhaseResult<SimError> {
        self.clients.settle(backend).await
    }

    async fn drain(&mut self, backend: &mut SimBackend<'b>) -> PhaseResult<SimError> {
        self.clients.drain(backend).await
    }
}
