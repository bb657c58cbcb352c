//! Tests of the effects that the injector records. They start no process.

use std::{fs, net::TcpListener};

use ferret_events::History;
use tokio::task::LocalSet;

use super::*;
use crate::{cluster::Launch, machine::is_preload_available, proxy::NetworkProxy};

/// Runs steps that are due at once. `add_node` adds the only node, at the given address.
fn run(steps: &str, add_node: impl FnOnce(&mut Cluster, String) -> Result<(), LiveError>) -> FaultInjector {
    let text = format!(
        "version = 1\nname = 's'\nrun = {{ duration = '9s' }}\ncluster = {{ nodes = 1 }}\n\
         queues = [{{ name = 'q' }}]\ntimeline = {{ steps = [{steps}] }}"
    );
    let scenario = Scenario::parse_for_application("s.toml", &text).expect("the steps are valid");
    let recorder = Recorder::start(History::default(), Nanos::default, |_| {});
    let mut injector = FaultInjector::new(Rc::new(scenario), Rc::new(recorder), Rc::default(), 1, false);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    LocalSet::new().block_on(&runtime, async {
        let folder = tempfile::tempdir().expect("a folder");
        let node = TcpListener::bind("127.0.0.1:0").expect("a port");
        let mut cluster = Cluster::new(folder.path(), NetworkProxy::default());
        add_node(&mut cluster, node.local_addr().expect("an address").to_string()).expect("the node is added");
        injector.scheduler.begin();
        // The first call begins the steps, and the second runs their operations.
        injector.act(&mut cluster).and_then(|()| injector.act(&mut cluster)).expect("the steps run");
    });
    injector
}

#[test]
fn bit_rot_loses_data_only_if_a_bit_was_flipped() {
    for contents in ["", "data"] {
        let folder = tempfile::tempdir().expect("a folder");
        fs::write(folder.path().join("log"), contents).expect("it is written");
        let launch = Launch {
            program: "unused".into(),
            arguments: Vec::new(),
            variables: Vec::new(),
            data: folder.path().into(),
        };
        let injector =
            run("{ at = '0s', bit-rot = { node = 'n1' } }", |cluster, at| cluster.add(NodeId(1), launch, at));
        let loss = EventKind::SyncedDataLost { node: NodeId(1) };
        let is_lost = injector.recorder.read(|history| history.events.iter().any(|event| event.kind == loss));
        assert_eq!(is_lost, !contents.is_empty() && is_preload_available());
    }
}

#[test]
fn a_heal_is_effective_only_if_it_ends_something() {
    let steps = "{ at = '0s', black-hole = { node = 'n1' } }, { at = '0s', heal = 'all' }, { at = '0s', heal = 'all' }";
    let records = run(steps, |cluster, at| cluster.add_running(NodeId(1), at.clone(), at)).scheduler.fault_records();
    let heals: Vec<_> = records[1..].iter().map(|record| (record.bit, record.effect.as_str())).collect();
    assert_eq!(heals, [(true, "ended 1 fault"), (false, "no fault was active and no node was down")]);
}
