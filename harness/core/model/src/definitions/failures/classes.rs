//! Sorts the queues of a definitions file by their effective settings.
//!
//! Queues with the same type, arguments and policy keys form one class, across virtual hosts. Names do not count, such
//! as that of a dead-letter exchange or its routing key. Queues with accepted cells form separate classes, so that
//! accepting one queue does not excuse a similar one.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Json;
use warren_collections::{CollectTree, SharedSort};

use super::{AcceptedCells, PlanError, Request};
use crate::definitions::broker::{VhostDefinitions, queue_type};

/// Arguments that only name or place something. The type is compared separately.
const IGNORED_ARGUMENTS: [&str; 4] =
    ["x-queue-type", "x-dead-letter-routing-key", "x-queue-leader-locator", "x-queue-master-locator"];

/// The queues of one class.
pub(super) struct Candidate<'a> {
    pub(super) queue: &'a str,
    pub(super) members: Vec<String>,
    pub(super) settings: Vec<String>,
    pub(super) accepted: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct Sorted<'a> {
    /// By the index of the virtual host and by the accepted failures. An accepted violation could hide another one in
    /// the same run, so such queues have their own runs.
    pub(super) candidates: BTreeMap<(usize, BTreeSet<String>), Vec<Candidate<'a>>>,
    pub(super) untested: BTreeMap<String, Vec<String>>,
}

pub(super) fn sort<'a>(vhosts: &'a [VhostDefinitions], request: Request<'_>) -> Result<Sorted<'a>, PlanError> {
    check_names(vhosts, request)?;
    let patterns: Vec<_> = request.accepted.iter().map(|it| AcceptedCells::compile(it.pattern.as_deref()?)).collect();
    let mut unmatched: BTreeSet<&String> = request.accepted.iter().filter_map(|it| it.pattern.as_ref()).collect_set();
    let selected: Option<BTreeSet<&String>> = request.queues.map(|queues| queues.iter().collect_set());

    // The largest virtual host comes first, so that few others need runs of their own.
    let mut order: Vec<usize> = (0..vhosts.len()).collect();
    order.shared_sort_by_key(|index| std::cmp::Reverse(vhosts[*index].queues.len()));

    let mut sorted = Sorted::default();
    let mut classes: BTreeMap<_, (usize, Candidate<'a>)> = BTreeMap::new();
    for index in order {
        let broker = &vhosts[index];
        for (name, item) in &broker.queues {
            let mut accepted = BTreeSet::new();
            for (cells, pattern) in request.accepted.iter().zip(&patterns) {
                let is_matched = pattern.as_ref().is_some_and(|pattern| pattern.is_match(name).unwrap_or(false));
                unmatched.retain(|other| !is_matched || Some(*other) != cells.pattern.as_ref());
                if is_matched || cells.queues.contains(name) {
                    accepted.extend(cells.failures.iter().cloned());
                }
            }

            let label = if vhosts.len() == 1 { name.clone() } else { format!("{name} in {}", broker.vhost) };
            let is_selected = request.vhost.is_none_or(|vhost| vhost == broker.vhost)
                && selected.as_ref().is_none_or(|selected| selected.contains(name));
            let unselected = (!is_selected).then(|| "the policy selects other queues".to_owned());
            if let Some(reason) = unselected.or_else(|| obstacle(item)) {
                sorted.untested.entry(reason).or_default().push(label);
                continue;
            }

            let settings = settings(broker, item);
            let key = (queue_type(item).unwrap_or("classic"), settings.clone(), accepted.clone());
            let class = (index, Candidate { queue: name, members: Vec::new(), settings, accepted });
            classes.entry(key).or_insert(class).1.members.push(label);
        }
    }
    if let Some(pattern) = unmatched.first() {
        return Err(PlanError::UnmatchedPattern((*pattern).clone()));
    }

    for (vhost, candidate) in classes.into_values() {
        sorted.candidates.entry((vhost, candidate.accepted.clone())).or_default().push(candidate);
    }
    Ok(sorted)
}

fn check_names(vhosts: &[VhostDefinitions], request: Request<'_>) -> Result<(), PlanError> {
    if vhosts.is_empty() {
        return Err(PlanError::NoQueues);
    }
    if let Some(unknown) = request.vhost.filter(|wanted| vhosts.iter().all(|it| it.vhost != *wanted)) {
        return Err(PlanError::UnknownVhost(unknown.to_owned()));
    }

    let mut named = request.queues.into_iter().flatten().chain(request.accepted.iter().flat_map(|it| &it.queues));
    match named.find(|name| vhosts.iter().all(|vhost| !vhost.queues.contains_key(*name))) {
        Some(unknown) => Err(PlanError::UnknownQueue(unknown.clone())),
        None => Ok(()),
    }
}

/// Returns why a queue of this kind is never tested.
pub(super) fn obstacle(item: &Json) -> Option<String> {
    let reason = match queue_type(item) {
        Some("stream") => "the built-in clients cannot read a stream",
        Some(other) if other != "classic" && other != "quorum" => return Some(format!("the type is `{other}`")),
        _ if item["durable"] == false => "a transient queue loses all messages when its node stops",
        _ if item["auto_delete"] == true || item["exclusive"] == true => {
            "an auto-delete or exclusive queue loses all messages when its consumers disconnect"
        }
        _ => return None,
    };
    Some(reason.to_owned())
}

/// Returns the effective settings of a queue, without names.
fn settings(broker: &VhostDefinitions, item: &Json) -> Vec<String> {
    let (arguments, _) = broker.queue_arguments(item);
    let relevant = arguments.iter().filter(|(key, _)| !IGNORED_ARGUMENTS.contains(&key.as_str()));
    let describe = |(key, value): (&String, &Json)| {
        let key = key.strip_prefix("x-").unwrap_or(key);
        match value {
            _ if key == "dead-letter-exchange" => key.to_owned(),
            Json::String(text) => format!("{key} {text}"),
            other => format!("{key} {other}"),
        }
    };
    let sorted: BTreeSet<String> = relevant.map(describe).collect_set();
    sorted.into_iter().collect()
}
