//! Forwards dead letters from their queue to its dead-letter exchange.
//!
//! The queue's leader forwards them, or the home node for a transient queue. A dead letter leaves its queue only after
//! all targets have stored it. A new leader resends those in flight, so they can be duplicated but not lost. An
//! unroutable dead letter is dropped, unless its queue explicitly sets the `at-least-once` strategy or it exceeded the
//! default delivery limit, which the user did not choose.
//!
//! A dead letter takes twice the disk space until the original is reclaimed, and keeps taking more if it has several
//! targets. When a disk is nearly full, forwarding cannot block as publishers do, because consumers could then never
//! free space. Instead it is throttled and restricted to short target queues.

mod progress;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    rc::Rc,
    time::Duration,
};

use amq_protocol::protocol::BasicProperties;

use self::progress::Progress;
use super::{
    arguments, codec,
    delay::{release_delayed, requested_delay},
    x_death::{Forwarded, forward},
};
use crate::{
    cluster::{ChannelEvent, Cluster, GENERATED_PREFIX},
    platform::{GroupId, Platform},
    queue::{MessageNumber, Operation, Outcome, Overflow, Reason},
    routing::{Named, Value, full_name, split},
};

/// How long a forwarding round waits for outcomes before the next round starts. Late outcomes are still processed.
const ROUND_TIMEOUT: Duration = Duration::from_millis(250);

/// Spawns a forwarding task for each queue that has dead letters. Runs until the node stops.
pub(super) async fn run<P: Platform>(cluster: Cluster<P>) {
    let busy: Rc<RefCell<BTreeSet<GroupId>>> = Rc::default();
    loop {
        let new_dead_letter = cluster.dead_letters_changed();
        for group in cluster.queues_with_dead_letters() {
            if busy.borrow_mut().insert(group) {
                let cluster = cluster.clone();
                let busy = Rc::clone(&busy);
                cluster.platform().clone().spawn("dead-letters", async move {
                    forward_all(&cluster, group).await;
                    busy.borrow_mut().remove(&group);
                });
            }
        }
        new_dead_letter.await;
    }
}

/// Forwards a queue's dead letters until none are left or another node becomes responsible for them.
async fn forward_all<P: Platform>(cluster: &Cluster<P>, group: GroupId) {
    let (channel, mut events) = cluster.open_channel();
    let mut forwarder = Forwarder {
        cluster,
        group,
        channel,
        progress: Progress::default(),
        dead_lettered_if_refused: BTreeSet::new(),
        warned: false,
    };
    loop {
        cluster.backlog().wait_until_within_limit().await;
        if cluster.with_dead_letters(group, |_, _, queue| forwarder.progress.track_new(queue.dead_numbers())).is_none()
        {
            break;
        }
        let round = forwarder.progress.next_round(cluster.platform().now());
        let mut idle = round.is_empty();
        let written = if idle { 0 } else { forwarder.send(round).await };
        let mut timeout = pin!(cluster.platform().sleep(ROUND_TIMEOUT));
        while idle || forwarder.progress.awaits_outcomes() {
            tokio::select! {
                biased;
                Some(event) = events.recv() => forwarder.on_event(&event),
                () = cluster.dead_letters_changed(), if idle => {}
                () = &mut timeout => break,
            }
            idle = false;
        }
        while let Ok(event) = events.try_recv() {
            forwarder.on_event(&event);
        }
        let messages = forwarder.progress.take_done();
        if !messages.is_empty() {
            let sequence = cluster.submit(group, Operation::Bury { messages });
            cluster.applied(group, sequence).await;
        }
        if let Some(rate) = cluster.copying_rate().filter(|_| written > 0) {
            cluster.platform().sleep(Duration::from_millis(written * 1000 / rate)).await;
        }
    }
    cluster.close_channel(channel);
}

/// Publishes the dead letters of one queue.
struct Forwarder<'a, P: Platform> {
    cluster: &'a Cluster<P>,
    group: GroupId,
    channel: u64,
    progress: Progress,
    /// Pending publishes whose target, at the time of sending, was configured to dead-letter the messages that it
    /// refuses.
    dead_lettered_if_refused: BTreeSet<(GroupId, u64)>,
    /// Whether the warning about unroutable dead letters has been logged.
    warned: bool,
}

impl<P: Platform> Forwarder<'_, P> {
    /// Sends as many of the round's dead letters as memory and disk space allow, and at least one. Returns the number
    /// of bytes that they will write to disk.
    async fn send(&mut self, round: BTreeSet<MessageNumber>) -> u64 {
        let cluster = self.cluster;
        let channel = self.channel;
        let found = cluster.with_dead_letters(self.group, |name, to, queue| {
            let mut letters = Vec::new();
            let mut bytes = 0;
            let room = cluster.copy_batch_bytes().max(1);
            for number in round {
                if bytes >= room {
                    self.progress.defer(number);
                } else {
                    letters.extend(queue.dead_letter(number));
                    bytes += queue.dead_letter_bytes(number);
                }
            }
            (name.to_owned(), to.clone(), letters, bytes)
        });
        let (name, to, mut letters, bytes) = found.expect("nothing was awaited since the round began");
        // Charge the memory before reading, because many queues may load dead letters at the same time.
        let _charge = cluster.backlog().charge(bytes as usize);
        cluster.load_dead_letters(&mut letters).await;
        // Catch up with the metadata, so that routing uses the current bindings.
        planted!(cluster.platform(), cluster.catch_up().await, LettersRoutedEarly => {});
        let seconds = cluster.platform().wall().as_secs();
        let (vhost, queue) = split(&name);
        cluster.confine_channel(channel, vhost);
        let mut written = 0;
        for letter in &letters {
            let forwarded = if to.waited { release_delayed(letter, &to) } else { forward(letter, queue, &to, seconds) };
            let Some(forwarded) = forwarded else { continue };
            // The properties were validated on publish.
            let properties = codec::decode_properties(&forwarded.message.properties).unwrap_or_default();
            let delay = requested_delay(&properties);
            let priority = properties.priority().unwrap_or(0);
            let targets = route_dead_letter(cluster, vhost, &forwarded, &properties).await;
            if targets.is_none() && self.waits_for_routes(letter.reason) {
                self.progress.keep_unrouted(letter.number, cluster.platform().now());
                if !std::mem::replace(&mut self.warned, true) {
                    tracing::warn!(
                        "dead letters of queue {} have no route: they are kept until a binding matches",
                        Named(&name)
                    );
                }
            }
            let targets = targets.unwrap_or_default();
            let bytes = forwarded.message.body.len() + forwarded.message.properties.len();
            let fits = cluster.try_reserve_copies(&targets, bytes);
            let fanout = cluster.fanout(&targets, bytes);
            for target in targets {
                let lacks_reservation = !fits && !target.is_transient();
                let must_pause =
                    lacks_reservation || cluster.must_shrink_first(target) || cluster.is_out_of_memory(target);
                if must_pause {
                    self.progress.pause(target, cluster.platform().now());
                }
                self.progress.route(letter.number, target, || {
                    let message = forwarded.message.clone();
                    if !target.is_transient() {
                        written += bytes as u64;
                    }
                    let ttl = delay.filter(|_| cluster.is_waiting_queue(target)).or(forwarded.ttl);
                    let operation = Operation::PublishOn { channel, message, ttl, priority };
                    let sequence = cluster.submit_copy(&fanout, target, operation);
                    self.dead_lettered_if_refused
                        .extend(dead_letters_on_overflow(cluster, target).then_some((target, sequence)));
                    planted!(cluster.platform(), (sequence > 0).then_some(sequence), LettersUnsent => None)
                });
            }
        }
        written
    }

    fn waits_for_routes(&self, reason: Reason) -> bool {
        let meta = self.cluster.meta();
        meta.queue_of(self.group).is_some_and(|(name, queue)| {
            let (vhost, name) = split(name);
            let arguments = meta.policies().applied(vhost, name, &queue.spec.arguments);
            arguments.get("x-dead-letter-strategy").and_then(Value::as_text) == Some("at-least-once")
                || reason == Reason::DeliveryLimit
                    && meta.policies().uses_default_limit(vhost, name, &queue.spec.arguments)
        })
    }

    fn on_event(&mut self, event: &ChannelEvent) {
        let platform = self.cluster.platform();
        match *event {
            ChannelEvent::Outcome { group, sequence, ref outcome } => {
                let passed_on = self.dead_lettered_if_refused.remove(&(group, sequence))
                    && dead_letters_on_overflow(self.cluster, group);
                if planted!(platform, *outcome != Outcome::Full || passed_on, RefusedLetterDropped => true) {
                    self.progress.arrived(group, sequence);
                } else if self.progress.refused(group, sequence, platform.now()) {
                    let meta = self.cluster.meta();
                    let [from, to] =
                        [self.group, group].map(|it| meta.queue_of(it).map_or(GENERATED_PREFIX, |(name, _)| name));
                    tracing::warn!("queue {} is full: messages for it wait in queue {}", Named(to), Named(from));
                }
            }
            ChannelEvent::QueueDeleted { group }
            | ChannelEvent::QueueLost { group }
            | ChannelEvent::Unreachable { group } => self.progress.target_gone(group),
            _ => {}
        }
    }
}

/// Returns whether the queue dead-letters the messages that it refuses when full.
fn dead_letters_on_overflow<P: Platform>(cluster: &Cluster<P>, group: GroupId) -> bool {
    cluster
        .rules(group)
        .is_some_and(|rules| rules.overflow == Overflow::RejectToDeadLetters && rules.dead_letters.is_some())
}

/// Returns the target queues of a dead letter, excluding those that would form a cycle. Returns `None` if the message
/// is unroutable.
async fn route_dead_letter<P: Platform>(
    cluster: &Cluster<P>,
    vhost: &str,
    forwarded: &Forwarded,
    properties: &BasicProperties,
) -> Option<Vec<GroupId>> {
    let exchange = full_name(vhost, &forwarded.exchange);
    loop {
        let mut missing_delay_queues = BTreeSet::new();
        {
            let meta = cluster.meta();
            let headers = || arguments::headers(properties);
            // On the default exchange, routing keys are queue names.
            let named = |key: &String| if exchange.is_empty() { full_name(vhost, key) } else { key.clone() };
            let keys: Vec<String> = forwarded.routing_keys.iter().map(named).collect();
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            let queues = meta.route_with_keys(&exchange, &keys, headers, &mut missing_delay_queues);
            if missing_delay_queues.is_empty() {
                let found = queues.into_iter().flatten().map(|(name, queue)| (name, queue.group));
                // Server-named exclusive queues are not in the metadata until they are bound.
                let private = keys.iter().filter(|_| exchange.is_empty());
                let private = private.filter_map(|key| Some((*key, cluster.private_group(key).flatten()?)));
                let groups: BTreeMap<&str, GroupId> =
                    found.chain(private).filter(|(_, group)| !cluster.is_in_other_vhost(*group, vhost)).collect();
                let wanted = groups.iter().filter(|(name, _)| !forwarded.would_cycle(split(name).1));
                return (!groups.is_empty()).then(|| wanted.map(|(_, group)| *group).collect());
            }
        }
        cluster.define_waiting_queues(missing_delay_queues).await;
    }
}
