//! An exchange: what was declared, what is bound to it, and how it chooses among its bindings.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
pub use warren_types::ExchangeKind;

use super::{
    Arguments, Named, Refusal, Value, delay,
    headers::Headers,
    split,
    topic::Topics,
    trie::{ROOT, Trie},
};

/// The argument that names where a message goes that an exchange has no binding for.
pub const ALTERNATE_EXCHANGE: &str = "alternate-exchange";

/// What a declaration says about an exchange. All metadata is replicated and durable; the flag is kept so that a
/// redeclaration can be compared with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExchangeSpec {
    pub kind: ExchangeKind,
    pub durable: bool,
    /// The exchange goes when its last binding goes.
    pub auto_delete: bool,
    /// Clients cannot publish to it: only what is bound to it can.
    pub internal: bool,
    pub arguments: Arguments,
}

impl ExchangeSpec {
    /// A durable exchange without further ado.
    pub fn durable(kind: ExchangeKind) -> Self {
        Self { kind, durable: true, auto_delete: false, internal: false, arguments: Arguments::new() }
    }

    /// The same as it was declared, with the name of its type.
    ///
    /// # Errors
    /// 503 for a type that does not exist here; 406 for arguments that do not fit the type or are no names.
    pub fn declared(self, name: &str, type_name: &str) -> Result<Self, Refusal> {
        let kind = ExchangeKind::from_name(delay::routing_type(type_name, &self.arguments)?)?;
        let spec = Self { kind, ..self };
        spec.check(name, type_name)?;
        Ok(spec)
    }

    /// # Errors
    /// 406 for the first difference, in RabbitMQ's words.
    pub fn equivalent(&self, name: &str, current: &Self) -> Result<(), Refusal> {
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

    /// Whatever else the arguments say is the application's own, and changes nothing, as in RabbitMQ.
    fn check(&self, name: &str, type_name: &str) -> Result<(), Refusal> {
        let wrong = |argument: &str, why: &str| {
            let text = format!("invalid arg '{argument}' for exchange {}: {why}", Named(name));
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

    /// The arguments as a client of its virtual host gives them.
    pub(crate) fn declared_arguments(&self) -> Arguments {
        let mut arguments = self.arguments.clone();
        if let Some(alternate) = self.alternate() {
            arguments.insert(ALTERNATE_EXCHANGE.to_owned(), Value::text(split(alternate).1));
        }
        arguments
    }

    /// Where a message goes that no binding takes.
    pub fn alternate(&self) -> Option<&str> {
        self.arguments.get(ALTERNATE_EXCHANGE).and_then(super::Value::as_text)
    }
}

/// What a binding leads to.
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

/// A binding of an exchange. Ordered by destination first, so that all that lead to one stand together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Binding {
    pub to: Destination,
    pub routing_key: String,
    pub arguments: Arguments,
}

#[derive(Clone, Debug)]
pub struct Exchange {
    pub spec: ExchangeSpec,
    /// What a policy says for [`ExchangeSpec::alternate`].
    pub(super) ruled_alternate: Option<String>,
    bindings: BTreeSet<Binding>,
    index: Index,
}

/// The bindings as the exchange's kind looks them up. Several may differ in their arguments only, so they are counted.
#[derive(Clone, Debug)]
enum Index {
    /// One step: the key.
    Direct(Trie<String>),
    /// No step at all.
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
        Self { spec, ruled_alternate: None, bindings: BTreeSet::new(), index }
    }

    /// Where a message goes that no binding takes: as was declared, or else as a policy says.
    pub(super) fn alternate(&self) -> Option<&str> {
        self.spec.alternate().or(self.ruled_alternate.as_deref())
    }

    pub fn bindings(&self) -> &BTreeSet<Binding> {
        &self.bindings
    }

    /// Whether the binding is new.
    pub(super) fn bind(&mut self, binding: &Binding) -> bool {
        let new = self.bindings.insert(binding.clone());
        if new {
            self.add_to_index(binding);
        }
        new
    }

    /// Once for each binding, unless a bug is planted.
    pub(super) fn add_to_index(&mut self, binding: &Binding) {
        let Binding { to, routing_key, arguments } = binding;
        match &mut self.index {
            Index::Direct(keys) => keys.add([routing_key.clone()], to),
            Index::Fanout(all) => all.add([], to),
            Index::Topic(topics) => topics.add(routing_key, to),
            Index::Headers(conditions) => conditions.add(arguments, to),
        }
    }

    /// Whether there was such a binding.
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

    /// For a planted bug: also the bindings of others with the same keys.
    pub(super) fn bindings_like_those_to(&self, to: &Destination) -> Vec<Binding> {
        let keys: BTreeSet<String> = self.bindings_to(to).into_iter().map(|binding| binding.routing_key).collect();
        self.bindings.iter().filter(|binding| keys.contains(&binding.routing_key)).cloned().collect()
    }

    /// Where a message with these keys goes by this exchange's bindings, each once.
    pub(super) fn matching<'a>(&'a self, routing_keys: &[&str], headers: &Arguments) -> BTreeSet<&'a Destination> {
        match &self.index {
            Index::Direct(keys) => {
                let places = routing_keys.iter().filter_map(|key| keys.at(ROOT).next.get(*key));
                places.flat_map(|place| keys.at(*place).here.keys()).collect()
            }
            Index::Topic(topics) => routing_keys.iter().flat_map(|key| topics.matching(key)).collect(),
            Index::Fanout(all) => all.at(ROOT).here.keys().collect(),
            Index::Headers(conditions) => conditions.matching(headers),
        }
    }
}
