//! Exchanges: their declarations, their bindings, and how messages are matched against the bindings.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
pub use warren_protocol::ExchangeKind;

use super::{
    Arguments, Named, Refusal, Value, delay,
    headers::Headers,
    split,
    topic::Topics,
    trie::{ROOT, Trie},
};

/// The argument that names the exchange that receives messages that match no binding.
pub const ALTERNATE_EXCHANGE: &str = "alternate-exchange";

/// The declared properties of an exchange. All metadata is replicated and durable, so `durable` is stored only to check
/// redeclarations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExchangeSpec {
    pub kind: ExchangeKind,
    pub durable: bool,
    /// The exchange is deleted when its last binding is removed.
    pub auto_delete: bool,
    /// Clients cannot publish to the exchange. It receives messages only from other exchanges.
    pub internal: bool,
    pub arguments: Arguments,
}

impl ExchangeSpec {
    /// Returns the spec of a durable exchange with no other flags or arguments.
    pub fn durable(kind: ExchangeKind) -> Self {
        Self { kind, durable: true, auto_delete: false, internal: false, arguments: Arguments::new() }
    }

    /// Sets the exchange kind from `type_name` and validates the declaration.
    ///
    /// # Errors
    /// Returns 503 for an unknown type, and 406 for invalid arguments.
    pub(crate) fn declared(self, name: &str, type_name: &str) -> Result<Self, Refusal> {
        let kind = ExchangeKind::from_name(delay::routing_type(type_name, &self.arguments)?)?;
        let spec = Self { kind, ..self };
        spec.check(name, type_name)?;
        Ok(spec)
    }

    /// Checks that this redeclaration is equivalent to `current`.
    ///
    /// # Errors
    /// Returns 406 with RabbitMQ's text for the first difference.
    pub(crate) fn equivalent(&self, name: &str, current: &Self) -> Result<(), Refusal> {
        let types = (self.type_name(), current.type_name());
        if types.0 != types.1 {
            return Err(Refusal::inequivalent("type", "exchange", name, types.0, types.1));
        }
        Refusal::compare_argument(delay::INNER_TYPE, "exchange", name, &self.arguments, &current.arguments)?;
        let flags = [
            ("durable", self.durable, current.durable),
            ("auto_delete", self.auto_delete, current.auto_delete),
            ("internal", self.internal, current.internal),
        ];
        if let Some((flag, received, current)) = flags.into_iter().find(|(_, received, current)| received != current) {
            return Err(Refusal::inequivalent(flag, "exchange", name, received, current));
        }
        Refusal::compare_argument(ALTERNATE_EXCHANGE, "exchange", name, &self.arguments, &current.arguments)
    }

    /// Validates the known arguments. Unknown arguments are ignored, as in RabbitMQ.
    fn check(&self, name: &str, type_name: &str) -> Result<(), Refusal> {
        let wrong = |argument: &str, reason: &str| {
            let text = format!("invalid arg '{argument}' for exchange {}: {reason}", Named(name));
            Err(Refusal::precondition_failed(text))
        };
        if self.arguments.get(ALTERNATE_EXCHANGE).is_some_and(|value| value.as_text().is_none()) {
            return wrong(ALTERNATE_EXCHANGE, "not a name");
        }
        if self.is_delayed() && type_name != delay::TYPE {
            return wrong(delay::INNER_TYPE, "only an exchange of type x-delayed-message has it");
        }
        Ok(())
    }

    /// Returns the arguments as the client declared them, without the virtual host prefix on the alternate exchange.
    pub(crate) fn declared_arguments(&self) -> Arguments {
        let mut arguments = self.arguments.clone();
        if let Some(alternate) = self.alternate() {
            arguments.insert(ALTERNATE_EXCHANGE.to_owned(), Value::text(split(alternate).1));
        }
        arguments
    }

    /// Returns the declared alternate exchange, which receives messages that match no binding.
    pub(crate) fn alternate(&self) -> Option<&str> {
        self.arguments.get(ALTERNATE_EXCHANGE).and_then(super::Value::as_text)
    }
}

/// The destination of a binding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Destination {
    Queue(String),
    Exchange(String),
}

impl Destination {
    pub fn name(&self) -> &str {
        match self {
            Self::Queue(name) | Self::Exchange(name) => name,
        }
    }
}

/// A binding of an exchange. Bindings sort by destination first, so all bindings to one destination are adjacent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Binding {
    pub to: Destination,
    pub routing_key: String,
    pub arguments: Arguments,
}

#[derive(Clone, Debug)]
pub struct Exchange {
    pub spec: ExchangeSpec,
    /// The alternate exchange set by a policy.
    pub(super) policy_alternate: Option<String>,
    bindings: BTreeSet<Binding>,
    index: Index,
}

/// The lookup structure for an exchange's bindings. Destinations are reference-counted, because bindings can differ in
/// their arguments alone.
#[derive(Clone, Debug)]
enum Index {
    /// A trie of depth 1, keyed by routing key.
    Direct(Trie<String>),
    /// A trie with all destinations at the root.
    Fanout(Trie<()>),
    Topic(Topics),
    Headers(Headers),
}

impl Exchange {
    pub(super) fn new(spec: ExchangeSpec) -> Self {
        let index = match spec.kind {
            ExchangeKind::Direct => Index::Direct(Trie::default()),
            ExchangeKind::Topic => Index::Topic(Topics::default()),
            ExchangeKind::Fanout => Index::Fanout(Trie::default()),
            ExchangeKind::Headers => Index::Headers(Headers::default()),
        };
        Self { spec, policy_alternate: None, bindings: BTreeSet::new(), index }
    }

    /// Returns the effective alternate exchange. The declaration takes precedence over a policy.
    pub(super) fn alternate(&self) -> Option<&str> {
        self.spec.alternate().or(self.policy_alternate.as_deref())
    }

    pub fn bindings(&self) -> &BTreeSet<Binding> {
        &self.bindings
    }

    /// Adds a binding and returns whether it is new.
    pub(super) fn bind(&mut self, binding: &Binding) -> bool {
        let new = self.bindings.insert(binding.clone());
        if new {
            self.add_to_index(binding);
        }
        new
    }

    /// Adds a binding to the index. Called once per binding, except by a planted bug.
    pub(super) fn add_to_index(&mut self, binding: &Binding) {
        let Binding { to, routing_key, arguments } = binding;
        match &mut self.index {
            Index::Direct(keys) => keys.add([routing_key.clone()], to),
            Index::Fanout(all) => all.add([], to),
            Index::Topic(topics) => topics.add(routing_key, to),
            Index::Headers(conditions) => conditions.add(arguments, to),
        }
    }

    /// Removes a binding and returns whether it existed.
    pub(super) fn unbind(&mut self, binding: &Binding) -> bool {
        let known = self.bindings.remove(binding);
        if known {
            let Binding { to, routing_key, arguments } = binding;
            match &mut self.index {
                Index::Direct(keys) => keys.remove([routing_key.clone()], to),
                Index::Fanout(all) => all.remove([], to),
                Index::Topic(topics) => topics.remove(routing_key, to),
                Index::Headers(conditions) => conditions.remove(arguments, to),
            }
        }
        known
    }

    /// The bindings that lead to `to`.
    pub(super) fn bindings_to(&self, to: &Destination) -> Vec<Binding> {
        let first = Binding { to: to.clone(), routing_key: String::new(), arguments: Arguments::new() };
        self.bindings.range(first..).take_while(|binding| binding.to == *to).cloned().collect()
    }

    /// Returns all bindings that share a routing key with a binding to `to`. Used only by a planted bug.
    #[cfg(feature = "planted-bugs")]
    pub(super) fn bindings_sharing_keys_with(&self, to: &Destination) -> Vec<Binding> {
        let keys: BTreeSet<String> = self.bindings_to(to).into_iter().map(|binding| binding.routing_key).collect();
        self.bindings.iter().filter(|binding| keys.contains(&binding.routing_key)).cloned().collect()
    }

    /// Returns the distinct destinations of the bindings that match these routing keys or headers.
    pub(super) fn matching<'a>(&'a self, routing_keys: &[&str], headers: &Arguments) -> BTreeSet<&'a Destination> {
        match &self.index {
            Index::Direct(keys) => {
                let places = routing_keys.iter().filter_map(|key| keys.node(ROOT).next.get(*key));
                places.flat_map(|place| keys.node(*place).destinations.keys()).collect()
            }
            Index::Topic(topics) => routing_keys.iter().flat_map(|key| topics.matching(key)).collect(),
            Index::Fanout(all) => all.node(ROOT).destinations.keys().collect(),
            Index::Headers(conditions) => conditions.matching(headers),
        }
    }
}
