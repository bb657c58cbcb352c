//! The descriptor of an invariant: its names, its checker and its exceptions. [`table`] has one for each invariant.

#[cfg(test)]
mod manual;
mod table;

use ferret_events::History;
use table::DESCRIPTORS;
pub use table::Invariant;

use crate::{
    CheckConfig,
    analysis::{ledger::Ledger, verdict::Judgement},
    clients::ClientCheck,
};

type Checker = fn(&Ledger<'_>, &CheckConfig) -> Judgement;

/// A condition on a history, in words and as a predicate.
type Condition = (&'static str, fn(&History) -> bool);

pub(crate) struct Descriptor {
    invariant: Invariant,
    pub(crate) checker: Checker,
    /// The checks of the clients' events that run after `checker`.
    pub(crate) client_checks: &'static [ClientCheck],
    name: &'static str,
    guarantee: &'static str,
    /// The things that the checker counts, in the plural.
    pub(crate) unit: &'static str,
    /// The effect of a violation on users. Verdicts begin with this text.
    impact: &'static str,
    /// The singular of `impact`, if the checker counts violations. Larger counts are put before `impact`.
    impact_of_one: Option<&'static str>,
    /// The histories on which the invariant is checked without being requested. `None` means all.
    pub(crate) applies: Option<Condition>,
    /// The exceptions that the checker makes.
    #[cfg_attr(not(test), expect(dead_code, reason = "only the manual uses it"))]
    excuses: &'static str,
    pub(crate) data_loss: DataLoss,
    /// Whether the checker compares a message's events with its earlier events, which a long run may have pruned.
    pub(crate) needs_message_history: bool,
    from_outside: FromOutside,
}

/// Whether an unrecoverable loss of fsynced data excuses later violations.
#[derive(Clone, Copy)]
pub(crate) enum DataLoss {
    /// The invariant is about the whole cluster.
    Excuses,
    /// Only in the queues that lost their data, and in those that dead-letter routes connect with them.
    ExcusesOwnQueues,
    /// Only in the Raft groups that lost their data.
    ExcusesOwnGroup,
    /// Only if a voter had undetected data loss. A node with an empty disk can detect the loss and must not vote.
    ExcusesAfterAmnesiacElection,
    /// The checker excuses only the missing messages of the queues that lost their data.
    ExcusesOwnMessages,
    /// The invariant is local to one node.
    NeverExcuses,
}

/// Whether client events are enough for the checker. A live cluster, such as RabbitMQ, provides no others.
#[derive(Clone, Copy)]
pub(crate) enum FromOutside {
    Yes,
    /// With the limit of the check.
    Partly(&'static str),
    /// No, but RabbitMQ in virtual time reports its replicas.
    Probe,
    /// With the reason.
    No(#[cfg_attr(not(test), expect(dead_code, reason = "only the manual uses it"))] &'static str),
}

/// Returns whether the events of the built-in clients are enough to check all of `invariant`.
pub fn needs_only_client_events(invariant: Invariant) -> bool {
    matches!(invariant.descriptor().from_outside, FromOutside::Yes)
}

/// Returns the limit of an invariant that the clients' events check only in part, such as `except for …`.
pub fn limit_without_internal_events(invariant: Invariant) -> Option<&'static str> {
    match invariant.descriptor().from_outside {
        FromOutside::Partly(limit) => Some(limit),
        FromOutside::Yes | FromOutside::Probe | FromOutside::No(_) => None,
    }
}

impl Descriptor {
    /// Returns the defaults. The caller must set `name`, `guarantee`, `unit` and `impact`.
    const fn new(invariant: Invariant, checker: Checker) -> Self {
        Self {
            invariant,
            checker,
            name: "",
            client_checks: &[],
            guarantee: "",
            unit: "",
            impact: "",
            impact_of_one: None,
            applies: None,
            excuses: "",
            data_loss: DataLoss::Excuses,
            needs_message_history: false,
            from_outside: FromOutside::Probe,
        }
    }
}

impl Invariant {
    pub const ALL: [Self; DESCRIPTORS.len()] = {
        let mut all = [Self::Liveness; DESCRIPTORS.len()];
        let mut index = 0;
        while index < all.len() {
            let Descriptor { invariant, name, guarantee, unit, impact, .. } = DESCRIPTORS[index];
            assert!(invariant as usize == index, "descriptors must be in the order of the variants");
            assert!(!(name.is_empty() || guarantee.is_empty() || unit.is_empty() || impact.is_empty()));
            all[index] = invariant;
            index += 1;
        }
        all
    };

    /// Returns the name used in scenarios and reports.
    pub fn name(self) -> &'static str {
        self.descriptor().name
    }

    /// An alias for `delivery-count`, because users also look for it under the name of the queue argument.
    const DELIVERY_LIMIT: &str = "delivery-limit";

    /// Returns all names that [`Self::from_name`] accepts.
    pub fn names() -> impl Iterator<Item = &'static str> {
        Self::ALL.into_iter().map(Self::name).chain([Self::DELIVERY_LIMIT])
    }

    pub fn from_name(name: &str) -> Option<Self> {
        let name = if name == Self::DELIVERY_LIMIT { Self::DeliveryCount.name() } else { name };
        Self::ALL.into_iter().find(|invariant| invariant.name() == name)
    }

    /// Returns a one-sentence description of the guarantee.
    pub fn describe(self) -> &'static str {
        self.descriptor().guarantee
    }

    /// Describes the effect of a violation on users. `count` is the number of cases, or 0 if they were not counted.
    pub(crate) fn impact(self, count: u64) -> String {
        let Descriptor { impact, impact_of_one, .. } = *self.descriptor();
        match (impact_of_one, count) {
            (None, _) | (_, 0) => impact.to_owned(),
            (Some(one), 1) => one.to_owned(),
            _ => format!("{} {impact}", ferret_record::grouped(count)),
        }
    }

    pub(crate) fn descriptor(self) -> &'static Descriptor {
        &DESCRIPTORS[self as usize]
    }
}
