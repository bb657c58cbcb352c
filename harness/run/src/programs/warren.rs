//! Performs the orders of a program through Warren's management API.

use std::{collections::BTreeMap, time::Duration};

use ferret_sim::{LocalBoxFuture, SimPlatform};
use serde_json::{Value as Json, json};
use warren::operator::{Reply, Request, send_request};
use warren_platform::NodeId;

use crate::{
    cluster_address,
    programs::{Answer, NodeLines, Operator, Order},
};

const TIMEOUT: Duration = Duration::from_secs(8);

pub struct WarrenOperator;

/// A request to the management API: its method, its path below `/api/`, and its body.
type Call = (&'static str, String, Json);

impl Operator for WarrenOperator {
    fn perform<'a>(
        &'a self,
        platform: &'a SimPlatform,
        node: NodeId,
        order: &'a Order<'a>,
    ) -> LocalBoxFuture<'a, Answer> {
        Box::pin(async move {
            let call = match order {
                Order::SkipIdentifiers { .. } | Order::Restore => return Answer::default(),
                Order::Begin { vhost } => Some(("PUT", format!("vhosts/{vhost}"), json!({}))),
                Order::End { vhost } => {
                    // Most programs have no user.
                    send(platform, node, ("DELETE", format!("users/{vhost}"), Json::Null)).await;
                    Some(("DELETE", format!("vhosts/{vhost}"), Json::Null))
                }
                Order::Tool { vhost, words, flags, definition, .. } => call_for(vhost, words, flags, definition),
                Order::Kill { .. } | Order::Set { .. } => None,
            };
            match call {
                Some(call) => send(platform, node, call).await,
                None => Answer::failed("Warren does not have this command".to_owned()),
            }
        })
    }

    fn take_log(&self) -> NodeLines {
        NodeLines::default()
    }
}

/// Returns the call that does what a command of `rabbitmqctl` does, if a program for Warren can have that command.
pub(crate) fn call_for(
    vhost: &str,
    words: &[String],
    flags: &BTreeMap<String, Json>,
    definition: &Json,
) -> Option<Call> {
    let policy = |pattern: &str| {
        let mut policy = json!({ "pattern": pattern, "definition": definition });
        for (flag, value) in flags {
            policy[flag] = value.clone();
        }
        policy
    };

    Some(match Vec::from_iter(words.iter().map(String::as_str))[..] {
        ["set_policy", name, pattern] => ("PUT", format!("policies/{vhost}/{name}"), policy(pattern)),
        ["clear_policy", name] => ("DELETE", format!("policies/{vhost}/{name}"), Json::Null),
        ["set_operator_policy", name, pattern] => ("PUT", format!("operator-policies/{vhost}/{name}"), policy(pattern)),
        ["clear_operator_policy", name] => ("DELETE", format!("operator-policies/{vhost}/{name}"), Json::Null),
        ["add_user", user, password] => ("PUT", format!("users/{user}"), json!({ "password": password, "tags": "" })),
        ["delete_user", user] => ("DELETE", format!("users/{user}"), Json::Null),
        ["set_permissions", user, configure, write, read] => {
            let body = json!({ "configure": configure, "write": write, "read": read });
            ("PUT", format!("permissions/{vhost}/{user}"), body)
        }
        ["clear_permissions", user] => ("DELETE", format!("permissions/{vhost}/{user}"), Json::Null),
        ["set_topic_permissions", user, exchange, write, read] => {
            let body = json!({ "exchange": exchange, "write": write, "read": read });
            ("PUT", format!("topic-permissions/{vhost}/{user}"), body)
        }
        _ => return None,
    })
}

async fn send(platform: &SimPlatform, node: NodeId, (method, path, body): Call) -> Answer {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request = Request::Api { method: method.to_owned(), path: format!("/api/{path}"), body: body.into() };
    match send_request(platform, &[cluster_address(node)], &request, TIMEOUT).await {
        Ok(Reply::Api(..300, _)) => Answer::default(),
        Ok(Reply::Api(_, body)) => Answer::failed(String::from_utf8_lossy(&body).into_owned()),
        _ => Answer::failed("the management API did not answer".to_owned()),
    }
}
