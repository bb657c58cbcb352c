//! Compares where publishes and dead letters go.
//!
//! The definitions do not say which keys publishers use. So each binding that has gone gives a few example keys, and
//! both configurations route them. For example, `order.#` gives `order`, `order.any` and `order.any.any`. If that
//! binding becomes `order.*`, the first and the last key no longer reach its queue.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Json;

use super::{HostChange, Notices, Side};
use crate::{
    definitions::failures::{routing::Key, survey::is_plugin_type},
    topology::builtin_exchange_kind,
};

/// Stands for a word that no binding names.
const ANY_WORD: &str = "~any~";

/// A binding whose source and destination exist.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Binding<'a> {
    source: &'a str,
    is_to_exchange: bool,
    destination: &'a str,
    key: &'a str,
    /// Each argument with its value as JSON.
    arguments: BTreeSet<(&'a str, String)>,
}

/// The bindings of one virtual host.
struct Bindings<'a> {
    by_source: BTreeMap<&'a str, BTreeSet<Binding<'a>>>,
    bound_queues: BTreeSet<&'a str>,
}

struct RouteChange<'a, 'n> {
    change: &'a HostChange<'a>,
    old: Bindings<'a>,
    new: Bindings<'a>,
    /// The exchanges that other exchanges or queues fed.
    fed_exchanges: BTreeSet<&'a str>,
    /// The exchange and the key of each route that a queue named for its dead letters.
    letter_routes: BTreeSet<(&'a str, &'a str)>,
    notices: &'n mut Notices,
}

impl HostChange<'_> {
    pub(super) fn compare_routes(&self, notices: &mut Notices) {
        let old = Bindings::of(self.old);
        let mut fed_exchanges: BTreeSet<&str> =
            old.all().filter(|binding| binding.is_to_exchange).map(|binding| binding.destination).collect();
        fed_exchanges.extend(self.old.exported.exchanges.keys().filter_map(|name| self.old.alternate(name)));

        let mut letter_routes = BTreeSet::new();
        for queue in &self.old.host.queues {
            let exchange = queue.text("x-dead-letter-exchange");
            fed_exchanges.extend(exchange);
            letter_routes.extend(exchange.zip(queue.text("x-dead-letter-routing-key")));
        }

        let mut routes =
            RouteChange { change: self, old, new: Bindings::of(self.new), fed_exchanges, letter_routes, notices };
        routes.compare_dead_letters();
        routes.compare_bindings();
        routes.compare_exchanges();
    }
}

impl RouteChange<'_, '_> {
    fn compare_dead_letters(&mut self) {
        let HostChange { old, new, .. } = *self.change;
        let still_fed: BTreeSet<&str> = (0..new.host.queues.len()).flat_map(|it| new.letter_queues(it)).collect();

        for (index, queue) in new.host.queues.iter().enumerate() {
            let subject = self.change.quoted(&queue.name);
            let old_index = old.host.index_of(&queue.name);
            let before = old_index.map(|index| old.letter_queues(index)).unwrap_or_default();
            let was_whole = old_index.is_none_or(|index| old.host.dead_ends(index).is_empty());
            let had_route = old_index.is_some_and(|index| old.host.passes_on_dead_letters(index));
            let has_route = new.host.passes_on_dead_letters(index);

            if let Some(reason) = new.host.dead_ends(index).first().filter(|_| was_whole || had_route && !has_route) {
                self.notices.add(subject, format!("now has dead letters that reach no queue: {reason}"), true);
            } else if had_route && queue.text("x-dead-letter-exchange").is_none() {
                self.notices.add(subject, "no longer passes on its dead letters, so they reach no queue", true);
            }

            for name in before.difference(&new.letter_queues(index)).filter(|name| new.has_queue(name)) {
                let predicate = format!("no longer gets the dead letters of `{}`", queue.name);
                self.notices.add(self.change.quoted(name), predicate, !still_fed.contains(name));
            }
        }
    }

    fn compare_bindings(&mut self) {
        let gone: Vec<Binding<'_>> =
            self.old.all().filter(|it| !self.new.has(it) || self.has_new_type(it)).cloned().collect();
        for binding in &gone {
            let is_unbound = !binding.is_to_exchange && !self.new.bound_queues.contains(binding.destination);
            if is_unbound && self.change.new.has_queue(binding.destination) && !self.is_fed_by_name(binding) {
                let subject = self.change.quoted(binding.destination);
                self.notices.add(subject, "is no longer bound, so no exchange routes to it", true);
            } else if !self.follow(binding) && !self.new.has(binding) && self.has_destination(binding) {
                self.notices.add(
                    self.destination(binding),
                    format!("is no longer bound to {}", binding.describe()),
                    false,
                );
            }
        }

        let added = self.new.all().filter(|binding| !self.old.has(binding));
        let added: Vec<Binding<'_>> =
            added.filter(|it| it.is_to_exchange || self.change.old.has_queue(it.destination)).cloned().collect();
        for binding in &added {
            self.notices.add(self.destination(binding), format!("is now bound to {}", binding.describe()), false);
            self.check_diverted(binding);
        }
    }

    /// Reports the messages that a new binding takes from an alternate exchange, and that can then reach no queue.
    fn check_diverted(&mut self, binding: &Binding<'_>) {
        let HostChange { old, new, .. } = *self.change;
        let Binding { source, destination, .. } = *binding;
        if !binding.is_to_exchange || old.alternate(source).is_none() {
            return;
        }

        let keys = example_keys(new.kind(source).unwrap_or_default(), binding.key);
        for key in keys.iter().filter(|key| old.is_certain(source, key) && !new.is_certain(source, key)) {
            for queue in old.reached(source, key).difference(&new.reached(source, key)) {
                let predicate = format!(
                    "no longer gets the unroutable messages of `{source}`: the new binding to `{destination}` takes \
                     them, and they can then reach no queue"
                );
                self.notices.add(self.change.quoted(queue), predicate, true);
            }
        }
    }

    /// Returns whether the binding served dead letters, which now reach its queue through the default exchange.
    fn is_fed_by_name(&self, binding: &Binding<'_>) -> bool {
        let new = self.change.new;
        let is_fed = |index| new.letter_queues(index).contains(binding.destination);
        self.fed_exchanges.contains(binding.source) && (0..new.host.queues.len()).any(is_fed)
    }

    /// Reports the messages of a binding that no longer arrive. Returns whether there are any.
    fn follow(&mut self, binding: &Binding<'_>) -> bool {
        // The comparison of dead letters covers these routes, and that of the feeding exchange the others.
        let is_replaced = self.fed_exchanges.contains(binding.source) && self.change.new.kind(binding.source).is_none();
        if is_replaced || self.letter_routes.contains(&(binding.source, binding.key)) {
            return false;
        }

        let kind = self.change.old.kind(binding.source).unwrap_or_default();
        if kind == "headers" || is_plugin_type(kind) {
            // These exchanges do not route by the key alone, so the bindings are compared directly.
            let others = self.new.by_source.get(binding.source).into_iter().flatten();
            let others = others.filter(|it| it.destination == binding.destination);
            let is_covered = binding.alternatives().iter().all(|part| others.clone().any(|it| it.covers(part, kind)));
            let is_lost = (!is_covered || self.has_new_type(binding)) && self.has_destination(binding);
            if is_lost {
                let predicate = format!("no longer gets the messages of its binding to {}", binding.describe());
                self.notices.add(self.destination(binding), predicate, true);
            }
            return is_lost;
        }

        let mut keys = example_keys(kind, binding.key);
        if binding.is_to_exchange {
            keys.extend(self.keys_behind(binding.destination));
        }
        let messages = if kind == "fanout" { "the messages".to_owned() } else { format!("the key `{}`", binding.key) };
        self.route(binding.source, &keys, &messages)
    }

    /// Routes `keys` in both configurations. `messages` describes them. Returns whether any no longer arrives.
    fn route(&mut self, exchange: &str, keys: &BTreeSet<String>, messages: &str) -> bool {
        let HostChange { old, new, .. } = *self.change;
        let mut cut_off: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
        let mut ends_nowhere = false;
        for key in keys {
            let before = old.reached(exchange, key);
            let after = new.reached(exchange, key);
            ends_nowhere |= after.is_empty() && !before.is_empty();
            for queue in before.difference(&after).filter(|queue| new.has_queue(queue)) {
                cut_off.entry(*queue).or_default().push(key);
            }
        }

        for (queue, lost_keys) in &cut_off {
            let earlier_keys = keys.iter().filter(|key| old.reached(exchange, key).contains(queue)).count();
            let example = lost_keys.iter().find(|key| !key.is_empty()).filter(|_| lost_keys.len() < earlier_keys);
            let example = example.map(|key| format!(", such as `{}`", key.replace(ANY_WORD, "x"))).unwrap_or_default();
            let part = if lost_keys.len() < earlier_keys { "all of " } else { "" };
            let rest = if ends_nowhere { ", and that route now ends nowhere" } else { "" };
            let predicate = format!("no longer gets {part}{messages} from `{exchange}`{example}{rest}");
            self.notices.add(self.change.quoted(queue), predicate, true);
        }
        if ends_nowhere && cut_off.is_empty() {
            self.notices.add(self.exchange(exchange), format!("now routes {messages} to no queue"), true);
        }
        ends_nowhere || !cut_off.is_empty()
    }

    /// Returns example keys for the earlier bindings of `first`, and of the exchanges behind it.
    fn keys_behind(&self, first: &str) -> BTreeSet<String> {
        let mut keys = BTreeSet::from([ANY_WORD.to_owned()]);
        let mut visited = BTreeSet::from([first]);
        let mut pending = vec![first];
        while let Some(exchange) = pending.pop() {
            let kind = self.change.old.kind(exchange).unwrap_or_default();
            let mut next = Vec::from_iter(self.change.old.alternate(exchange));
            for binding in self.old.by_source.get(exchange).into_iter().flatten() {
                keys.extend(example_keys(kind, binding.key));
                next.extend(binding.is_to_exchange.then_some(binding.destination));
            }
            pending.extend(next.into_iter().filter(|name| visited.insert(name)));
        }
        keys
    }

    fn compare_exchanges(&mut self) {
        let HostChange { old, new, .. } = *self.change;
        for name in old.exported.exchanges.keys().filter(|name| new.kind(name).is_none()) {
            self.notices.add(self.exchange(name), "was removed", false);
        }

        for (name, entry) in &new.exported.exchanges {
            let subject = self.exchange(name);
            let Some(earlier) = old.exported.exchanges.get(name) else {
                self.notices.add(subject, "is new", false);
                continue;
            };

            if let Some((before, after)) = old.kind(name).zip(new.kind(name)).filter(|(before, after)| before != after)
            {
                self.notices.add(subject.clone(), format!("is now of the type {after}, and was {before}"), false);
            }

            let is_for_publishers = !self.fed_exchanges.contains(name.as_str());
            for (field, value, predicate, is_harmful) in [
                ("durable", false, "is no longer durable, so a restart deletes its bindings", true),
                ("auto_delete", true, "is now deleted with its last binding", false),
                ("internal", true, "is now internal, so it refuses publishers", is_for_publishers),
            ] {
                if entry[field] == value && earlier[field] != value {
                    self.notices.add(subject.clone(), predicate, is_harmful);
                }
            }

            let before = old.alternate(name);
            let after = new.alternate(name);
            if before == after {
                continue;
            }
            if let Some(alternate) = before {
                self.route(name, &self.keys_behind(alternate), "the unroutable messages");
            }
            let predicate = after.map(|alternate| format!("now has the alternate exchange `{alternate}`"));
            self.notices.add(subject, predicate.unwrap_or("no longer has an alternate exchange".to_owned()), false);
        }
    }

    fn has_new_type(&self, binding: &Binding<'_>) -> bool {
        self.change.old.kind(binding.source) != self.change.new.kind(binding.source)
    }

    fn has_destination(&self, binding: &Binding<'_>) -> bool {
        self.change.new.has_destination(binding)
    }

    fn destination(&self, binding: &Binding<'_>) -> String {
        if binding.is_to_exchange {
            self.exchange(binding.destination)
        } else {
            self.change.quoted(binding.destination)
        }
    }

    fn exchange(&self, name: &str) -> String {
        format!("the exchange {}", self.change.quoted(name))
    }
}

impl<'a> Side<'a> {
    fn has_queue(self, name: &str) -> bool {
        self.exported.queues.contains_key(name)
    }

    fn has_destination(self, binding: &Binding<'_>) -> bool {
        if binding.is_to_exchange {
            self.kind(binding.destination).is_some()
        } else {
            self.has_queue(binding.destination)
        }
    }

    /// Returns the type of an exchange, if it exists.
    fn kind(self, exchange: &str) -> Option<&'a str> {
        match self.exported.exchanges.get(exchange) {
            Some(entry) => Some(entry["type"].as_str().unwrap_or("direct")),
            None => builtin_exchange_kind(exchange).map(|kind| kind.name()),
        }
    }

    /// Returns the alternate of an exchange, if both exist.
    fn alternate(self, exchange: &str) -> Option<&'a str> {
        self.host.router.alternate(exchange).filter(|name| self.host.router.has_exchange(name))
    }

    fn reached(self, exchange: &str, key: &str) -> BTreeSet<&'a str> {
        let route = self.host.router.route(exchange, &Key::Known(key.to_owned()));
        route.queues.iter().map(|index| self.host.queues[*index].name.as_str()).collect()
    }

    fn is_certain(self, exchange: &str, key: &str) -> bool {
        self.host.router.route(exchange, &Key::Known(key.to_owned())).is_certain
    }

    /// Returns the queues that get the dead letters of a queue directly.
    fn letter_queues(self, queue: usize) -> BTreeSet<&'a str> {
        let next = &self.host.paths[queue][&queue].queues;
        next.iter().map(|index| self.host.queues[*index].name.as_str()).collect()
    }
}

impl<'a> Bindings<'a> {
    fn of(side: Side<'a>) -> Self {
        let mut bindings = Self { by_source: BTreeMap::new(), bound_queues: BTreeSet::new() };
        for binding in side.exported.bindings.iter().map(Binding::read) {
            if side.kind(binding.source).is_none() || !side.has_destination(&binding) {
                continue;
            }
            bindings.bound_queues.extend((!binding.is_to_exchange).then_some(binding.destination));
            bindings.by_source.entry(binding.source).or_default().insert(binding);
        }
        bindings
    }

    fn all(&self) -> impl Iterator<Item = &Binding<'a>> {
        self.by_source.values().flatten()
    }

    fn has(&self, binding: &Binding<'a>) -> bool {
        self.by_source.get(binding.source).is_some_and(|own| own.contains(binding))
    }
}

impl<'a> Binding<'a> {
    fn read(entry: &'a Json) -> Self {
        let text = |field: &str| entry[field].as_str().unwrap_or_default();
        let arguments = entry["arguments"].as_object().into_iter().flatten();
        Self {
            source: text("source"),
            is_to_exchange: entry["destination_type"] == "exchange",
            destination: text("destination"),
            key: text("routing_key"),
            arguments: arguments.map(|(name, value)| (name.as_str(), value.to_string())).collect(),
        }
    }

    /// Returns a phrase such as `` `events` with the key `order.*` ``.
    fn describe(&self) -> String {
        let arguments: Vec<String> = self.arguments.iter().map(|(name, value)| format!("{name} = {value}")).collect();
        match self.key {
            "" if arguments.is_empty() => format!("`{}`", self.source),
            "" => format!("`{}` with `{}`", self.source, arguments.join(", ")),
            key => format!("`{}` with the key `{key}`", self.source),
        }
    }

    /// Returns whether it takes every message that `other` took, on a headers exchange or on that of a plugin. `other`
    /// must need all of its headers.
    fn covers(&self, other: &Self, kind: &str) -> bool {
        if kind != "headers" {
            // For a hash exchange, the key is only a weight.
            return kind.ends_with("-hash") || self.key == other.key || self.key == "#";
        }

        let own = self.conditions();
        let others = other.conditions();
        if self.needs_one_header() { !own.is_disjoint(&others) } else { own.is_subset(&others) }
    }

    /// Returns a binding for each header of `x-match = any`. Several new bindings can replace it together.
    fn alternatives(&self) -> Vec<Self> {
        if !self.needs_one_header() {
            return vec![self.clone()];
        }
        let with_only = |condition: &(&'a str, String)| Self { arguments: [condition.clone()].into(), ..self.clone() };
        self.conditions().into_iter().map(with_only).collect()
    }

    fn conditions(&self) -> BTreeSet<&(&'a str, String)> {
        self.arguments.iter().filter(|(name, _)| *name != "x-match").collect()
    }

    fn needs_one_header(&self) -> bool {
        self.arguments.iter().any(|(name, value)| *name == "x-match" && value.starts_with("\"any"))
    }
}

/// Returns keys that match a binding. In a topic pattern, `#` stands for no word, for one and for two.
fn example_keys(kind: &str, binding_key: &str) -> BTreeSet<String> {
    match kind {
        "fanout" | "headers" => BTreeSet::from([ANY_WORD.to_owned()]),
        "topic" => {
            let with_words = |count: usize| {
                let words = binding_key.split('.').flat_map(|word| match word {
                    "#" => vec![ANY_WORD; count],
                    "*" => vec![ANY_WORD],
                    other => vec![other],
                });
                Vec::from_iter(words).join(".")
            };
            [0, 1, 2].map(with_words).into()
        }
        _ => BTreeSet::from([binding_key.to_owned()]),
    }
}
