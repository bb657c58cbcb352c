use super::*;

const FOLLOWER: Situation = Situation { state: ReplicaState::Follower, node: NodeId(2), leader: Some(NodeId(1)) };
const TRUNCATION: Duration = Duration::from_secs(14);

fn scenario(name: &str, nodes: u64, swarm: &str) -> Scenario {
    let text = format!(
        "version = 1\nname = '{name}'\nrun.duration = '14s'\ncluster = {{ nodes = {nodes}, broker = 'rabbitmq' }}\n\
         queues = [{{ name = 'q' }}]\npublishers = [{{ name = 'p', queue = 'q', rate = 1 }}]\n[swarm]\n{swarm}"
    );
    Scenario::parse("s.toml", &text).unwrap()
}

fn play(scenario: &Scenario, seed: u64, forks: &[Fork], situations: impl Fn(Duration) -> Vec<Situation>) -> Scenario {
    let mut chain = FaultChain::new(scenario, seed, forks).unwrap();
    for elapsed in (0..280).map(|tenths| Duration::from_millis(tenths * 100)) {
        chain.advance(elapsed, situations(elapsed));
    }
    chain.scenario()
}

fn with_truncation(elapsed: Duration) -> Vec<Situation> {
    let truncated = Situation { state: ReplicaState::Truncated, ..FOLLOWER };
    if elapsed == TRUNCATION { vec![FOLLOWER, truncated] } else { vec![FOLLOWER] }
}

fn times(scenario: &Scenario) -> Vec<Duration> {
    scenario.steps.iter().map(|step| step.at.min).collect()
}

#[test]
fn a_truncation_is_followed_by_a_fault_far_more_often_than_another_moment() {
    let scenario = scenario("s", 3, "");
    let window = TRUNCATION..=TRUNCATION + Duration::from_millis(300);
    let hits = |situations: fn(Duration) -> Vec<Situation>| {
        let drawn = (1..=30).map(|seed| play(&scenario, seed, &[], situations));
        drawn.filter(|drawn| times(drawn).iter().any(|at| window.contains(at))).count()
    };
    assert!(hits(with_truncation) >= 15);
    assert!(hits(|_| vec![FOLLOWER]) <= 5);
}

#[test]
fn a_fork_keeps_the_steps_before_it_and_changes_those_after_it() {
    let scenario = scenario("s", 3, "");
    let split = |forks: &[Fork]| -> (Vec<_>, Vec<_>) {
        times(&play(&scenario, 1, forks, with_truncation)).into_iter().partition(|at| *at < TRUNCATION)
    };
    let (before, after) = split(&[]);
    let (before_fork, after_fork) = split(&[Fork { at: TRUNCATION, number: 1 }]);
    assert_eq!(before, before_fork);
    assert_ne!(after, after_fork);
}

#[test]
fn one_seed_gives_two_scenarios_different_timelines() {
    let [one, other] = ["one", "other"].map(|name| times(&play(&scenario(name, 3, ""), 1, &[], with_truncation)));
    assert_ne!(one, other);
}

#[test]
fn a_cluster_without_visible_replicas_gets_valid_steps_in_the_order_of_their_times() {
    for nodes in [1, 2, 5] {
        for seed in 1..=20 {
            let times = times(&play(&scenario("s", nodes, ""), seed, &[], |_| Vec::new()));
            assert!(!times.is_empty() && times.is_sorted(), "{nodes} nodes, seed {seed}");
        }
    }
}

#[test]
fn only_the_listed_faults_are_drawn() {
    let drawn = play(&scenario("s", 3, "faults = ['loss']"), 1, &[], with_truncation);
    assert_eq!(BTreeSet::from_iter(drawn.steps.iter().map(|step| step.action.kind())), ["loss"].into());
}

#[test]
fn a_seed_that_was_stored_without_aiming_keeps_its_random_steps() {
    let mut stored = scenario("s", 3, "");
    stored.application.first_swarm_seeds.insert(7);
    assert!(!stored.chains_faults(7));
    assert!(stored.chains_faults(8));
    assert!(!scenario("s", 3, "version = 1").chains_faults(8));
}
