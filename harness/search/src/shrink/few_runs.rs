//! Shrinks a scenario with built-in clients whose runs take seconds, as on RabbitMQ.
//!
//! The search has one round, and tries no other seeds. It lowers the rates first, because a run's cost grows with its
//! messages. Then it shrinks the [timeline](super::timeline), the times and the clients. The cluster, the network, the
//! disks and the tick never change, because the cluster would have to boot again.

use std::time::Duration;

use ferret_scenario::{Scenario, Spread};

use super::{
    passes::with,
    timeline::{Failure, ShrunkTimeline, TimelineRun, TimelineRunner, shrink_timeline},
    topology::{one_client_per_group, without_client},
};

const SECOND: Duration = Duration::from_secs(1);
/// With a lower rate, a publisher might send nothing during a fault.
const RATE_MIN: f64 = 1.0;

/// The smallest failing scenario that was found.
pub struct ShrunkScenario {
    pub scenario: Scenario,
    pub failure: Failure,
}

/// Shrinks `scenario`. `first` is its run with `seed`. Returns `None` if that has not failed.
pub fn shrink_with_few_runs(
    scenario: &Scenario,
    seed: u64,
    first: TimelineRun,
    runner: &mut impl TimelineRunner,
) -> Option<ShrunkScenario> {
    first.failure.as_ref()?;
    let slower = first_failing(scenario, lower_rates(scenario), runner);
    let Candidate { scenario, run } = slower.unwrap_or(Candidate { scenario: scenario.clone(), run: first });
    let ShrunkTimeline { steps, failure } = shrink_timeline(&scenario, seed, run, runner)?;
    let mut best = ShrunkScenario { scenario: scenario.with_steps(&steps, seed).ok()?, failure };
    for pass in [earlier_start, shorter_faults, earlier_end, only_publishers, single_clients] {
        if let Some(Candidate { scenario, run }) = first_failing(&best.scenario, pass(&best.scenario), runner) {
            best = ShrunkScenario { scenario, failure: run.failure? };
        }
    }
    Some(best)
}

struct Candidate {
    scenario: Scenario,
    run: TimelineRun,
}

/// Returns the first of `proposals` that is valid, differs from `best` and fails.
fn first_failing(best: &Scenario, proposals: Vec<Scenario>, runner: &mut impl TimelineRunner) -> Option<Candidate> {
    let unchanged = best.to_toml();
    let mut texts: Vec<String> = proposals.iter().map(Scenario::to_toml).filter(|text| *text != unchanged).collect();
    texts.dedup();
    let valid: Vec<Scenario> = texts.iter().filter_map(|text| Scenario::parse(&best.path, text).ok()).collect();
    for batch in valid.chunks(runner.width().max(1)) {
        if let Some((scenario, run)) = batch.iter().zip(runner.run(batch)?).find(|(_, run)| run.failure.is_some()) {
            return Some(Candidate { scenario: scenario.clone(), run });
        }
    }
    None
}

fn lower_rates(scenario: &Scenario) -> Vec<Scenario> {
    let divided = |divisor: f64| {
        let lower = |rate: &mut f64| *rate = (*rate / divisor).floor().max(RATE_MIN).min(*rate);
        with(scenario, |scenario| {
            scenario.publishers.iter_mut().for_each(|group| lower(&mut group.rate));
            scenario.getters.iter_mut().for_each(|group| lower(&mut group.rate));
        })
    };
    [64.0, 16.0, 4.0].map(divided).into()
}

/// Returns whether every step begins once, at a time.
fn is_timed(scenario: &Scenario) -> bool {
    scenario.steps.iter().all(|step| step.trigger.is_none() && step.repeat.is_none())
}

/// Moves the timeline so that it begins after one second.
fn earlier_start(scenario: &Scenario) -> Vec<Scenario> {
    let first = scenario.steps.iter().map(|step| step.at.min).min().filter(|_| is_timed(scenario));
    let Some(saved) = first.and_then(|first| first.checked_sub(SECOND)) else { return Vec::new() };
    vec![with(scenario, |scenario| {
        for step in &mut scenario.steps {
            step.at = Spread { min: step.at.min - saved, max: step.at.max - saved };
        }
    })]
}

/// Shortens all faults to whole seconds.
fn shorter_faults(scenario: &Scenario) -> Vec<Scenario> {
    let shortened = |quarters: u32| {
        with(scenario, |scenario| {
            for lasts in scenario.steps.iter_mut().filter_map(|step| step.lasts.as_mut()) {
                let seconds = Duration::from_secs((lasts.max * quarters / 4).as_secs());
                *lasts = Spread::exactly(seconds.max(SECOND).min(lasts.max));
            }
        })
    };
    [2, 3, 4].map(shortened).into()
}

/// Ends the load soon after the last fault.
fn earlier_end(scenario: &Scenario) -> Vec<Scenario> {
    let duration = scenario.run.duration;
    let ends = scenario.steps.iter().map(|step| step.at.max + step.lasts.map_or(Duration::ZERO, |lasts| lasts.max));
    let last = if is_timed(scenario) { ends.max().unwrap_or_default() } else { duration / 4 };
    let ends = [last + SECOND, (last + duration) / 2].map(|end| Duration::from_secs(end.as_secs()));
    let ends = ends.into_iter().filter(|end| (last..duration).contains(end));
    ends.map(|end| with(scenario, |scenario| scenario.run.duration = end)).collect()
}

/// Removes the groups that only read or change queues. The final drain still reads the messages.
fn only_publishers(scenario: &Scenario) -> Vec<Scenario> {
    let consumers = scenario.consumers.iter().map(|group| &group.name);
    let getters = scenario.getters.iter().map(|group| &group.name);
    let subscribers = scenario.subscribers.iter().map(|group| &group.name);
    let admins = scenario.admins.iter().map(|group| &group.name);
    let names = consumers.chain(getters).chain(subscribers).chain(admins);
    vec![names.fold(scenario.clone(), |fewer, name| without_client(&fewer, name))]
}

fn single_clients(scenario: &Scenario) -> Vec<Scenario> {
    vec![one_client_per_group(scenario)]
}

#[cfg(test)]
mod tests {
    use ferret_scenario::Step;

    use super::{super::timeline::Fired, *};

    /// Fails if a partition lasts for six seconds.
    struct LongPartitions {
        scenarios: Vec<Scenario>,
    }

    fn run_of(scenario: &Scenario) -> TimelineRun {
        let is_long = |step: &Step| step.lasts.is_some_and(|lasts| lasts.min >= 6 * SECOND);
        let fails = scenario.steps.iter().any(|step| step.action.kind() == "partition" && is_long(step));
        let mut run = TimelineRun::new("", &ferret_engine::sample_record(), Vec::new(), 0);
        run.failure = fails.then(|| Failure { reason: String::new(), trace_hash: String::new() });
        let began = |drawn: &ferret_scenario::DrawnStep| Some(u64::try_from(drawn.at.as_nanos()).unwrap());
        run.faults = scenario.draw(1).iter().map(|drawn| Fired { step: drawn.step, began_ns: began(drawn) }).collect();
        run
    }

    impl TimelineRunner for LongPartitions {
        fn width(&self) -> usize {
            1
        }

        fn run(&mut self, scenarios: &[Scenario]) -> Option<Vec<TimelineRun>> {
            self.scenarios.extend_from_slice(scenarios);
            Some(scenarios.iter().map(run_of).collect())
        }
    }

    #[test]
    fn a_scenario_shrinks_in_few_runs_on_the_same_cluster() {
        let text = "version = 1\nname = 's'\nrun = { duration = '30s', net.loss = 0.01 }\n\
                    cluster = { nodes = 3, broker = 'rabbitmq', broker-version = '4.2.5' }\nqueues = [{ name = 'q' }]\n\
                    publishers = [{ name = 'p', count = 3, queue = 'q', rate = 40 }]\n\
                    consumers = [{ name = 'c', queue = 'q' }]\n\
                    timeline.steps = [{ at = '2s', pause.node = 'n2', for = '1s' }, \
                    { at = '4321ms', partition.isolate = 'n1', for = '8765ms' }]";
        let scenario = Scenario::parse("s.toml", text).unwrap();
        let scenario = Scenario::parse("s.toml", &scenario.to_toml()).unwrap();
        let mut runner = LongPartitions { scenarios: Vec::new() };
        let shrunk = shrink_with_few_runs(&scenario, 1, run_of(&scenario), &mut runner).unwrap().scenario;

        let [step] = &shrunk.steps[..] else { panic!("{}", shrunk.text) };
        assert_eq!((step.at.min, step.lasts.unwrap().min), (SECOND, 6 * SECOND));
        assert_eq!((shrunk.run.duration, shrunk.publishers[0].count, shrunk.consumers.len()), (8 * SECOND, 1, 0));
        assert!(runner.scenarios.len() <= 20, "{}", runner.scenarios.len());
        for tried in &runner.scenarios {
            assert_eq!(
                (&tried.broker, tried.cluster, tried.run.net),
                (&scenario.broker, scenario.cluster, scenario.run.net)
            );
        }
    }
}
