//! The value types of a scenario file, with source spans and JSON schemas.

use std::{borrow::Cow, fmt, marker::PhantomData, ops::Range};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, de};
use toml::Spanned;

use super::{Invariant, Problems, Sometimes, Spread, syntax};

/// A value and its byte range in the file.
#[derive(Clone, Debug)]
pub struct At<T> {
    pub value: T,
    pub span: Range<usize>,
}

/// A key that may be missing. (An `Option` would let the schema offer `null`, which TOML does not have.)
#[derive(Clone, Debug)]
pub struct Field<T>(pub Option<At<T>>);

impl<T> Field<T> {
    pub(crate) fn value(&self) -> Option<&T> {
        self.0.as_ref().map(|at| &at.value)
    }
}

impl<K> Field<Name<K>> {
    pub(crate) fn name(&self) -> Option<&str> {
        self.value().map(|name| name.text.as_str())
    }
}

impl<T> Default for Field<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for At<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let spanned = Spanned::<T>::deserialize(deserializer)?;
        let span = spanned.span();
        Ok(Self { value: spanned.into_inner(), span })
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Field<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        At::deserialize(deserializer).map(|at| Self(Some(at)))
    }
}

macro_rules! schema_of_inner {
    ($outer:ident) => {
        impl<T: JsonSchema> JsonSchema for $outer<T> {
            fn inline_schema() -> bool {
                T::inline_schema()
            }
            fn schema_name() -> Cow<'static, str> {
                T::schema_name()
            }
            fn schema_id() -> Cow<'static, str> {
                T::schema_id()
            }
            fn json_schema(generator: &mut SchemaGenerator) -> Schema {
                T::json_schema(generator)
            }
        }
    };
}
schema_of_inner!(At);
schema_of_inner!(Field);

/// Defines a string type that is validated after deserialization, which gives better errors than a schema pattern.
macro_rules! text {
    ($(#[$doc:meta])* $type:ident, $format:literal, [$($example:literal),+]) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, Deserialize)]
        #[serde(transparent)]
        pub(crate) struct $type(pub(crate) String);

        impl AsRef<str> for $type {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl JsonSchema for $type {
            fn schema_name() -> Cow<'static, str> {
                $format.replace(' ', "-").into()
            }
            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({ "type": "string", "title": $format, "examples": [$($example),+] })
            }
        }
    };
}
text!(
    /// A number and a unit, without a space: ns, us, ms, s, min or h.
    DurationText, "duration", ["5s", "250ms"]
);
text!(
    /// A duration, or a range `MIN..MAX` from which a random value is chosen.
    DurationRangeText, "duration or range", ["5s", "1ms..15ms"]
);
text!(
    /// A number of bytes with a unit: B, KiB or MiB.
    SizeText, "size", ["1KiB", "64B"]
);
text!(
    /// A size in B, KiB or MiB, or a range `MIN..MAX` from which a random value is chosen.
    SizeRangeText, "size or range", ["1KiB", "64B..4KiB"]
);
text!(
    /// A node selector: `leader:Q`, `followers:Q`, `one-follower:Q`, `one-learner:Q`, `majority`, `minority`, `all`,
    /// `any` or `n1`.
    TargetText, "target", ["leader:orders", "any", "n2"]
);

text!(
    /// An event: `leader-changed:Q`, `redelivered:Q`, `snapshot-installed:Q`, `compacted:Q`, `down:N`, `restarted:N` or
    /// `reconnected:C`. Q is a queue, N is a node or `any`, and C is a client group.
    EventText, "event", ["leader-changed:orders", "restarted:any"]
);

impl Field<SizeText> {
    /// Parses a size in bytes that must be above zero. Returns `default` if the key is absent.
    pub(super) fn size(&self, problems: &mut Problems, default: Option<u64>) -> Option<u64> {
        let Field(Some(at)) = self else { return default };
        match syntax::size_range(at.value.as_ref()) {
            Ok(Spread { min, max }) if min == max && min > 0 => Some(min),
            Ok(_) => {
                problems.add(&at.span, "expected a single positive size", "must be above 0 and not a range", None);
                None
            }
            Err(error) => {
                problems.add(&at.span, "invalid size", error.label, Some(error.help));
                None
            }
        }
    }
}

/// One target, or a list of them.
#[derive(Clone, Debug)]
pub(super) enum OneOrMany {
    One(String),
    Many(Vec<At<String>>),
}

impl<'de> Deserialize<'de> for OneOrMany {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> de::Visitor<'de> for Visitor {
            type Value = OneOrMany;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a target or a list of targets")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<OneOrMany, E> {
                Ok(OneOrMany::One(text.to_owned()))
            }

            fn visit_seq<A: de::SeqAccess<'de>>(self, mut items: A) -> Result<OneOrMany, A::Error> {
                let mut targets = Vec::new();
                while let Some(target) = items.next_element()? {
                    targets.push(target);
                }
                Ok(OneOrMany::Many(targets))
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}

impl JsonSchema for OneOrMany {
    fn schema_name() -> Cow<'static, str> {
        "targets".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let one = generator.subschema_for::<TargetText>();
        json_schema!({
            "title": "target or list of targets",
            "anyOf": [one, { "type": "array", "items": one, "minItems": 1 }]
        })
    }
}

/// One of the names that `K` lists.
pub struct Name<K> {
    pub text: String,
    kind: PhantomData<K>,
}

/// A fixed list of names.
pub trait Names {
    /// The noun for these names in error messages, such as "invariant".
    const WHAT: &'static str;

    fn all() -> Vec<&'static str>;
}

impl<K> Name<K> {
    pub(crate) fn new(text: &str) -> Self {
        Self { text: text.to_owned(), kind: PhantomData }
    }
}

impl<K> fmt::Debug for Name<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

impl<'de, K> Deserialize<'de> for Name<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self { text: String::deserialize(deserializer)?, kind: PhantomData })
    }
}

impl<K: Names> JsonSchema for Name<K> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        K::WHAT.into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "title": K::WHAT, "enum": K::all() })
    }
}

pub mod names {
    //! The allowed values of each enum-like key in a scenario file.

    use ferret_check::LivenessCheck;
    use ferret_events::temporary;
    use warren_platform::Sabotage;

    use super::{
        super::{ChannelEnd, ClientKind, DisconnectMode, ExchangeKind, OnCancel, PANIC, QueueKind, Request},
        Invariant, Names, Sometimes,
    };

    macro_rules! names {
        ($($type:ident, $what:literal, $all:expr;)+) => {
            $(
                pub struct $type;

                impl Names for $type {
                    const WHAT: &'static str = $what;

                    fn all() -> Vec<&'static str> {
                        $all
                    }
                }
            )+
        };
    }

    /// Unlike the other types of this module, no release has made it public.
    pub(crate) struct CompareDataName;

    impl Names for CompareDataName {
        const WHAT: &'static str = "kind of comparison";

        fn all() -> Vec<&'static str> {
            vec!["exact", "lenient"]
        }
    }

    names! {
        SabotageName, "planted bug", Sabotage::ALL.into_iter().map(Sabotage::name).collect();
        ClientName, "client", ClientKind::ALL.into_iter().map(ClientKind::name).collect();
        BrokerName, "broker", vec![crate::SimulatedBroker::WARREN, crate::SimulatedBroker::RABBITMQ];
        QueueTypeName, "queue type", QueueKind::ALL.into_iter().map(QueueKind::name).collect();
        OverflowName, "overflow", vec!["drop-head", "reject-publish", "reject-publish-dlx"];
        ExchangeTypeName, "exchange type", ExchangeKind::ALL.into_iter().map(ExchangeKind::name).collect();
        MatchName, "header match mode", vec!["all", "any"];
        LeaveName, "disconnect mode", DisconnectMode::ALL.into_iter().map(DisconnectMode::name).collect();
        OnCancelName, "cancel action", OnCancel::ALL.into_iter().map(OnCancel::name).collect();
        RequestName, "request", Request::ALL.into_iter().map(Request::name).collect();
        AckName, "ack mode", vec!["manual", "auto"];
        TakeName, "lock mode", vec!["get", "consume"];
        TemporaryName, "kind of temporary queue", temporary::Kind::ALL.map(temporary::Kind::name).to_vec();
        StallName, "kind of stall", vec!["sync", "all"];
        RestartName, "restart policy", vec!["never", "on-failure", "always"];
        RoleName, "role", vec!["service", "load", "helper", "job"];
        ServiceKindName, "kind of service", [&crate::catalog::Store::ALL.map(|it| it.descriptor().name)[..], &["http"]].concat();
        RequestErrorName, "error", crate::application::RequestError::ALL.map(|error| error.name()).to_vec();
        SituationName, "situation", crate::application::Situation::accepted_names();
        SideName, "side", vec!["both", "client"];
        HealName, "heal target", vec!["all"];
        RingName, "ring", vec!["all"];
        DiskErrorName, "kind of disk error", vec!["sync", "read", "no-space"];
        ChannelEndName, "channel close mode", ChannelEnd::ALL.into_iter().map(ChannelEnd::name).collect();
        StopName, "stop mode", vec!["kill", "stop"];
        FreezeName, "kind of freeze", vec!["both", "wall"];
        SwarmKindName, "fault", crate::swarm::fault_names();
        FocusName, "situation", crate::swarm::Focus::ALL.map(crate::swarm::Focus::name).into();
        InvariantName, "invariant", Invariant::names().collect();
        InvariantOrCheck, "invariant",
            Invariant::names().chain(LivenessCheck::all().map(LivenessCheck::name)).collect();
        InvariantOrAll, "invariant", std::iter::once("all").chain(InvariantOrCheck::all()).collect();
        InvariantOrPanic, "invariant",
            std::iter::once(PANIC).chain(Invariant::ALL.into_iter().map(Invariant::name)).collect();
        KnownBugName, "known bug", crate::KnownBug::ALL.map(crate::KnownBug::name).into();
        SometimesName, "coverage condition", Sometimes::ALL.into_iter().map(Sometimes::name).collect();
    }
}
