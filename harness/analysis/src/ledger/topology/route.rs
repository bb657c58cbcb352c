//! Routes a message through the topology as it was at the time. The simulation's reference router matches the bindings.

use std::collections::BTreeMap;

use ferret_events::QueueId;
use ferret_scenario::{ExchangeKind, binding_matches};
use serde_json::Value;

use super::{Certainty, Destination, ExchangeRules, ExchangeSpec, Subscribers, Topology, Window};
use crate::ledger::{
    message::Table,
    recording::{Address, DIRECT_REPLY, Name},
};

#[derive(Default)]
pub struct Route {
    pub queues: BTreeMap<QueueId, Certainty>,
    /// The message passes an exchange whose type is unknown, or is that of a plugin.
    pub is_incomplete: bool,
    pub may_use_headers: bool,
    /// The message passes a delayed exchange.
    pub delays: bool,
}

impl Topology<'_> {
    /// The queues that get a message which `exchange` routes at some time within `window`.
    pub fn route(&self, exchange: &Name, keys: &[&str], headers: &Table, window: Window) -> Route {
        let mut route = Route::default();
        let mut visited = BTreeMap::new();
        let mut open = vec![(Destination::Exchange(exchange.clone()), Certainty::Certain)];
        while let Some((destination, certainty)) = open.pop() {
            if visited.get(&destination) >= Some(&certainty) {
                continue;
            }
            let next = match &destination {
                Destination::Queue(queue) => {
                    route.queues.insert(*queue, certainty);
                    Vec::new()
                }
                Destination::Exchange(default) if default.name.is_empty() => {
                    keys.iter().filter_map(|key| self.queue_named(default, key, window)).collect()
                }
                Destination::Exchange(name) => self.destinations(name, keys, headers, window, &mut route),
            };
            visited.insert(destination, certainty);
            open.extend(next.into_iter().map(|(to, own)| (to, certainty.min(own))));
        }
        route
    }

    fn queue_named(&self, default: &Name, key: &str, window: Window) -> Option<(Destination, Certainty)> {
        if key.starts_with(DIRECT_REPLY) {
            // Direct replies are at-most-once.
            return Some((
                Destination::Queue(self.recording.find_queue(&default.sibling(DIRECT_REPLY))?),
                Certainty::Racing,
            ));
        }
        let queue = self.recording.find_queue(&default.sibling(key))?;
        Some((Destination::Queue(queue), self.queues[queue.0 as usize].lifetimes.during(window)?))
    }

    fn destinations(
        &self,
        name: &Name,
        keys: &[&str],
        headers: &Table,
        window: Window,
        route: &mut Route,
    ) -> Vec<(Destination, Certainty)> {
        let rules = self.exchange_rules(name, window);
        if rules.is_none() && self.knows_all_exchanges {
            return Vec::new();
        }
        let is_plugin = rules.as_ref().is_some_and(|rules| rules.kind.is_none());
        let ExchangeRules { kind, delays, alternate } = rules.unwrap_or_default();
        route.delays |= delays;
        route.is_incomplete |= kind.is_none();
        route.may_use_headers |= kind.is_none_or(|kind| kind == ExchangeKind::Headers);
        let bindings = self.exchanges.get(name).filter(|_| !is_plugin).map(|exchange| &exchange.bindings);
        let candidates: Vec<_> = match kind {
            Some(ExchangeKind::Direct) | None => keys.iter().filter_map(|key| bindings?.get_key_value(*key)).collect(),
            _ => bindings.into_iter().flatten().collect(),
        };
        let mut found = Vec::new();
        for (pattern, bound) in candidates {
            found.extend(bound.iter().filter_map(|((to, _), index)| {
                let certainty = self.bindings[*index].during(window)?;
                let arguments = self.bindings[*index].value(0)?;
                // With an equal key and matching headers, every standard type routes the message.
                let kind = kind.unwrap_or(ExchangeKind::Headers);
                keys.iter().any(|key| matches(kind, pattern, arguments, key, headers)).then(|| (to.clone(), certainty))
            }));
        }
        if let Some(alternate) =
            alternate.filter(|_| found.iter().all(|(_, certainty)| *certainty != Certainty::Certain))
        {
            let certainty = match found.is_empty() && kind.is_some() {
                true if self.has_definitions => Certainty::Certain,
                // A binding that Ferret does not know may have taken the message.
                true => Certainty::Unobserved,
                false => Certainty::Racing,
            };
            found.push((Destination::Exchange(alternate), certainty));
        }
        found
    }

    fn exchange_rules(&self, name: &Name, window: Window) -> Option<ExchangeRules> {
        if let Some(kind @ ("direct" | "fanout" | "topic" | "headers" | "match")) = name.name.strip_prefix("amq.") {
            return Some(
                self.policies.exchange(name, &ExchangeSpec { kind: kind.to_owned(), arguments: Table::new() }),
            );
        }
        let lifetimes = &self.exchanges.get(name)?.lifetimes;
        lifetimes.during(window).and(lifetimes.value(window.latest)).cloned()
    }

    /// The subscribers that an unroutable message missed. `None` if the exchange's bindings are not known.
    pub(crate) fn subscribers(&self, Address { exchange, key }: &Address, window: Window) -> Option<Subscribers> {
        let is_temporary = |queue| self.rules(queue, window.earliest).is_temporary();
        if exchange.name.is_empty() {
            let is_reply =
                key.starts_with("amq.") || self.recording.find_queue(&exchange.sibling(key)).is_some_and(is_temporary);
            return Some(if is_reply { Subscribers::Gone } else { Subscribers::Permanent });
        }
        let bindings =
            self.exchanges.get(exchange).into_iter().flat_map(|exchange| exchange.bindings.values().flatten());
        let present = bindings.filter(|(_, index)| self.bindings[**index].during(window) == Some(Certainty::Certain));
        let kinds = present.map(|((to, _), _)| match to {
            Destination::Queue(queue) if is_temporary(*queue) => Subscribers::Temporary,
            _ => Subscribers::Permanent,
        });
        kinds.max().or(match self.exchange_rules(exchange, window) {
            Some(_) => Some(Subscribers::None),
            // The exchange does not exist, which is never intended.
            None => self.has_definitions.then_some(Subscribers::Permanent),
        })
    }
}

fn matches(kind: ExchangeKind, pattern: &str, arguments: &Table, key: &str, headers: &Table) -> bool {
    let mode = arguments.get("x-match").and_then(Value::as_str).unwrap_or("all");
    let is_ignored = |name: &str| name.starts_with("x-") && !mode.ends_with("-with-x");
    let counts = |name: &str| name != "x-match" && !is_ignored(name);
    let wanted = arguments.iter().filter(|(name, _)| counts(name));
    let hits = wanted.map(|(name, wanted)| headers.get(name).is_some_and(|value| wanted.is_null() || value == wanted));
    binding_matches(kind, pattern, key, mode.starts_with("any"), hits)
}
