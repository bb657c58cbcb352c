//! Combines the nodes' answers about the work that they have left. `remaining_work.erl` answers in each node.

use std::collections::{BTreeMap, BTreeSet};

use ferret_run::RemainingWork;
use serde::Deserialize;

use crate::rabbitmq_nodes::agent::Reply;

#[derive(Deserialize)]
struct NodeWork {
    /// Whether the node serves clients, is connected to every member, and has no alarm and no partition.
    is_recovered: bool,
    replicas: Vec<ReplicaWork>,
}

#[derive(Deserialize)]
struct ReplicaWork {
    vhost: String,
    name: String,
    /// The last entry that it has applied. An empty stream has -1.
    position: i64,
    /// Whether a new consumer would get a message.
    has_ready: bool,
    /// Whether it has a message that is unacked, uncommitted, delayed or on its way to a dead-letter queue.
    has_pending: bool,
}

/// `replies` has one for each node. A node without a readable answer may have any work left.
pub(super) fn combine(replies: &[Reply]) -> RemainingWork {
    let mut positions = BTreeMap::new();
    let mut with_ready = BTreeSet::new();

    for reply in replies {
        let answer = reply.as_ref().ok().and_then(|json| serde_json::from_str::<NodeWork>(json).ok());
        let Some(NodeWork { is_recovered: true, replicas }) = answer else { return RemainingWork::Any };

        for replica in replicas {
            let first_position = *positions.entry((replica.vhost, replica.name.clone())).or_insert(replica.position);
            if replica.has_pending || replica.position != first_position {
                return RemainingWork::Any;
            }
            if replica.has_ready {
                with_ready.insert(replica.name);
            }
        }
    }

    RemainingWork::OnlyReadyMessages { queues: with_ready }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::rabbitmq_nodes::agent::AgentError;

    fn idle_node() -> Value {
        let replica = json!({ "vhost": "/", "name": "q", "position": 7, "has_ready": false, "has_pending": false });
        json!({ "is_recovered": true, "replicas": [replica] })
    }

    /// Combines an idle node with one whose answer has `value` at `pointer`.
    fn work_with(pointer: &str, value: Value) -> RemainingWork {
        let mut second = idle_node();
        *second.pointer_mut(pointer).unwrap() = value;
        combine(&[Ok(idle_node().to_string()), Ok(second.to_string())])
    }

    #[test]
    fn empty_replicas_at_one_position_have_no_work() {
        assert_eq!(
            work_with("/replicas/0/position", json!(7)),
            RemainingWork::OnlyReadyMessages { queues: BTreeSet::new() }
        );
    }

    #[test]
    fn ready_messages_are_told_apart_from_other_work() {
        let queues = BTreeSet::from(["q".to_owned()]);
        assert_eq!(work_with("/replicas/0/has_ready", json!(true)), RemainingWork::OnlyReadyMessages { queues });
        assert_eq!(work_with("/replicas/0/has_pending", json!(true)), RemainingWork::Any);
    }

    #[test]
    fn a_lagging_replica_has_work() {
        assert_eq!(work_with("/replicas/0/position", json!(6)), RemainingWork::Any);
    }

    #[test]
    fn a_node_that_has_not_recovered_or_answered_may_have_work() {
        assert_eq!(work_with("/is_recovered", json!(false)), RemainingWork::Any);
        assert_eq!(work_with("/replicas/0/position", json!("")), RemainingWork::Any);
        assert_eq!(combine(&[Ok(idle_node().to_string()), Err(AgentError::NoAnswer)]), RemainingWork::Any);
    }
}
