//! Sorts the queues into the rows of the table.
//!
//! Two queues share a row, also across virtual hosts, if they have the same type, replicas and effective settings, and
//! their dead letters pass between the same kinds of queue. Names do not count. The levels of a chain of delay queues
//! count as one kind. Queues with accepted cells get separate rows, so that accepting one does not excuse another.

use std::collections::{BTreeMap, BTreeSet};

use fancy_regex::Regex;

use super::{AcceptedCells, PlanError, Request, UntestedReason, export::Export, paths::Host};

/// A queue, by the index of its virtual host and its index there.
pub(super) type QueueIndex = (usize, usize);

/// The queues of one row.
pub(super) struct Candidate {
    /// The queue to test is first.
    pub(super) members: Vec<QueueIndex>,
    /// The names of the accepted failures.
    pub(super) accepted: BTreeSet<String>,
}

pub(super) struct Sorted {
    pub(super) candidates: Vec<Candidate>,
    /// The labels of the other queues.
    pub(super) untested: BTreeMap<UntestedReason, Vec<String>>,
    /// The label and the name of each durable queue that the gate policy requires a row for.
    pub(super) required: BTreeMap<String, String>,
    /// A number for each queue of each virtual host. Queues with equal settings have the same number.
    pub(super) kinds: Vec<Vec<usize>>,
}

/// All that two queues of a row have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Signature {
    accepted: BTreeSet<String>,
    kind: usize,
    /// The kind of each queue on the path that has a dead-letter exchange, with where its dead letters go.
    hops: BTreeSet<(usize, HopEnd)>,
    is_behind_plugin: bool,
    is_retry_queue: bool,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum HopEnd {
    Kind(usize),
    Nowhere,
    Unfollowed,
}

/// The entries of `accept-cells`, each with its compiled pattern.
pub(super) struct Acceptance<'a>(Vec<(&'a AcceptedCells, Option<Regex>)>);

impl<'a> Acceptance<'a> {
    pub(super) fn new(request: Request<'a>) -> Self {
        Self(request.accepted.iter().map(|it| (it, it.pattern.as_deref().and_then(AcceptedCells::compile))).collect())
    }

    /// Returns the names of the failures that are accepted for a queue.
    pub(super) fn of(&self, queue: &str) -> BTreeSet<String> {
        let mut accepted = BTreeSet::new();
        for (cells, pattern) in &self.0 {
            let is_matched = pattern.as_ref().is_some_and(|pattern| pattern.is_match(queue).unwrap_or(false));
            if is_matched || cells.queues.iter().any(|name| name == queue) {
                accepted.extend(cells.failures.iter().cloned());
            }
        }
        accepted
    }
}

pub(super) fn sort(export: &Export, hosts: &[Host], request: Request<'_>) -> Sorted {
    let kinds = number_kinds(hosts);
    let acceptance = Acceptance::new(request);
    let selected: Option<BTreeSet<&String>> = request.queues.map(|queues| queues.iter().collect::<BTreeSet<_>>());

    let mut untested: BTreeMap<UntestedReason, Vec<String>> = BTreeMap::new();
    let mut required = BTreeMap::new();
    let mut rows: BTreeMap<Signature, Vec<QueueIndex>> = BTreeMap::new();
    for (host_index, (host, exported)) in hosts.iter().zip(&export.hosts).enumerate() {
        for (name, entry) in &exported.queues {
            let is_selected = request.vhost.is_none_or(|vhost| vhost == host.name)
                && selected.as_ref().is_none_or(|selected| selected.contains(name));

            let mut accepted = acceptance.of(name);
            let may_lack_row = accepted.remove(super::UNTESTED);
            if is_selected && !may_lack_row && entry["durable"] != false {
                required.insert(export.label(&host.name, name), name.clone());
            }

            let found = match host.index_of(name) {
                _ if !is_selected => Err("the gate policy selects other queues"),
                Some(index) => host.queues[index].obstacle.map_or(Ok(index), Err),
                None => Err("a plugin provides its type"),
            };
            let index = match found {
                Ok(index) => index,
                Err(text) => {
                    let reason = UntestedReason { text: text.to_owned(), is_durable: entry["durable"] != false };
                    untested.entry(reason).or_default().push(export.label(&host.name, name));
                    continue;
                }
            };

            rows.entry(signature(host, &kinds[host_index], index, accepted)).or_default().push((host_index, index));
        }
    }

    let candidates = rows.into_iter().map(|(signature, mut members)| {
        // The shortest TTL drops the most, and the shortest path costs the least.
        members.sort_by_key(|&(host, queue)| {
            (hosts[host].queues[queue].number("x-message-ttl"), hosts[host].paths[queue].len())
        });
        Candidate { members, accepted: signature.accepted }
    });
    Sorted { candidates: candidates.collect(), untested, required, kinds }
}

fn number_kinds(hosts: &[Host]) -> Vec<Vec<usize>> {
    let describe = |host: &Host, index: usize| {
        let queue = &host.queues[index];
        let ttl = host.delay_levels.contains(&index).then_some("");
        (queue.kind, queue.replicas, queue.settings(ttl), queue.obstacle, queue.earlier.clone())
    };
    let described: Vec<Vec<_>> =
        hosts.iter().map(|host| (0..host.queues.len()).map(|index| describe(host, index)).collect()).collect();

    // The numbers follow the settings, so that the order of the rows does not depend on names.
    let numbers = described.iter().flatten().collect::<BTreeSet<_>>().into_iter().zip(0..).collect::<BTreeMap<_, _>>();
    described.iter().map(|host| host.iter().map(|kind| numbers[kind]).collect()).collect()
}

fn signature(host: &Host, kinds: &[usize], queue: usize, accepted: BTreeSet<String>) -> Signature {
    let mut hops = BTreeSet::new();
    for (source, hop) in &host.paths[queue] {
        let kind = kinds[*source];
        hops.extend(hop.queues.iter().map(|destination| (kind, HopEnd::Kind(kinds[*destination]))));
        if !hop.unroutable.is_empty() {
            hops.insert((kind, HopEnd::Nowhere));
        }
        if !hop.unfollowed.is_empty() {
            hops.insert((kind, HopEnd::Unfollowed));
        }
    }

    let is_behind_plugin = !host.router.inbound[queue].plugin_exchanges.is_empty();
    Signature { accepted, kind: kinds[queue], hops, is_behind_plugin, is_retry_queue: host.is_retry_queue(queue) }
}

/// Fails if the request names a virtual host or a queue that the file lacks.
pub(super) fn check_names(export: &Export, request: Request<'_>) -> Result<(), PlanError> {
    if let Some(unknown) = request.vhost.filter(|wanted| export.hosts.iter().all(|host| host.name != *wanted)) {
        return Err(PlanError::UnknownVhost(unknown.to_owned()));
    }

    let names: BTreeSet<&String> = export.hosts.iter().flat_map(|host| host.queues.keys()).collect();
    let mut named = request.queues.into_iter().flatten().chain(request.accepted.iter().flat_map(|it| &it.queues));
    if let Some(unknown) = named.find(|name| !names.contains(name)) {
        return Err(PlanError::UnknownQueue(unknown.clone()));
    }

    for text in request.accepted.iter().filter_map(|cells| cells.pattern.as_ref()) {
        let pattern = AcceptedCells::compile(text);
        if !pattern.is_some_and(|pattern| names.iter().any(|name| pattern.is_match(name).unwrap_or(false))) {
            return Err(PlanError::UnmatchedPattern(text.clone()));
        }
    }
    Ok(())
}
