//! Routes that no known binding explains, learned from deliveries.
//!
//! If a message reached a queue, a later one with the same exchange, keys and headers must reach it too.
//!
//! The user's own cluster can have such bindings. There the proxy also sets `mandatory` on every publish, to learn
//! which messages had no route. The application sees only the returns that it asked for.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::QueueId;
use serde_json::json;

use super::{Evidence, Routed};
use crate::ledger::{
    recording::{Address, Delivery, Time},
    topology::{Certainty, Window},
};

#[derive(Default)]
pub struct InferredRoutes<'a>(BTreeMap<RoutingInput<'a>, InferredRoute>);

/// The properties of a publish that decide its route.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RoutingInput<'a> {
    address: &'a Address,
    /// The headers that the exchange can read, as JSON.
    headers: String,
}

/// The largest set of queues that a message reached without a known binding.
#[derive(Default)]
struct InferredRoute {
    queues: BTreeSet<QueueId>,
    /// When that message was published.
    since: Time,
}

impl<'a> InferredRoutes<'a> {
    pub fn of(evidence: &Evidence<'a>, deliveries: &[Vec<&Delivery>]) -> Self {
        assert_eq!(deliveries.len(), evidence.recording.publishes.len(), "each publish has a list of deliveries");
        let mut routes = Self::default();
        for (index, deliveries) in deliveries.iter().enumerate().filter(|_| !evidence.recording.sees_all_clients) {
            let routed = evidence.routed(index);
            let queues = unexplained(&routed, deliveries);
            if !queues.is_empty() {
                let known = routes.0.entry(routing_input(&routed)).or_default();
                if queues.len() > known.queues.len() {
                    *known = InferredRoute { queues, since: routed.window.earliest };
                }
            }
        }
        routes
    }

    /// Adds the inferred queues to the route.
    pub(super) fn complete(&self, evidence: &Evidence<'_>, routed: &mut Routed<'a>, deliveries: &[&Delivery]) {
        if self.0.is_empty() || routed.publish.returned {
            return;
        }
        // An exchange that spreads messages over queues sends equal messages to different ones.
        let learned =
            self.0.get(&routing_input(routed)).filter(|it| unexplained(routed, deliveries).is_subset(&it.queues));
        let Some(InferredRoute { queues, since }) = learned else { return };
        for queue in queues {
            let certainty = match routed.window {
                Window { earliest, .. } if earliest < *since => Certainty::Unobserved,
                Window { latest, .. } if evidence.topology.may_have_unbound(*queue, *since, latest) => {
                    Certainty::Racing
                }
                _ => Certainty::Certain,
            };
            let known = routed.route.queues.entry(*queue).or_insert(certainty);
            *known = certainty.max(*known);
        }
    }
}

fn routing_input<'a>(Routed { publish, properties, route, .. }: &Routed<'a>) -> RoutingInput<'a> {
    let relevant =
        properties.headers.iter().filter(|(name, _)| route.may_use_headers || ["CC", "BCC"].contains(&name.as_str()));
    RoutingInput { address: &publish.address, headers: json!(relevant.collect::<Vec<_>>()).to_string() }
}

fn unexplained(routed: &Routed<'_>, deliveries: &[&Delivery]) -> BTreeSet<QueueId> {
    let queues = deliveries.iter().filter(|delivery| delivery.deaths.is_empty()).map(|delivery| delivery.queue);
    queues
        .filter(|queue| routed.route.queues.get(queue).is_none_or(|known| *known == Certainty::Unobserved))
        .collect::<BTreeSet<_>>()
}
