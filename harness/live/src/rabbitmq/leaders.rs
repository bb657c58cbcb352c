//! Passes the nodes' logs and the HTTP API's list of queues to the tracker of leaders.

use std::{
    cell::RefCell,
    fs::File,
    io::{BufRead, BufReader},
    path::PathBuf,
    rc::Rc,
    time::Duration,
};

use ferret_rabbitmq::leaders::Tracker;
use warren_platform::NodeId;

use crate::{
    LEADER_POLL_INTERVAL, View,
    http_api::HttpApi,
    real::{sleep, spawn},
};

const QUEUES: &str = "/api/queues?columns=name,vhost,state,leader,members,node,slave_nodes";
const API_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps `view` up to date. `vhost` is the virtual host to which the scenario's queue names refer.
pub(super) fn watch(view: &View, vhost: &str, apis: Vec<HttpApi>, logs: Vec<(NodeId, PathBuf)>) {
    let nodes = logs.iter().map(|(node, _)| *node).collect();
    let tracker = Rc::new(RefCell::new(Tracker::new(view, vhost, nodes)));
    for (node, log) in logs {
        spawn(follow_log(Rc::clone(&tracker), node, log));
    }
    spawn(async move {
        for api in apis.iter().cycle() {
            let mut is_reliable = true;
            while is_reliable {
                let rows = api.get(QUEUES, API_TIMEOUT).await.ok().and_then(|rows| serde_json::from_value(rows).ok());
                is_reliable = rows.is_some_and(|rows| tracker.borrow_mut().read_rows(rows));
                sleep(LEADER_POLL_INTERVAL).await;
            }
        }
    });
}

async fn follow_log(tracker: Rc<RefCell<Tracker>>, node: NodeId, log: PathBuf) {
    let Ok(mut log) = File::open(log).map(BufReader::new) else { return };
    let mut line = Vec::new();
    while log.read_until(b'\n', &mut line).is_ok() {
        if line.ends_with(b"\n") {
            tracker.borrow_mut().read_log_line(node, &String::from_utf8_lossy(&line));
            line.clear();
        } else {
            sleep(LEADER_POLL_INTERVAL).await;
        }
    }
}
