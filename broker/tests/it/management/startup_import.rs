//! `serve --definitions`: an incomplete import is reported, and completes once its obstacle is removed.

use warren::node::Definitions;

use super::*;

const DANGLING: &[u8] = br#"{
    "queues": [{"name": "kept"}],
    "bindings": [{"source": "amq.fanout", "destination": "ghost"}, {"source": "amq.fanout", "destination": "kept"}]
}"#;

/// After the node has had time to import: its readiness status, and the import problems that `ctl check` shows.
async fn health(cluster: &Cluster, node: u64) -> (u16, Vec<String>) {
    cluster.machine.sleep(Duration::from_secs(40)).await;
    let overview = cluster.get(node, "overview").await;
    let texts = overview["attention"].as_array().into_iter().flatten().filter_map(|it| it["text"].as_str());
    let problems = texts.filter(|text| text.contains("--definitions")).map(str::to_owned).collect();
    (cluster.send(NodeId(node), "GET /health/ready", "", "").await.0, problems)
}

async fn bindings(cluster: &Cluster) -> Option<usize> {
    cluster.get(2, "exchanges/%2F/amq.fanout/bindings/source").await.as_array().map(Vec::len)
}

#[test]
fn a_failed_import_fails_the_health_checks_until_the_missing_queue_exists() {
    let configure = |config: &mut Config| {
        config.definitions = Definitions::parse(DANGLING).ok().filter(|_| config.node == NodeId(2));
    };
    with_configured_cluster(configure, async |cluster| {
        assert_eq!(health(&cluster, 2).await, (503, vec!["The import of --definitions failed on n2".to_owned()]));
        assert_eq!(bindings(&cluster).await, Some(1));
        assert_eq!(cluster.request_json(2, "PUT /api/queues/%2F/ghost", &json!({})).await.0, 201);
        assert_eq!((health(&cluster, 2).await, bindings(&cluster).await), ((200, Vec::new()), Some(2)));
    });
}

#[test]
fn a_skipped_binding_is_not_a_failure() {
    let configure = |config: &mut Config| config.definitions = Definitions::parse_supported(DANGLING, "/").ok();
    with_configured_cluster(configure, async |cluster| {
        assert_eq!((health(&cluster, 2).await, bindings(&cluster).await), ((200, Vec::new()), Some(1)));
    });
}

#[test]
fn a_node_is_ready_while_an_entry_waits_for_a_member_of_unknown_version() {
    const FILE: &[u8] = br#"{
        "vhosts": [{"name": "shop", "default_queue_type": "quorum"}], "queues": [{"name": "q", "vhost": "shop"}]
    }"#;
    with_cluster(async |cluster| {
        cluster.nodes[1..].iter().for_each(MemoryPlatform::kill);
        // After its restart, n2 does not know the version of n3.
        cluster.restart(NodeId(2), |config| config.definitions = Definitions::parse(FILE).ok());
        let waiting = "The import of --definitions is incomplete on n2".to_owned();
        assert_eq!(health(&cluster, 2).await, (200, vec![waiting]));
        assert_eq!(cluster.get(2, "queues/shop/q").await["arguments"]["x-queue-type"], "quorum");
        assert_eq!(cluster.get(2, "vhosts/shop").await["default_queue_type"], "classic");
        cluster.restart(NodeId(3), |_| {});
        assert_eq!(health(&cluster, 2).await, (200, Vec::new()));
        assert_eq!(cluster.get(2, "vhosts/shop").await["default_queue_type"], "quorum");
    });
}

impl Cluster {
    /// Starts a killed node again on its disk.
    fn restart(&self, node: NodeId, configure: fn(&mut Config)) {
        let peers = NODES.into_iter().map(|node| (node, format!("{node}:25672"))).collect();
        let mut config = Config::new(node, format!("{node}:5672"), peers);
        config.http = Some(Http { address: format!("{node}:http"), required: true, secure: false });
        configure(&mut config);
        let platform = self.nodes[node.0 as usize - 1].restarted();
        platform.clone().spawn("node", async move {
            let end = node::run_until(platform, config, std::future::pending::<()>()).await;
            panic!("{node} ended: {:?}", end.err());
        });
    }
}
