//! The shell commands with which an operator makes a change on a running cluster.

use serde_json::Value as Json;
use warren_protocol::text::quoted;

use super::policies::exact_pattern;
use crate::definitions::failures::export::ExportedPolicy;

/// Returns the command that sets a policy, or an operator policy.
pub(in super::super) fn set_policy(vhost: &str, policy: &ExportedPolicy, is_of_operator: bool) -> String {
    let text = |value: &Json| quoted(&value.as_str().map_or_else(|| value.to_string(), str::to_owned)).to_string();
    format!(
        "rabbitmqctl set_{} --vhost={} --apply-to={} --priority={} -- {} {} {}",
        noun(is_of_operator),
        quoted(vhost),
        text(&policy.apply_to),
        text(&policy.priority),
        quoted(&policy.name),
        text(&policy.pattern),
        text(&policy.definition.clone().into()),
    )
}

pub(super) fn clear_policy(vhost: &str, name: &str, is_of_operator: bool) -> String {
    format!("rabbitmqctl clear_{} --vhost={} -- {}", noun(is_of_operator), quoted(vhost), quoted(name))
}

/// Returns the command that gives these quorum queues a replica on `node`, which is a word of the shell.
pub(in super::super) fn grow(node: &str, vhost: &str, queues: &[&str]) -> String {
    format!(
        "rabbitmq-queues grow {node} all --vhost-pattern={} --queue-pattern={}",
        quoted(&exact_pattern(&[vhost])),
        quoted(&exact_pattern(queues))
    )
}

fn noun(is_of_operator: bool) -> &'static str {
    if is_of_operator { "operator_policy" } else { "policy" }
}
