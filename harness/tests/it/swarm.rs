//! Tests that swarm-generated faults are concrete, stay within the fault model, vary by seed, and replay without the
//! swarm.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    time::Duration,
};

use ferret_check::Invariant;
use ferret_reports::Verdict;
use ferret_scenario::{Action, AdminAction, MachineFault, Request, Scenario, SwarmKind, Target};

use super::fixture::{TestScenario, parse, run};

/// Parses every scenario in the repository.
pub(super) fn all_scenarios() -> Vec<Scenario> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let mut scenarios = Vec::new();
    for folder in fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()) {
        for file in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            if file.extension().is_some_and(|extension| extension == "toml") && !ferret_scenario::is_policy(&file) {
                let text = fs::read_to_string(&file).unwrap();
                scenarios.push(Scenario::parse(&file.to_string_lossy(), &text).expect("the tree's files are valid"));
            }
        }
    }
    scenarios
}

pub(super) fn has_combinations(scenario: &Scenario) -> bool {
    scenario.swarm.as_ref().is_some_and(|swarm| swarm.combinations)
}

fn swarmed(mut scenario: Scenario, seed: u64) -> Scenario {
    scenario.enable_swarm();
    scenario.drawn_by_swarm(seed)
}

pub(super) fn kinds(scenario: &Scenario) -> BTreeSet<&'static str> {
    scenario.steps.iter().map(|step| step.action.kind()).collect()
}

pub(super) fn with_swarm(swarm: &str, steps: &'static str) -> String {
    TestScenario::with_steps(steps).text().replace("[timeline]", &format!("[swarm]\n{swarm}\n[timeline]"))
}

#[test]
#[ignore = "second tier: slow"]
fn every_scenario_of_the_tree_can_be_swarmed_with_steps_that_a_file_can_hold() {
    for scenario in all_scenarios().into_iter().filter(|scenario| !has_combinations(scenario)) {
        for seed in 0..12 {
            let drawn = swarmed(scenario.clone(), seed);
            let concrete = Scenario::parse("drawn.toml", &drawn.text).expect("what is drawn is valid");
            assert!(concrete.swarm.is_none() && !concrete.steps.is_empty(), "{}", drawn.text);
            assert_eq!(concrete.steps, drawn.steps);
            let sizes = |of: &Scenario| (of.run.disk.size, of.run.disk.sector);
            assert_eq!(sizes(&drawn), sizes(&scenario), "{} keeps its disks", scenario.name);
            assert_eq!(drawn.text, swarmed(scenario.clone(), seed).text, "one seed, one draw");
            for step in &concrete.steps {
                assert!(step.may_miss && step.at.min == step.at.max, "{step:?}");
                // On RabbitMQ, a step may wait for an election.
                assert!(step.trigger.is_none() || scenario.uses_rabbitmq(), "{step:?}");
                assert!(step.lasts.is_none_or(|lasts| lasts.min == lasts.max), "{step:?}");
                let _ = step.action.map(|targets| {
                    let drawn = |target: &Target| matches!(target, Target::Any | Target::Majority | Target::Minority);
                    assert!(!targets.iter().any(drawn), "nothing but roles is left open: {step:?}");
                });
            }
        }
    }
}

#[test]
#[ignore = "second tier: slow"]
fn each_seed_uses_a_subset_of_faults_and_all_seeds_cover_them() {
    let scenario =
        all_scenarios().into_iter().find(|scenario| scenario.name == "many-queues").expect("it is in the gate");
    let drawn: Vec<Scenario> = (1..=300).map(|seed| swarmed(scenario.clone(), seed)).collect();
    let all: BTreeSet<&str> = drawn.iter().flat_map(kinds).collect();
    let known: BTreeSet<&str> = SwarmKind::ALL.into_iter().map(SwarmKind::name).collect();
    let opt_in = BTreeSet::from(["lose-file", "back-up", "restore", "aimed-power-loss", "drain"]);
    assert_eq!(&known - &all, opt_in, "every other kind is drawn by some seed");
    let mut named = scenario.clone();
    named.enable_swarm();
    named.swarm.as_mut().expect("it has one").faults =
        opt_in.iter().filter_map(|name| SwarmKind::from_name(name)).collect();
    let named: BTreeSet<&str> = (1..=30).flat_map(|seed| kinds(&named.clone().drawn_by_swarm(seed))).collect();
    assert!(named.is_superset(&opt_in), "these are drawn if they are named: {named:?}");
    assert!(drawn.iter().all(|one| kinds(one).len() <= 2 * SwarmKind::ALL.len() / 3), "no seed has nearly all");
    assert!(drawn.iter().any(|one| kinds(one).len() <= 3), "some seeds have few");
    let counts: BTreeSet<usize> = drawn.iter().map(|one| one.steps.len()).collect();
    assert!(counts.len() > 5, "how many there are varies: {counts:?}");
    assert!(
        drawn[0].run.net != drawn[1].run.net && drawn[0].run.disk != drawn[1].run.disk,
        "network and disk settings vary"
    );
}

#[test]
#[ignore = "second tier: slow"]
fn at_most_one_node_loses_synced_data_and_only_in_a_quiet_period() {
    let scenario =
        all_scenarios().into_iter().find(|scenario| scenario.name == "many-queues").expect("it is in the gate");
    let mut losses = 0;
    for seed in 1..=300 {
        let drawn = swarmed(scenario.clone(), seed);
        let victims = |action: &Action<Vec<Target>>| match action {
            Action::Wipe { node, .. }
            | Action::Trouble { node, trouble: MachineFault::BitRot { .. } | MachineFault::Misdirect { .. } } => {
                node.clone()
            }
            _ => Vec::new(),
        };
        let of_loss: Vec<_> = drawn.steps.iter().filter(|step| !victims(&step.action).is_empty()).collect();
        let Some((first, last)) = of_loss.first().zip(of_loss.last()) else { continue };
        losses += 1;
        let hit_nodes: Vec<Target> = of_loss.iter().flat_map(|step| victims(&step.action)).collect();
        assert!(hit_nodes.iter().all(|one| *one == hit_nodes[0] && matches!(one, Target::Node(_))), "{hit_nodes:?}");
        let ends = last.at.max + last.lasts.expect("a node comes back").max;
        let quiet_period = first.at.min - Duration::from_secs(3)..ends + Duration::from_secs(5);
        for step in &drawn.steps {
            let own = |nodes: &Vec<Target>| nodes == &hit_nodes[..1];
            let of_victim = match &step.action {
                Action::Kill { node } | Action::PowerLoss { node } => own(node) && step.at.min > first.at.min,
                action => !victims(action).is_empty(),
            };
            let over = step.at.max + step.lasts.map_or(Duration::ZERO, |lasts| lasts.max);
            let apart = over <= quiet_period.start || step.at.min >= quiet_period.end;
            assert!(of_victim || apart, "seed {seed}: {step:?} overlaps the quiet period {quiet_period:?}");
        }
    }
    assert!(losses > 50, "it is tried often enough");
}

#[test]
#[ignore = "second tier: slow"]
fn generated_membership_changes_are_survivable() {
    let mut joins = 0;
    let mut leaves = 0;
    for scenario in all_scenarios() {
        for seed in 0..40 {
            let drawn = swarmed(scenario.clone(), seed);
            let founders = drawn.cluster.nodes;
            let mut members = founders;
            let mut joined = BTreeSet::new();
            let mut gone = BTreeSet::new();
            let mut removed = 0;
            for step in drawn.steps.iter().filter(|step| step.trigger.is_none()) {
                let Action::Operate { node, admin_action } = &step.action else { continue };
                match (admin_action, &node[..]) {
                    (AdminAction::AddMember, [Target::Node(node)]) => {
                        assert!(node.0 > founders && joined.insert(*node), "{node} joins once: {}", drawn.text);
                        members += 1;
                    }
                    (AdminAction::RemoveMember, [target]) => {
                        if let Target::Node(node) = target {
                            assert!(node.0 <= founders || joined.contains(node), "{node} is there: {}", drawn.text);
                            assert!(gone.insert(*node), "{node} leaves once: {}", drawn.text);
                        }
                        members -= 1;
                        removed += 1;
                        assert!(members >= 3, "{}", drawn.text);
                    }
                    _ => {}
                }
            }
            // A join may fail at run time, so removals must leave two nodes even if no join succeeds.
            assert!(removed == 0 || removed + 2 <= founders, "{}", drawn.text);
            let loses = drawn.steps.iter().any(|step| matches!(step.action, Action::Wipe { .. }));
            // A wipe is never combined with a removal. It may follow a join, which has completed by then.
            assert!(!loses || removed == 0, "{}", drawn.text);
            joins += joined.len();
            leaves += removed;
        }
    }
    assert!(joins > 100 && leaves > 100, "it is tried often enough: {joins} and {leaves}");
}

#[test]
#[ignore = "second tier: slow"]
fn every_admin_action_is_generated_and_often_has_an_effect() {
    let actions = ["transfer-leader", "grow", "shrink", "add-member", "remove-member"];
    let swarm = format!("faults = {actions:?}\nintensity = 90\nweather = false");
    // With more nodes than voters, a queue can grow.
    let scenario = parse(&with_swarm(&swarm, "").replace("nodes = 3", "nodes = 4"));
    let mut effective: BTreeMap<String, (u32, u32)> = BTreeMap::new();
    for seed in 1..=24 {
        let output = run(&scenario, seed);
        let verdict = output.record.verdict();
        assert!(matches!(verdict, Verdict::Pass | Verdict::Vacuous), "seed {seed}: {:?}", output.record.reason_texts());
        for fault in &output.record.faults {
            let (bit, all) = effective.entry(fault.kind.to_string()).or_default();
            *bit += u32::from(fault.bit);
            *all += 1;
        }
    }
    for admin_action in actions {
        let (bit, all) = effective.get(admin_action).copied().unwrap_or_default();
        assert!(bit >= 5 && 3 * bit >= all, "{admin_action}: {bit} of {all} had an effect; all: {effective:?}");
    }
}

#[test]
fn a_small_cluster_removes_a_member_only_after_adding_one() {
    let drawn = |swarm| {
        let scenario = parse(&with_swarm(swarm, ""));
        (0..20).map(|seed| kinds(&scenario.clone().drawn_by_swarm(seed))).collect::<Vec<_>>()
    };
    let both = drawn("faults = [\"add-member\", \"remove-member\"]");
    assert!(both.iter().any(|kinds| kinds.contains("remove-member")));
    assert!(both.iter().all(|kinds| kinds.contains("add-member")), "{both:?}");
    assert!(drawn("faults = [\"remove-member\", \"kill\"]").iter().all(|kinds| kinds.iter().eq(["kill"].iter())));
}

#[test]
fn generated_steps_do_not_conflict_with_explicit_membership_steps() {
    let own = r#"{ at = "1s", add-member = { node = "spare" } }, { at = "2s", remove-member = { node = "n4" } }"#;
    let swarm = "faults = [\"add-member\", \"remove-member\"]";
    let scenario = parse(&with_swarm(swarm, own).replace("nodes = 3", "nodes = 3\nspares = 1"));
    for seed in 0..20 {
        let drawn = scenario.clone().drawn_by_swarm(seed);
        for step in &drawn.steps[2..] {
            assert!(
                matches!(&step.action, Action::Operate { node, admin_action: AdminAction::AddMember }
                    if matches!(node[..], [Target::Node(node)] if node.0 > 4)),
                "{step:?}"
            );
        }
    }
}

#[test]
fn all_but_six_actions_are_fault_kinds_of_the_swarm() {
    let known: BTreeSet<&str> = SwarmKind::ALL.into_iter().map(SwarmKind::name).collect();
    let listed: BTreeSet<&str> = ferret_run::faults::CATALOGUE.iter().map(|listed| listed.kind).collect();
    let others = ["disk-fill", "frame-loss", "heal", "kill-erlang-process", "restart", "runbook"];
    assert_eq!(&listed - &known, BTreeSet::from(others));
    assert_eq!(&known - &listed, BTreeSet::new());
}

#[test]
#[ignore = "second tier: slow"]
fn a_generated_scenario_replays_without_the_swarm() {
    let changes = "faults = [\"add-member\", \"remove-member\", \"grow\", \"kill\"]\nintensity = 60";
    assert_replays_without_swarm(&parse(&with_swarm("intensity = 60", "")), 3);
    let scenario = parse(&with_swarm(changes, ""));
    let replaces = |seed: &u64| kinds(&scenario.clone().drawn_by_swarm(*seed)).contains("remove-member");
    assert_replays_without_swarm(&scenario, (0..50).find(replaces).expect("some seed replaces a member"));
}

pub(super) fn assert_replays_without_swarm(scenario: &Scenario, seed: u64) {
    let swarmed = run(scenario, seed);
    assert!(swarmed.record.replay.ends_with(&format!("--swarm --seed {seed}")), "{}", swarmed.record.replay);
    let text = &swarmed.record.scenario.text;
    let concrete = Scenario::parse("drawn.toml", text).expect("what was drawn is a scenario");
    assert_eq!(concrete.run.seeds.iter().collect::<Vec<_>>(), [seed], "the file names its seed");
    let again = run(&concrete, seed);
    assert_eq!(again.record.trace_hash, swarmed.record.trace_hash);
    assert_eq!(again.record.verdict(), swarmed.record.verdict());
    assert_eq!(again.record.faults, swarmed.record.faults);
    assert!(!again.record.replay.contains("--swarm"));
    let line = |line: u32| text.lines().nth(line as usize - 1).expect("the line is there");
    let all = swarmed.record.faults.iter().all(|fault| line(fault.line).contains(&format!("{} =", fault.kind)));
    assert!(all, "each step is found at its line");
}

#[test]
fn a_seed_whose_faults_may_all_miss_gets_a_reliable_one() {
    let idle = ["grow", "shrink", "transfer-leader", "clock-jump", "clock-drift", "clock-freeze", "slow-consumer"];
    let never_idle = ["kill", "power-loss", "rolling-restart"];
    let drawn = |faults: &[&str]| {
        let scenario = parse(&with_swarm(&format!("faults = {faults:?}"), "").replace("nodes = 3", "nodes = 4"));
        (0..20).map(|seed| scenario.clone().drawn_by_swarm(seed)).collect::<Vec<_>>()
    };
    let all = [&idle[..], &never_idle].concat();
    let is_sure = |drawn: &Scenario| never_idle.iter().any(|kind| kinds(drawn).contains(kind));
    assert!(drawn(&all).iter().all(is_sure));
    // A short partition may drop no packets, so a seed needs a kill or restart, or at least three steps.
    let few = drawn(&[&["partition"], &never_idle[..]].concat());
    assert!(few.iter().all(|drawn| is_sure(drawn) || drawn.steps.len() >= 3));
    // If publishing stops early, any number of disk faults may have no effect.
    let long = with_swarm("faults = [\"disk-slow\", \"kill\"]\nintensity = 400", "");
    let all_sure = |text: &str| (0..20).all(|seed| is_sure(&parse(text).drawn_by_swarm(seed)));
    assert!(all_sure(&long.replace("rate = 30", "rate = 30\nuntil = \"1s\"")) && !all_sure(&long));
    assert!(drawn(&idle).iter().all(|drawn| !drawn.steps.is_empty()), "what is denied is not drawn all the same");
}

#[test]
#[ignore = "second tier: slow"]
fn a_run_without_an_effective_fault_is_vacuous() {
    // No queue has a backlog, so no publisher is blocked and `ignore-flow` has no effect.
    let output = run(&parse(&with_swarm("faults = [\"ignore-flow\"]", "")), 1);
    assert_eq!(output.record.verdict(), Verdict::Vacuous, "{:?}", output.record.faults);
    let reason = &output.record.reason_texts()[0];
    assert!(reason.ends_with(" faults had an effect; 1 must, or nothing is tested"), "{reason}");
    let output = run(&parse(&with_swarm("faults = [\"pause\"]\nfor = \"300ms\"", "")), 1);
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
}

#[test]
fn a_swarm_table_filters_faults_and_keeps_the_timeline() {
    let step = r#"{ at = "1s", kill = { node = "n1" }, for = "1s" }"#;
    let scenario = parse(&with_swarm("faults = [\"pause\", \"reset\", \"kill\"]\nwithout = [\"kill\"]", step));
    let mut seen = BTreeSet::new();
    for seed in 0..20 {
        let drawn = scenario.clone().drawn_by_swarm(seed);
        let own = &drawn.steps[0];
        assert!(own.action.kind() == "kill" && !own.may_miss, "the timeline's own steps come first: {own:?}");
        assert!(drawn.steps[1..].iter().all(|step| step.may_miss));
        seen.extend(drawn.steps[1..].iter().map(|step| step.action.kind()));
    }
    assert_eq!(seen, BTreeSet::from(["pause", "reset"]));
}

#[test]
#[ignore = "second tier: slow"]
fn a_clock_that_drifts_never_runs_at_the_right_rate() {
    let scenario =
        parse(&with_swarm("faults = [\"clock-drift\"]", r#"{ at = "1s", kill = { node = "n1" }, for = "1s" }"#));
    let mut nearly_right = 0;
    for seed in 0..4_000 {
        let drawn = scenario.clone().drawn_by_swarm(seed);
        Scenario::parse("drawn.toml", &drawn.text).unwrap_or_else(|problems| panic!("seed {seed}: {problems:?}"));
        nearly_right += usize::from(drawn.text.contains("rate = 1.001"));
    }
    assert!(nearly_right > 0, "some seed draws a rate next to 1");
}

#[test]
fn without_a_swarm_table_the_timeline_and_its_expectations_are_replaced() {
    let scenario =
        all_scenarios().into_iter().find(|scenario| scenario.name == "quorum-leader-loss").expect("the gate has it");
    assert!(!scenario.expect.thresholds.is_empty() && !scenario.expect.sometimes.is_empty());
    let drawn = swarmed(scenario.clone(), 1);
    assert!(drawn.expect.thresholds.is_empty() && drawn.expect.sometimes.is_empty());
    assert!(drawn.steps.iter().all(|step| step.may_miss && step.action.kind() != "heal"));
    let load = |scenario: &Scenario| {
        let publishers = scenario.publishers.iter().map(|group| (group.name.clone(), group.rate)).collect::<Vec<_>>();
        (scenario.queues.iter().map(|queue| queue.name.clone()).collect::<Vec<_>>(), publishers)
    };
    assert_eq!(load(&drawn), load(&scenario));
    assert!(drawn.text.contains("# Three ways to lose a leader"), "comments stay");
}

#[test]
#[ignore = "second tier: slow"]
fn some_clusters_start_small_and_any_member_may_be_wiped() {
    let scenario =
        all_scenarios().into_iter().find(|scenario| scenario.name == "quorum-leader-loss").expect("the gate has it");
    let mut founders = BTreeSet::new();
    let mut wiped_founders = 0;
    let mut wiped_others = 0;
    for seed in 0..400 {
        let drawn = swarmed(scenario.clone(), seed);
        let began = drawn.cluster.nodes;
        founders.insert(began);
        for step in &drawn.steps {
            let Action::Wipe { node, .. } = &step.action else { continue };
            let [Target::Node(node)] = node[..] else { panic!("one node: {step:?}") };
            let grown = began < scenario.cluster.nodes;
            wiped_founders += u32::from(grown && node.0 <= began);
            wiped_others += u32::from(node.0 > began);
        }
    }
    assert_eq!(founders, BTreeSet::from([1, 2, 3]));
    assert!(wiped_founders > 3 && wiped_others > 3, "{wiped_founders} and {wiped_others}");
}

#[test]
#[ignore = "second tier: slow"]
fn client_options_vary_by_seed_unless_set_explicitly() {
    let scenario =
        all_scenarios().into_iter().find(|scenario| scenario.name == "quorum-leader-loss").expect("the gate has it");
    let drawn: Vec<Scenario> = (0..60).map(|seed| swarmed(scenario.clone(), seed)).collect();
    let some = |what: &str, has: fn(&Scenario) -> bool| {
        let count = drawn.iter().filter(|drawn| has(drawn)).count();
        assert!((1..50).contains(&count), "{what}: {count} of 60");
    };
    some("skip the declare", |drawn| drawn.publishers.iter().any(|group| !group.declare));
    some("publish without mandatory", |drawn| drawn.publishers.iter().any(|group| !group.mandatory));
    some("use an exchange", |drawn| drawn.publishers.iter().any(|group| group.exchange.is_some()));
    some("have properties", |drawn| drawn.publishers.iter().any(|group| group.properties));
    some("cancel", |drawn| drawn.consumers.iter().any(|group| group.habits.cancel_every.is_some()));
    some("leave", |drawn| drawn.consumers.iter().any(|group| group.habits.leave_every.is_some()));
    some("change queues", |drawn| !drawn.admins.is_empty());
    let own = scenario.text.replace("[[publishers]]", "[[publishers]]\nmandatory = true");
    let own = Scenario::parse("own.toml", &own).expect("the scenario is valid");
    assert!((0..60).all(|seed| swarmed(own.clone(), seed).publishers.iter().all(|group| group.mandatory)));
}

#[test]
#[ignore = "second tier: slow"]
fn some_consumers_share_their_prefetch_over_two_queues() {
    let scenario =
        all_scenarios().into_iter().find(|scenario| scenario.name == "many-queues").expect("it is in the gate");
    let shares = |seed| swarmed(scenario.clone(), seed).consumers.iter().any(|group| !group.also.is_empty());
    let count = (0..60).filter(|seed| shares(*seed)).count();
    assert!((5..55).contains(&count), "{count} of 60");
}

#[test]
#[ignore = "second tier: slow"]
fn generated_clients_replay_without_the_swarm() {
    let mut scenario = parse(&TestScenario::with_steps("").text());
    scenario.enable_swarm();
    let differs = |seed: &u64| {
        let drawn = scenario.clone().drawn_by_swarm(*seed);
        !drawn.admins.is_empty() && drawn.needs_setup()
    };
    assert_replays_without_swarm(&scenario, (0..100).find(differs).expect("some seed has admins"));
}

#[test]
#[ignore = "second tier: slow"]
fn publisher_order_is_not_required_if_all_publishes_are_delayed() {
    let mut delayed = 0;
    for seed in 0..400 {
        let drawn = swarmed(parse(&TestScenario::default().text()), seed);
        if drawn.publishers.iter().all(|group| group.delay.is_some()) {
            delayed += 1;
            assert!(!drawn.expect.invariants.contains(&Invariant::PublisherOrder), "seed {seed}");
        }
    }
    assert!(delayed > 0);
}

#[test]
#[ignore = "second tier: slow"]
fn an_admin_that_redeclares_a_queue_also_rebinds_it() {
    let mut own = 0;
    let mut drawn = 0;
    for scenario in
        all_scenarios().into_iter().filter(|scenario| scenario.exchanges.is_empty() && !has_combinations(scenario))
    {
        let own_admins = scenario.admins.len();
        for seed in 0..30 {
            let scenario = swarmed(scenario.clone(), seed);
            if scenario.exchanges.is_empty() {
                continue;
            }
            for (index, admins) in scenario.admins.iter().enumerate() {
                let asks = |request| admins.requests.contains(&request);
                if asks(Request::Declare) {
                    assert!(asks(Request::Bind), "{} seed {seed}: {admins:?}", scenario.name);
                    *(if index < own_admins { &mut own } else { &mut drawn }) += 1;
                }
            }
        }
    }
    assert!(own > 0 && drawn > 0, "{own} of their own, {drawn} drawn");
}

#[test]
#[ignore = "second tier: slow"]
fn a_seed_whose_first_faults_test_nothing_is_drawn_again() {
    assert_swarms_pass(&[
        ("hunt-quiet-queues", 8_800_013),
        ("hunt-virtual-hosts", 8_800_009),
        ("hunt-virtual-hosts", 9_950_003),
        ("hunt-model", 9_950_007),
        ("hunt-model", 9_970_018),
    ]);
}

#[test]
#[ignore = "second tier: slow"]
fn a_lapin_client_reports_the_cancel_and_the_returns_of_a_deleted_queue() {
    assert_swarms_pass(&[("lapin-leader-change", 9_950_004), ("lapin-leader-change", 9_950_008)]);
}

fn assert_swarms_pass(runs: &[(&str, u64)]) {
    for &(name, seed) in runs {
        let mut scenario = all_scenarios().into_iter().find(|scenario| scenario.name == name).unwrap();
        scenario.enable_swarm();
        let record = run(&scenario, seed).record;
        assert_eq!(record.verdict(), Verdict::Pass, "{name}: {:?}", record.reason_texts());
    }
}
