//! Compares the shovels and the federation links. Their URIs are secret, so only their queues and exchanges count.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::Notices;
use crate::definitions::left_out;

/// The keys that say which messages a link takes, and where it puts them.
const ENDS: [&str; 10] = [
    "src-queue",
    "src-exchange",
    "src-exchange-key",
    "src-address",
    "dest-queue",
    "dest-exchange",
    "dest-exchange-key",
    "dest-address",
    "queue",
    "exchange",
];
/// A shovel with another value than `never` deletes itself when its work is done.
const LIFETIME: &str = "src-delete-after";

struct Link<'a> {
    /// Such as ``the shovel `out` ``.
    subject: String,
    item: &'a Json,
    ack_mode: &'a str,
}

/// Returns the part of a parameter that the comparison needs, if it is a link.
pub(in super::super) fn without_secrets(item: &Json) -> Option<Json> {
    let mut value = json!({ "ack-mode": left_out::ack_mode(item)? });
    for key in ENDS.into_iter().chain([LIFETIME]).filter(|key| !item["value"][key].is_null()) {
        value[key] = item["value"][key].clone();
    }
    Some(json!({ "vhost": item["vhost"], "component": item["component"], "name": item["name"], "value": value }))
}

/// `old` and `new` are whole definitions.
pub(super) fn compare(old: &Json, new: &Json, notices: &mut Notices) {
    let before = links(old);
    let after = links(new);

    for (key, link) in &after {
        let mode = link.ack_mode;
        let earlier = before.get(key).or_else(|| before.values().find(|it| it.has_route_of(link)));
        let predicate = match before.get(key) {
            Some(earlier) if earlier.ack_mode == mode => continue,
            Some(earlier) => format!("now has the ack mode `{mode}`, and had `{}`", earlier.ack_mode),
            None => format!("is new, with the ack mode `{mode}`"),
        };

        if left_out::is_risky(mode) && !earlier.is_some_and(|it| left_out::is_risky(it.ack_mode)) {
            notices.add(link.subject.clone(), format!("{predicate}: a failure can lose its messages"), true);
        } else {
            notices.add(link.subject.clone(), predicate, false);
        }
    }

    for (key, link) in &before {
        let change = match after.get(key) {
            Some(now) if now.has_route_of(link) => continue,
            Some(now) => format!("now has {}", now.ends_unlike(link)),
            None => "was removed".to_owned(),
        };

        if link.is_needed_in(new, old) && !after.values().any(|it| it.has_route_of(link)) {
            notices.add(link.subject.clone(), format!("{change}, so its messages no longer go where they did"), true);
        } else {
            notices.add(link.subject.clone(), change, false);
        }
    }
}

/// Returns each link by its virtual host and its subject.
fn links(file: &Json) -> BTreeMap<(&str, String), Link<'_>> {
    let mut links = BTreeMap::new();
    for item in file["parameters"].as_array().into_iter().flatten() {
        let Some(ack_mode) = left_out::ack_mode(item) else { continue };
        let subject = left_out::describe_parameter(item);
        links.insert((item["vhost"].as_str().unwrap_or_default(), subject.clone()), Link { subject, item, ack_mode });
    }
    links
}

impl Link<'_> {
    fn has_route_of(&self, other: &Self) -> bool {
        let is_same_kind = ["vhost", "component"].iter().all(|key| self.item[key] == other.item[key]);
        is_same_kind && ENDS.iter().all(|key| self.item["value"][key] == other.item["value"][key])
    }

    /// Returns a phrase such as `` `dest-queue` "b" (it was "a") ``.
    fn ends_unlike(&self, earlier: &Self) -> String {
        let phrase = |key: &str| match [self, earlier].map(|link| &link.item["value"][key]) {
            [now, before] if now == before => None,
            [Json::Null, before] => Some(format!("no `{key}` (it was {before})")),
            [now, Json::Null] => Some(format!("`{key}` {now}")),
            [now, before] => Some(format!("`{key}` {now} (it was {before})")),
        };
        Vec::from_iter(ENDS.into_iter().filter_map(phrase)).join(" and ")
    }

    /// A shovel is not needed once its work is done, or once its source was removed with it.
    fn is_needed_in(&self, new: &Json, old: &Json) -> bool {
        let value = &self.item["value"];
        let has_source = |file: &Json| {
            let mut queues = file["queues"].as_array().into_iter().flatten();
            queues.any(|queue| queue["name"] == value["src-queue"])
        };
        let is_lasting = value[LIFETIME].is_null() || value[LIFETIME] == "never";
        is_lasting && (has_source(new) || !has_source(old))
    }
}
