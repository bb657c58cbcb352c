//! Data written by released versions must open without loss. `docs/warren/operate.md` has the commit of each
//! format.

use std::{collections::BTreeSet, path::Path};

use warren::{
    cluster::ChannelEvent,
    platform::{Disk, File, GroupId, NodeId, OpenMode, Platform},
    queue::{Acks, Command, Effect, Operation, Outcome, QueueState},
    replication::Compaction,
    routing::{Arguments, MetaOperation, MetaState},
    session::Session,
};

use super::cluster::{Machines, NODES, simulate};

/// Copies the data folder of each node from `tests/data/<format>/<node>`.
#[expect(clippy::disallowed_methods, reason = "the files are those of the source tree")]
async fn load(machines: &Machines, format: &str) {
    for node in NODES {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(format).join(node.to_string());
        for file in std::fs::read_dir(folder).expect("the folder is there") {
            let file = file.expect("readable");
            let name = file.file_name().into_string().expect("a plain name");
            let copy = machines.disks[&node].open(&name, OpenMode::New).await.expect("the disk is empty");
            copy.write_at(0, &std::fs::read(file.path()).expect("readable")).await.expect("writable");
        }
    }
}

#[test]
#[ignore = "second tier: slow"]
fn older_formats_open_with_their_queues_bindings_and_messages() {
    for format in [
        "format-1",
        "format-2",
        "format-3",
        "format-4",
        "format-5",
        "format-6",
        "format-7",
        "format-8",
        "format-9",
        "format-10",
    ] {
        assert_opens_intact(format);
    }
}

fn assert_opens_intact(format: &str) {
    simulate(async {
        let machines = Machines::new(Compaction::default());
        load(&machines, format).await;
        let nodes = machines.start_all().await;
        let find = |name: &str| nodes[2].cluster.meta().queue(name).map(|queue| queue.group);
        // After the barrier, the node has applied all stored metadata.
        nodes[2].cluster.change_meta(MetaOperation::Barrier).await;
        let groups = [find("orders"), find("audit")].map(|group| group.expect("it is there"));
        let route = |exchange, key| -> BTreeSet<GroupId> {
            let meta = nodes[2].cluster.meta();
            let queues = meta.route(exchange, key, Arguments::new).expect("the exchange is there");
            queues.into_values().map(|queue| queue.group).collect()
        };
        assert_eq!((route("events", ""), route("tasks", "order")), (groups.into(), [groups[0]].into()));

        if ["format-4", "format-5", "format-6", "format-7", "format-8", "format-9", "format-10"].contains(&format) {
            let meta = nodes[2].cluster.meta();
            assert!(meta.access().user("auditor").flatten().is_some());
            assert_eq!(meta.policies().of_queue("/", "audit", &Arguments::new())[0], Some("short"));
        }
        if format == "format-9" {
            let meta = nodes[2].cluster.meta();
            assert_eq!(meta.policies().of_queue("/", "jobs", &Arguments::new())[0], Some("serial"));
        }

        let expected: [Vec<String>; 2] = [
            (30..100).map(|n| format!("event {n}")).chain((0..50).map(|n| format!("order {n}"))).collect(),
            (0..100).map(|n| format!("event {n}")).collect(),
        ];
        for (group, expected) in groups.into_iter().zip(expected) {
            let mut channel = nodes[0].channel();
            let mut bodies = Vec::new();
            loop {
                let get = Operation::Get { channel: channel.id, acks: Acks::Automatic };
                channel.cluster.submit(group, get);
                match channel.events.recv().await.expect("the node lives") {
                    ChannelEvent::Outcome { outcome: Outcome::Got { delivery: Some(delivery), .. }, .. } => {
                        bodies.push(String::from_utf8(delivery.message.body.to_vec()).expect("text"));
                        let requeued = delivery.message.body == "event 30" && group == groups[0];
                        assert_eq!((delivery.redelivered, delivery.failures), (requeued, u32::from(requeued)));
                    }
                    ChannelEvent::Outcome { outcome: Outcome::Got { delivery: None, .. }, .. } => break,
                    other => panic!("not an answer to a get: {other:?}"),
                }
            }
            assert_eq!(bodies, expected);
        }
        // The upgraded cluster uses the current log format and has been assigned a cluster id.
        assert!(nodes[0].cluster.meta().cluster().is_some());
        assert_eq!(nodes[0].platform.node(), NodeId(1));
    });
}

/// Restores snapshots written by the last format 2 build. The fixture folders do not cover these, because their logs
/// are too short to have snapshots.
#[test]
fn format_2_snapshots_restore_intact() {
    let meta = MetaState::restore(include_bytes!("../data/snapshots-2/meta")).expect("the fixture is valid");
    let names = |exchange, key| -> Vec<String> {
        meta.route(exchange, key, Arguments::new).expect("it is there").into_keys().map(str::to_owned).collect()
    };
    assert_eq!(
        (names("events", ""), names("amq.direct", "k")),
        (vec!["audit".into(), "orders".into()], vec!["orders".into()])
    );
    assert_eq!(names("amq.topic", "k"), Vec::<String>::new(), "newer predeclared exchanges exist");
    assert!(meta.exchange("events").is_some_and(|exchange| exchange.spec.auto_delete));
    let orders = meta.queue("orders").expect("it is there");
    assert_eq!((orders.group, orders.spec.group_size(), orders.spec.is_replicated()), (GroupId(2), Some(3), true));
    assert_eq!((meta.members().collect::<Vec<_>>(), meta.cluster()), ([1, 3, 4].map(NodeId).to_vec(), Some(99)));

    let mut queue = QueueState::restore(include_bytes!("../data/snapshots-2/queue")).expect("the fixture is valid");
    assert_eq!((queue.ready_count(), queue.unacked_count(), queue.consumer_count()), (2, 1, 1));
    let session = Session { node: NodeId(1), incarnation: 7 };
    let get = Operation::Get { channel: 3, acks: Acks::Automatic };
    let effects = queue.apply(&Command { session, first: 8, operations: vec![get] });
    let got = effects.iter().find_map(|effect| match effect {
        Effect::Outcome { outcome: Outcome::Got { delivery, .. }, .. } => delivery.clone(),
        _ => None,
    });
    let got = got.expect("two are ready");
    assert_eq!((got.message.body.as_ref(), got.delivery_count, got.failures), (&b"returned"[..], 1, 1));
}
