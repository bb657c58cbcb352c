//! Tells the account the rules and routes that the application has declared, and what the proxy cannot know.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ferret_check::fates::{
    BrokerModel, Forwarding, LetterRoute, MissingCopy, OverflowMode, RemovalRules, RouteTarget, SizeLimit, TimeRange,
};
use ferret_events::{Nanos, QueueId};

use super::{Evidence, Loss, Outcome, Routed, streams::Readers};
use crate::ledger::{
    recording::{Drained, NEVER},
    topology::{Certainty, QueueRules, Residence, Subscribers, Window, bound},
};

const POLICY_CHANGED: &str = "changed during the run. Set policies before the run";
const DEFINITIONS_HINT: &str = "Pass the broker's HTTP API with --api, or its export as `[cluster] definitions`";

/// Brokers round times to milliseconds, and their clocks differ slightly from the proxy's.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(20);

/// The id header that the proxy adds to the properties is smaller than this, together with a new table of headers.
const MARK_BYTES_MAX: u64 = 64;

/// RabbitMQ replaces this `reply-to` by a name of at most 255 bytes.
const DIRECT_REPLY_TO: &[u8] = b"amq.rabbitmq.reply-to";

pub(super) struct RecordingModel<'a> {
    evidence: &'a Evidence<'a>,
    routed: &'a [Routed<'a>],
    /// The queues that delivered messages of other producers.
    shared: BTreeSet<QueueId>,
    stream_readers: Readers,
    /// The queues that may have other rules than the topology knows, each with the reason.
    doubts: BTreeMap<QueueId, String>,
}

impl<'a> RecordingModel<'a> {
    pub(super) fn new(evidence: &'a Evidence<'a>, routed: &'a [Routed<'a>]) -> Self {
        let unmarked = evidence.recording.deliveries.iter().filter(|delivery| delivery.publish.is_none());
        let shared = unmarked.map(|delivery| delivery.queue).collect::<BTreeSet<_>>();

        // Warren ignores an argument that it does not know.
        let mut doubts = evidence.differences.clone();
        if !evidence.recording.is_on_warren() {
            for (queue, name) in (0..).map(QueueId).zip(&evidence.recording.queues) {
                let all_rules = evidence.topology.rules_within(queue, Window::new(0, NEVER));
                doubts.extend(all_rules.iter().find_map(|rules| rules.doubt(&name.name)).map(|why| (queue, why)));
            }
        }
        Self { evidence, routed, shared, stream_readers: Readers::of(evidence.recording), doubts }
    }

    fn is_quorum_of_rabbitmq(&self, rules: &QueueRules) -> bool {
        rules.is_quorum() && !self.evidence.recording.is_on_warren()
    }

    fn removal_rules(&self, rules: &QueueRules) -> RemovalRules {
        let overflow = match (rules.refuses, rules.forwards_refused) {
            (false, _) => OverflowMode::DropHead,
            (true, false) => OverflowMode::RejectPublish,
            (true, true) => OverflowMode::RejectPublishDlx,
        };
        let forwarding = if self.evidence.recording.is_on_warren() {
            Forwarding::OF_WARREN
        } else if rules.dead_letters_at_least_once {
            Forwarding::OF_QUORUM_QUEUE
        } else {
            Forwarding::AtMostOnce
        };
        RemovalRules {
            ttl: rules.ttl().map(Duration::from_nanos),
            limit: SizeLimit { messages: rules.length_max, bytes: rules.bytes_max },
            overflow,
            refuses_late: self.is_quorum_of_rabbitmq(rules),
            delivery_limit: rules.delivery_limit,
            requeues_to_back: self.is_quorum_of_rabbitmq(rules) && rules.has_default_limit,
            replaces_key: rules.dead_letter_key.is_some(),
            forwarding,
            is_replicated: rules.is_quorum(),
            retry_delay: Duration::from_millis(rules.retry_delay_ms),
        }
    }

    /// Returns why the proxy cannot prove that the copy is lost, and what to change.
    fn why_unchecked(&self, copy: &MissingCopy, rules: &QueueRules) -> Option<String> {
        let recording = self.evidence.recording;
        let Routed { publish, route, .. } = &self.routed[copy.message];
        let name = recording.queue(copy.queue);

        let Some(Drained { at: drained, error }) = recording.drained.get(&copy.queue) else {
            return Some(format!("{name} was not drained"));
        };
        // No other client can consume from an exclusive queue, so a proof of absence is enough.
        if let Some(why) = error
            && (!rules.exclusive || copy.gone.0 >= *drained)
        {
            return Some(format!("{name} could not be drained: {why}"));
        }
        if route.delays && Window::from(copy.entered).latest > *drained {
            return Some("a delayed exchange still holds them. Let the application run until they are due".to_owned());
        }
        if copy.may_be_delayed && copy.due.0 > *drained {
            return Some(format!("{name} may still hold them back. Let the application run until they are due"));
        }

        if copy.certainty != Certainty::Certain {
            return Some(format!(
                "it is not known whether they were routed to {name}. {DEFINITIONS_HINT}, and create bindings before the \
                 run"
            ));
        }
        if rules.policy_changed {
            return Some(format!("the policy of {name} {POLICY_CHANGED}"));
        }
        if !rules.known {
            return Some(format!("they are not in {name}, whose TTL and limits are not known. {DEFINITIONS_HINT}"));
        }
        if rules.is_limited() && !rules.refuses && self.shared.contains(&copy.queue) {
            return Some(format!("{name} has a length limit and other producers. Connect those through AMQP_URL"));
        }

        if !copy.may_be_taken && recording.unseen_changes.may_affect(publish.at) {
            return Some(format!(
                "a request to the management API may have removed them from {name}. Make that change over AMQP"
            ));
        }
        None
    }

    /// A stream keeps its messages, so only a reader that has passed one shows its loss.
    fn outcome_in_stream(&self, copy: &MissingCopy, rules: &QueueRules) -> Outcome {
        let is_owed = rules.keeps_everything() && copy.certainty == Certainty::Certain && copy.source.is_none();
        if is_owed && self.stream_readers.have_passed(copy.queue, self.routed[copy.message].publish) {
            return Outcome::Lost(Loss::Confirmed);
        }

        let name = self.evidence.recording.queue(copy.queue);
        Outcome::Unchecked(format!("{name} is a stream, which Ferret does not read. Let the application consume it"))
    }
}

impl BrokerModel for RecordingModel<'_> {
    fn rules(&self, queue: QueueId, range: TimeRange) -> Vec<RemovalRules> {
        let all = self.evidence.topology.rules_within(queue, range.into());
        all.into_iter().map(|rules| self.removal_rules(rules)).collect()
    }

    fn letter_route(
        &self,
        message: usize,
        source: QueueId,
        key_from: Option<QueueId>,
        range: TimeRange,
    ) -> LetterRoute {
        let Evidence { recording, topology, .. } = self.evidence;
        let Routed { publish, properties, .. } = &self.routed[message];
        let rules = topology.rules(source, range.from.0);
        let name = recording.queue(source);

        let mut letters = LetterRoute::default();
        if let Some(exchange) = &rules.dead_letter_exchange {
            let keys = match key_from.and_then(|queue| topology.rules(queue, range.from.0).dead_letter_key.as_deref()) {
                Some(key) => vec![key],
                None => properties.keys("CC").chain([publish.address.key.as_str()]).collect(),
            };
            let route = topology.route(exchange, &keys, &properties.headers, range.into());
            if route.is_incomplete && route.queues.is_empty() {
                let why = format!("the route of the dead letters of {name} is not known. {DEFINITIONS_HINT}");
                letters.doubt = Some(Outcome::Unchecked(why));
            }
            letters.targets.extend(route.queues.into_iter().map(|(queue, certainty)| RouteTarget { queue, certainty }));
        }

        if rules.policy_changed {
            letters.doubt = Some(Outcome::Unchecked(format!("the policy of {name} {POLICY_CHANGED}")));
        }
        letters
    }

    /// Each value of the property counts as a level of its own, which is right for every type of queue.
    fn level(&self, message: usize, _queue: QueueId) -> u16 {
        self.routed[message].properties.priority.map_or(0, |priority| u16::from(priority) + 1)
    }

    fn bytes_max(&self, message: usize, queue: QueueId) -> Option<u64> {
        let publish = self.routed[message].publish;
        let mut bytes = publish.body.bytes;

        // Since RabbitMQ 4.3, a quorum queue also counts the encoded properties.
        if self.is_quorum_of_rabbitmq(self.evidence.topology.rules(queue, publish.at)) {
            bytes += publish.properties.len() as u64 + MARK_BYTES_MAX;
            if publish.properties.windows(DIRECT_REPLY_TO.len()).any(|part| part == DIRECT_REPLY_TO) {
                bytes += u64::from(u8::MAX);
            }
        }
        Some(bytes)
    }

    fn applied_by(&self, at: Nanos) -> Option<Nanos> {
        bound(self.evidence.disturbances.latest(at.0))
    }

    fn node_faults(&self, range: TimeRange) -> u64 {
        let Window { earliest, latest } = range.into();
        self.evidence.disturbances.of_cluster.overlapping(earliest, latest).count() as u64
    }

    fn clock_error(&self, _range: TimeRange) -> Duration {
        CLOCK_TOLERANCE + Duration::from_nanos(self.evidence.disturbances.clock_error)
    }

    fn delivery_time(&self, message: usize, queue: QueueId) -> Option<Nanos> {
        self.evidence.delivery_time(self.routed[message].publish, queue).map(Nanos)
    }

    fn unknown_rules(&self, queue: QueueId) -> Option<&str> {
        self.doubts.get(&queue).map(String::as_str)
    }

    fn doubt(&self, copy: &MissingCopy) -> Option<Outcome> {
        let topology = &self.evidence.topology;
        let entered = Window::from(copy.entered);
        let residence = Residence {
            queue: copy.queue,
            source: copy.source,
            entered,
            gone: copy.gone.0,
            deliveries: copy.deliveries,
            is_confirmed: self.routed[copy.message].publish.confirmed().is_some(),
        };
        if let Some(why) = topology.interim_policy(&residence) {
            return Some(Outcome::Unchecked(why));
        }

        let rules = topology.rules(copy.queue, entered.latest.min(copy.gone.0));
        if rules.is_stream() {
            return Some(self.outcome_in_stream(copy, rules));
        }
        self.why_unchecked(copy, rules).map(Outcome::Unchecked)
    }

    fn outcome_without_queue(&self, message: usize, unaccepted: Option<Outcome>) -> Outcome {
        let Evidence { recording, topology, .. } = self.evidence;
        let Routed { publish, route, window, .. } = &self.routed[message];

        let is_racing = !route.queues.is_empty() && route.queues.values().all(|it| *it == Certainty::Racing);
        let subscribers =
            if is_racing { Some(Subscribers::Gone) } else { topology.subscribers(&publish.address, *window) };
        if publish.was_returned_to_publisher() {
            return Outcome::Returned(subscribers.unwrap_or(Subscribers::Permanent));
        }
        if let Some(outcome) = unaccepted {
            return outcome;
        }

        let knows_all_bindings = recording.sees_all_clients && !route.is_incomplete;
        if let Some(subscribers) = subscribers
            && (is_racing || publish.returned || knows_all_bindings)
        {
            return Outcome::Unroutable(subscribers);
        }

        let remedy = if topology.has_definitions { "Connect its consumers through AMQP_URL" } else { DEFINITIONS_HINT };
        Outcome::Unchecked(format!("the queues that get messages for {} are not known. {remedy}", publish.address))
    }
}
