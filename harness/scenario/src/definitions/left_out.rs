//! Names the entries of a definitions file that the tables of a scenario cannot hold.
//!
//! Each result has the form `entry: reason`. None quotes the value of a parameter, which can have a password.

use serde_json::Value as Json;

use crate::{
    QueueKind,
    application::GUEST,
    rabbitmq::{ANY_RELEASE, DeadLetterStrategy, ExportedQueue, IDENTITY_PARAMETERS, ignored_strategy, policy::Policy},
};

/// A queue with a longer `expires` keeps it. A run rarely leaves a queue unused for so long.
const EXPIRES_MS_MIN: u64 = 3_600_000;

/// Returns the entries that belong to no single queue or exchange. `file` is an export of a whole cluster.
pub(super) fn of_vhost(file: &Json, vhost: &str) -> Vec<String> {
    let list = |name: &str| file[name].as_array().into_iter().flatten();
    let mut entries = Vec::new();

    let of_operator = list("parameters").filter(|item| item["component"] == "operator_policy");
    for item in list("policies").chain(of_operator).filter(|item| item["vhost"] == vhost) {
        if Policy::read(&item["name"], item.get("value").unwrap_or(item)).is_none() {
            entries.push(format!("the policy `{}`: Ferret cannot read its pattern", name_of(item)));
        }
    }
    entries.extend(parameters(file, vhost));
    for name in list("global_parameters").map(name_of).filter(|name| !IDENTITY_PARAMETERS.contains(name)) {
        entries.push(format!("the global parameter `{name}`: only one virtual host is imported"));
    }
    if list("users").any(|user| user["name"] != GUEST) {
        entries.push("the users and their permissions: the built-in clients log in as `guest`".to_owned());
    }
    entries
}

/// Returns the parameters of a virtual host, other than its operator policies.
pub(super) fn parameters(file: &Json, vhost: &str) -> Vec<String> {
    let mut entries = Vec::new();
    for item in file["parameters"].as_array().into_iter().flatten().filter(|item| item["vhost"] == vhost) {
        match item["component"].as_str() {
            None | Some("operator_policy") => {}
            Some("vhost-limits") => entries.push(format!("the limits of `{vhost}`: they could keep the clients out")),
            Some(_) => {
                let mode = ack_mode(item).map(|mode| format!(" (ack mode `{mode}`)")).unwrap_or_default();
                entries
                    .push(format!("{}{mode}: the checks cannot follow messages through it", describe_parameter(item)));
            }
        }
    }
    entries
}

/// Returns a phrase such as ``the shovel `to-archive` ``.
pub(super) fn describe_parameter(item: &Json) -> String {
    format!("the {} `{}`", item["component"].as_str().unwrap_or("parameter"), name_of(item))
}

/// Returns when a shovel or a federation link acks a message at its source. `None` for another parameter.
pub(super) fn ack_mode(item: &Json) -> Option<&str> {
    if item["component"] != "shovel" && item["component"] != "federation-upstream" {
        return None;
    }
    let stated = item["value"]["ack-mode"].as_str().filter(|mode| is_risky(mode));
    Some(stated.unwrap_or("on-confirm"))
}

/// Returns whether a link acks a message before its destination has confirmed it.
pub(super) fn is_risky(ack_mode: &str) -> bool {
    ack_mode == "no-ack" || ack_mode == "on-publish"
}

/// Returns a sentence for each link that can lose messages.
pub(super) fn risky_links(file: &Json) -> impl Iterator<Item = String> {
    file["parameters"].as_array().into_iter().flatten().filter_map(|item| {
        let mode = ack_mode(item).filter(|mode| is_risky(mode))?;
        let link = describe_parameter(item);
        Some(format!("{link} has the ack mode `{mode}`, so a failure can lose its messages. Use `on-confirm`"))
    })
}

/// Removes the keys that the nodes must not get from the queue `name`, and returns them together with those that
/// RabbitMQ ignores. `has_destination` says whether its dead-letter exchange or queue exists.
pub(super) fn of_queue(name: &str, queue: &mut ExportedQueue, kind: QueueKind, has_destination: bool) -> Vec<String> {
    let arguments = Json::from(queue.effective(kind, ANY_RELEASE));
    let mut entries = Vec::new();

    for key in ["federation-upstream", "federation-upstream-set"] {
        if queue.remove(key) {
            entries.push(format!("`{key}` of the queue `{name}`: a test cluster connects to no other broker"));
        }
    }
    if arguments["x-expires"].as_u64().is_some_and(|time| time <= EXPIRES_MS_MIN) {
        queue.remove("expires");
        entries.push(format!("`expires` of the queue `{name}`: the queue must last until the final drain"));
    }
    // A stream removes only whole segments, and no run fills one of the default size.
    let has_retention = !arguments["x-max-age"].is_null() || !arguments["x-max-length-bytes"].is_null();
    if has_retention && queue.remove("stream-max-segment-size-bytes") {
        entries
            .push(format!("`stream-max-segment-size-bytes` of the stream `{name}`: the final drain must read it all"));
    }
    if !has_destination && queue.remove("dead-letter-exchange") {
        queue.remove("dead-letter-routing-key");
        entries.push(format!("`dead-letter-exchange` of the queue `{name}`: its destination is not in the file"));
    }
    if arguments["x-dead-letter-strategy"] == DeadLetterStrategy::AtLeastOnce.name()
        && !queue.settings(kind, ANY_RELEASE).dead_letters_at_least_once
    {
        entries.push(ignored_strategy(name));
    }
    entries
}

fn name_of(item: &Json) -> &str {
    item["name"].as_str().unwrap_or_default()
}
