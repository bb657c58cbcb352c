//! Performs the orders of a program through Warren's management API.

use std::time::Duration;

use ferret_run::cluster_address;
use ferret_sim::{LocalBoxFuture, SimPlatform};
use serde_json::{Value as Json, json};
use warren::operator::{Reply, Request, send_request};
use warren_platform::NodeId;

use crate::{Answer, NodeLines, Operator, Order};

const TIMEOUT: Duration = Duration::from_secs(8);

/// The commands of `rabbitmqctl` that a program for Warren can have.
pub(crate) const COMMANDS: [&str; 4] = ["set_policy", "clear_policy", "set_operator_policy", "clear_operator_policy"];

pub struct WarrenOperator;

impl Operator for WarrenOperator {
    fn perform<'a>(
        &'a self,
        platform: &'a SimPlatform,
        node: NodeId,
        order: &'a Order<'a>,
    ) -> LocalBoxFuture<'a, Answer> {
        Box::pin(async move {
            let failed = |error: String| Answer { error: Some(error), ..Answer::default() };
            let (method, path, body) = match order {
                Order::SkipIdentifiers { .. } | Order::Restore => return Answer::default(),
                Order::Begin { vhost } => ("PUT", format!("vhosts/{vhost}"), json!({})),
                Order::End { vhost } => ("DELETE", format!("vhosts/{vhost}"), Json::Null),
                Order::Tool { vhost, words, flags, definition, .. } if COMMANDS.contains(&words[0].as_str()) => {
                    let kind = if words[0].contains("operator") { "operator-policies" } else { "policies" };
                    let path = format!("{kind}/{vhost}/{}", words.get(1).map_or("", String::as_str));
                    let mut policy = json!({ "pattern": words.get(2), "definition": definition });
                    for (flag, value) in flags {
                        policy[flag] = value.clone();
                    }
                    if words[0].starts_with("set") { ("PUT", path, policy) } else { ("DELETE", path, Json::Null) }
                }
                Order::Tool { .. } | Order::Kill { .. } | Order::Set { .. } => {
                    return failed("Warren does not have this command".to_owned());
                }
            };

            let body = if body.is_null() { String::new() } else { body.to_string() };
            let request = Request::Api { method: method.to_owned(), path: format!("/api/{path}"), body: body.into() };
            match send_request(platform, &[cluster_address(node)], &request, TIMEOUT).await {
                Ok(Reply::Api(..300, _)) => Answer::default(),
                Ok(Reply::Api(_, body)) => failed(String::from_utf8_lossy(&body).into_owned()),
                _ => failed("the management API did not answer".to_owned()),
            }
        })
    }

    fn take_log(&self) -> NodeLines {
        NodeLines::default()
    }
}
