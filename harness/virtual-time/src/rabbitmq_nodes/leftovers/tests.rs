use ferret_record::{ReportedNode, ReportedQueueType};

use super::*;

const RUNBOOK: &str = "timeline.steps = [{ at = '1s', runbook.command = 'true' }]";
const KILL: &str = "timeline.steps = [{ at = '1s', kill.node = 'n1' }]";

fn healthy() -> ClusterState {
    let names = || ["n1", "n2", "n3"].map(str::to_owned).to_vec();
    let node = |name| ReportedNode { name, service: NodeService::Serving, members: names(), ..ReportedNode::default() };
    let queue = ReportedQueue {
        name: "q".into(),
        kind: ReportedQueueType::Quorum,
        replicas: names(),
        running: names(),
        ..ReportedQueue::default()
    };
    ClusterState { nodes: names().into_iter().map(node).collect(), queues: vec![queue] }
}

fn results(keys: &str, start: ClusterState, end: ClusterState) -> Vec<InvariantResult> {
    let text = format!(
        "version = 1\nname = 's'\nrun.duration = '2s'\ncluster = {{ nodes = 3, broker = 'rabbitmq' }}\n\
         queues = [{{ name = 'q' }}]\npublishers = [{{ name = 'p', queue = 'q', rate = 1 }}]\n{keys}"
    );
    let scenario = Scenario::parse("s.toml", &text).expect("the scenario is valid");
    let raw =
        RawRun { cluster: Some(ClusterStates { start, end: Some(end), repairs: Vec::new() }), ..RawRun::default() };
    judge(&raw, &scenario, &BTreeSet::from(["q".to_owned()]))
}

fn verdict(keys: &str, start: ClusterState, end: ClusterState) -> &'static str {
    let results = results(keys, start, end);
    if results.iter().any(InvariantResult::is_violated) {
        "fails"
    } else if results.iter().any(InvariantResult::is_warning) {
        "warns"
    } else {
        "holds"
    }
}

fn with_nodes_shut_down(count: usize) -> ClusterState {
    let mut state = healthy();
    state.queues[0].running.truncate(3 - count);
    for node in &mut state.nodes[3 - count..] {
        node.service = NodeService::ShutDown;
    }
    state
}

#[test]
fn a_runbook_fails_only_if_it_leaves_no_majority() {
    assert_eq!(verdict(RUNBOOK, healthy(), with_nodes_shut_down(0)), "holds");
    assert_eq!(verdict(RUNBOOK, healthy(), with_nodes_shut_down(1)), "warns");
    assert_eq!(verdict(RUNBOOK, healthy(), with_nodes_shut_down(2)), "fails");
}

#[test]
fn after_faults_alone_the_state_only_warns() {
    assert_eq!(verdict(KILL, healthy(), with_nodes_shut_down(2)), "warns");
}

#[test]
fn an_alarm_that_a_runbook_leaves_is_named() {
    let mut end = healthy();
    end.nodes[1].alarms.push("memory".into());
    let results = results(RUNBOOK, healthy(), end);
    assert!(results[0].is_violated());
    assert_eq!(results[0].explanation.as_deref(), Some("the memory alarm of n2 is still set"));
}

#[test]
fn each_kind_of_leftover_has_its_own_warning() {
    let mut end = with_nodes_shut_down(1);
    end.nodes[0].partitions.push("n2".into());
    let results = results(RUNBOOK, healthy(), end);
    assert_eq!(results.iter().filter(|result| result.is_warning()).count(), 2);
    assert_ne!(results[0].promise, results[1].promise);
}

#[test]
fn a_deleted_queue_fails_while_it_has_clients_unless_that_is_intended() {
    let end = || ClusterState { queues: Vec::new(), ..healthy() };
    assert_eq!(verdict(RUNBOOK, healthy(), end()), "fails");
    assert_eq!(verdict(&format!("{RUNBOOK}\nexpect.fates.purged = ['q']"), healthy(), end()), "holds");
}

#[test]
fn a_new_type_must_keep_the_dead_letter_exchange() {
    let with_exchange = |kind| {
        let mut state = healthy();
        state.queues[0].kind = kind;
        state.queues[0].settings.insert(DEAD_LETTER_EXCHANGE.into(), "dlx".into());
        state
    };
    let mirrored = || with_exchange(ReportedQueueType::Mirrored);
    assert_eq!(verdict(RUNBOOK, mirrored(), healthy()), "fails");
    assert_eq!(verdict(RUNBOOK, mirrored(), with_exchange(ReportedQueueType::Quorum)), "holds");
}
