//! When faults and departing clients can explain a delay, or a message that returned to its queue unasked.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{
    ChannelId, CloseReason, EventKind, QueueId, Victim,
    conditions::Reach,
    fault_periods::{Downtime, FaultPeriods},
};
use warren_platform::{NodeId, Observation};

use super::{
    AFTERMATH_NS, LATENCY_MAX_NS,
    consumers::Consumption,
    spans::{Span, Spans},
};
use crate::analysis::ledger::{Ledger, Position};

#[derive(Default)]
pub(crate) struct Disturbances {
    /// Faults, downtimes and blocked connections. No progress is required during them.
    outages: Spans,
    /// The faults and downtimes of all nodes, with their aftermath.
    node_faults: Spans,
    /// Both of the above.
    unrest: Spans,
    /// The periods in which a queue may consider each node lost.
    disconnects: BTreeMap<NodeId, Spans>,
    /// For each queue, one period for each chance to dispatch a message that never arrives and returns.
    unseen: BTreeMap<QueueId, Spans>,
    /// For the same chances: when the queue can have dispatched those deliveries, and how many there can be.
    unseen_credit: BTreeMap<QueueId, Vec<(Span, u64)>>,
    /// For each queue, the periods in which it may still serve a client that has gone without a close.
    ghosts: BTreeMap<QueueId, Spans>,
    ends: BTreeMap<ChannelId, ChannelEnd>,
    /// The broker may not apply the settles of these channels, because of backpressure or an accepted bug.
    holding_settles: BTreeSet<ChannelId>,
}

#[derive(Clone, Copy)]
struct ChannelEnd {
    /// The period in which the broker ended the channel.
    span: Span,
    /// Whether the client completed a close handshake.
    is_clean: bool,
    /// Whether the broker may not have learnt of the end before a heartbeat timeout.
    is_silent: bool,
    /// Whether the final drain closed the channel because nothing had arrived.
    found_empty: bool,
    /// The client expected deliveries until this time.
    served_until: u64,
}

impl Disturbances {
    pub(super) fn new(ledger: &Ledger<'_>, consumption: &Consumption) -> Self {
        let mut disturbances = Self::of_faults(ledger);
        let publishing = ledger.attempts.iter().map(|attempt| attempt.channel);
        disturbances.holding_settles = publishing.chain(ledger.channels_with_held_settles()).collect::<BTreeSet<_>>();
        disturbances.add_channel_ends(ledger, consumption);
        disturbances.add_unseen_deliveries(ledger, consumption);
        disturbances
    }

    /// Returns whether requests and deliveries in `span` take at most [`LATENCY_MAX_NS`].
    pub(crate) fn is_calm(&self, span: Span) -> bool {
        !self.has_node_fault(span) && !self.outages.overlaps(span.widened(LATENCY_MAX_NS, 0))
    }

    pub(crate) fn has_outage(&self, span: Span) -> bool {
        self.outages.overlaps(span)
    }

    pub(crate) fn has_node_fault(&self, span: Span) -> bool {
        self.node_faults.overlaps(span)
    }

    pub(crate) fn count_node_faults(&self, span: Span) -> u64 {
        self.node_faults.count_overlapping(span)
    }

    /// Returns the end of the first period of `length` after `since` that has no outage.
    pub(crate) fn deadline(&self, since: u64, length: u64) -> u64 {
        self.outages.end_of_gap(since, length)
    }

    /// Returns the time by which a request that was sent at `sent` has taken effect, if its channel lasts.
    pub(crate) fn applied_by(&self, sent: u64) -> u64 {
        self.unrest.end_of_gap(sent, LATENCY_MAX_NS)
    }

    /// Returns whether the queue may have taken back the channel's deliveries in `span`, without closing the channel.
    pub(crate) fn may_disconnect(&self, ledger: &Ledger<'_>, channel: ChannelId, queue: QueueId, span: Span) -> bool {
        if !ledger.promises(queue).is_replicated {
            return self.has_node_fault(span);
        }
        self.disconnects_of(ledger, channel).is_none_or(|spans| spans.overlaps(span))
    }

    /// Returns the time until which the broker certainly had the channel, unless its node failed.
    pub(crate) fn open_until(&self, ledger: &Ledger<'_>, channel: ChannelId) -> u64 {
        match self.ends.get(&channel) {
            Some(end) => end.span.from,
            None if ledger.is_partial => ledger.end().0.saturating_sub(AFTERMATH_NS),
            None => ledger.end().0,
        }
    }

    /// Like [`Self::open_until`], but includes the short time that a close takes without a fault.
    pub(crate) fn served_until(&self, ledger: &Ledger<'_>, channel: ChannelId) -> u64 {
        self.ends.get(&channel).map_or_else(|| self.open_until(ledger, channel), |end| end.served_until)
    }

    /// Returns the time by which the queues have taken back the deliveries of a channel that ended.
    pub(crate) fn released_by(&self, channel: ChannelId) -> u64 {
        self.ends.get(&channel).map_or(u64::MAX, |end| end.span.to)
    }

    pub(crate) fn ended_cleanly(&self, channel: ChannelId) -> bool {
        self.ends.get(&channel).is_some_and(|end| end.is_clean)
    }

    pub(crate) fn may_hold_settles(&self, channel: ChannelId) -> bool {
        self.holding_settles.contains(&channel)
    }

    /// Returns how often one message can have returned to the queue in `span`, from a delivery that never arrived.
    pub(crate) fn unseen_returns(&self, queue: QueueId, span: Span) -> u64 {
        self.unseen.get(&queue).map_or(0, |spans| spans.count_overlapping(span))
    }

    /// Returns the periods in which the queue can have sent deliveries that never arrived, each with their number at
    /// most.
    pub(crate) fn lost_deliveries(&self, queue: QueueId) -> &[(Span, u64)] {
        self.unseen_credit.get(&queue).map_or(&[], Vec::as_slice)
    }

    /// Returns the periods in which the queue may still serve a client that has gone without a close.
    pub(crate) fn ghosts_of(&self, queue: QueueId) -> impl Iterator<Item = Span> {
        self.ghosts.get(&queue).into_iter().flat_map(|ghosts| ghosts.within(Span { from: 0, to: u64::MAX }))
    }

    /// Like [`Self::deadline`], but also waits until the queue has noticed every client that is gone.
    pub(crate) fn deadline_without_ghosts(&self, queue: QueueId, since: u64, length: u64) -> u64 {
        let mut due = self.deadline(since, length);
        let Some(ghosts) = self.ghosts.get(&queue) else { return due };
        loop {
            let noticed = ghosts.end_of_gap(due - LATENCY_MAX_NS, LATENCY_MAX_NS);
            if noticed == due {
                return due;
            }
            due = self.deadline(noticed - length, length);
        }
    }

    fn disconnects_of(&self, ledger: &Ledger<'_>, channel: ChannelId) -> Option<&Spans> {
        self.disconnects.get(&ledger.channels.get(&channel)?.node)
    }

    fn of_faults(ledger: &Ledger<'_>) -> Self {
        let mut outages = blocked_periods(ledger);
        let mut node_faults = Vec::new();
        let mut disconnects: BTreeMap<NodeId, Vec<Span>> =
            ledger.history.nodes.iter().map(|node| (*node, Vec::new())).collect();

        let periods = FaultPeriods::of(ledger.history);
        for fault in &periods.faults {
            let span = Span { from: fault.from.0, to: fault.to.map_or(u64::MAX, |to| to.0) };
            outages.push(span);

            let hits_only_clients =
                !fault.victims.is_empty() && fault.victims.iter().all(|victim| matches!(victim, Victim::Client(_)));
            if hits_only_clients {
                continue;
            }
            node_faults.push(span.widened(0, AFTERMATH_NS));
            let reach = ledger.history.conditions.reach.get(&fault.fault).copied().unwrap_or(Reach::Links);
            for (node, spans) in &mut disconnects {
                if reach == Reach::Links || fault.victims.contains(&Victim::Node(*node)) {
                    spans.push(span.widened(0, AFTERMATH_NS));
                }
            }
        }

        for Downtime { node, from, to } in periods.downtimes {
            // After the heal, the cluster must work without a node that stays down.
            let to = to.or(ledger.healed.map(|healed| ledger.time(healed).max(from)));
            let span = Span { from: from.0, to: to.map_or(u64::MAX, |to| to.0) };
            outages.push(span);
            node_faults.push(span.widened(0, AFTERMATH_NS));
            disconnects.entry(node).or_default().push(span.widened(0, AFTERMATH_NS));
        }

        if ledger.history.conditions.is_always_disturbed {
            let always = Span { from: 0, to: u64::MAX };
            node_faults.push(always);
            disconnects.values_mut().for_each(|spans| spans.push(always));
        }

        // Warren reports each time that it declares a node lost, which can be many times in one fault.
        for (at, _, observation) in ledger.observations() {
            if let Observation::Revoked { owner, .. } = *observation {
                let span = ledger.span(at, at).widened(LATENCY_MAX_NS, LATENCY_MAX_NS);
                node_faults.push(span);
                disconnects.entry(owner).or_default().push(span);
            }
        }

        Self {
            outages: Spans::new(&outages),
            node_faults: Spans::new(&node_faults),
            unrest: Spans::new(&[outages, node_faults].concat()),
            disconnects: indexed(disconnects),
            ..Self::default()
        }
    }

    fn add_channel_ends(&mut self, ledger: &Ledger<'_>, consumption: &Consumption) {
        for (&channel, used) in &consumption.channels {
            let Some(lost) = ledger.channels.get(&channel).and_then(|channel| channel.lost) else { continue };
            let EventKind::ChannelLost { reason, .. } = &ledger.history.events[lost].kind else { continue };
            let reason = CloseReason::parse(reason);
            let now = ledger.time(lost).0;

            // A client records a close when it is complete, and notices a broken connection late.
            let is_prompt = !self.outages.overlaps(Span::at(now).widened(LATENCY_MAX_NS, 0));
            let mut from = now.saturating_sub(AFTERMATH_NS);
            if reason.is_voluntary() {
                from = from.max(ledger.time(used.last_active).0);
                if is_prompt {
                    from = from.max(now.saturating_sub(LATENCY_MAX_NS));
                }
            }

            let is_clean = reason.is_clean() && is_prompt || consumption.closed_in_order.contains(&channel);
            let has_hung_up = is_prompt && matches!(reason, CloseReason::NotEmptyYet | CloseReason::DoneLocking);
            let is_silent = !is_clean && !has_hung_up;
            let to = self.applied_by(now).max(if is_silent { now + AFTERMATH_NS } else { now });
            let served_until = if reason.is_voluntary() && is_prompt { now } else { from };
            let found_empty = reason == CloseReason::FoundEmpty;
            self.ends.insert(
                channel,
                ChannelEnd { span: Span { from, to }, is_clean, is_silent, found_empty, served_until },
            );
        }
    }

    fn add_unseen_deliveries(&mut self, ledger: &Ledger<'_>, consumption: &Consumption) {
        let mut unseen: BTreeMap<QueueId, Vec<Span>> = BTreeMap::new();
        let mut dispatches: BTreeMap<QueueId, Vec<(Span, u64)>> = BTreeMap::new();
        let mut ghosts: BTreeMap<QueueId, Vec<Span>> = BTreeMap::new();

        // A delivery leaves its queue up to one latency before the client would have received it.
        let mut add = |queue: QueueId, span: Span, dispatched_after: u64, credit: u64| {
            unseen.entry(queue).or_default().push(span);
            let from = span.from.saturating_sub(LATENCY_MAX_NS).max(dispatched_after.min(span.from));
            dispatches.entry(queue).or_default().push((Span { from, ..span }, credit));
        };

        // The drain subscribes again while a message is missing. A message that reached one subscription too late would
        // reach the next one at once, so they are one chance together.
        let mut idle_drains: BTreeMap<QueueId, Span> = BTreeMap::new();

        for consumer in &consumption.consumers {
            if let Some(end) = self.ends.get(&consumer.channel).filter(|end| end.found_empty) {
                idle_drains.entry(consumer.queue).or_insert(end.span).to = end.span.to;
                continue;
            }

            // A channel gets its deliveries in order, so those that its end has cut off came after the last one.
            let subscribed = ledger.time(consumer.subscribed).0;
            let last = consumer.receipts.last().map(|index| ledger.receipts[*index].dispatched_after);
            let after_last = last.map_or(subscribed, |dispatched| ledger.time(dispatched).0);

            let credit = consumer.prefetch as u64;
            let mut life = open_ended(ledger, consumer.subscribed, consumer.ended);
            if consumer.is_cancelled {
                add(consumer.queue, Span { from: life.to, to: self.applied_by(life.to) }, after_last, credit);
            }
            if let Some(end) = self.ends.get(&consumer.channel).filter(|end| end.span.from <= life.to) {
                add(consumer.queue, Span { from: end.span.from.max(life.from), to: end.span.to }, after_last, credit);
                life.to = end.span.to;
            }

            let is_replicated = ledger.promises(consumer.queue).is_replicated;
            let disconnects =
                if is_replicated { self.disconnects_of(ledger, consumer.channel) } else { Some(&self.node_faults) };
            for span in disconnects.into_iter().flat_map(|disconnects| disconnects.within(life)) {
                add(consumer.queue, span, subscribed, credit);
            }
        }
        for (queue, span) in idle_drains {
            add(queue, span, 0, u64::MAX);
        }
        for get in ledger.gets.iter().filter(|get| get.reply.is_none()) {
            let sent = ledger.time(get.sent).0;
            add(get.queue, Span { from: sent, to: self.released_by(get.channel) }, sent, 1);
        }

        let subscribed = consumption.consumers.iter().map(|consumer| (consumer.channel, consumer.queue));
        let readers = subscribed.chain(ledger.gets.iter().map(|get| (get.channel, get.queue))).collect::<BTreeSet<_>>();
        for (channel, queue) in readers {
            let Some(end) = self.ends.get(&channel).filter(|end| end.is_silent) else { continue };
            let Some(lost) = ledger.channels[&channel].lost else { continue };
            let from = end.span.from.max(ledger.time(ledger.channels[&channel].opened).0);
            ghosts.entry(queue).or_default().push(Span { from, to: ledger.time(lost).0 + AFTERMATH_NS });
        }

        self.unseen = indexed(unseen);
        self.unseen_credit = dispatches;
        self.ghosts = indexed(ghosts);
    }
}

fn indexed<K: Ord>(spans: BTreeMap<K, Vec<Span>>) -> BTreeMap<K, Spans> {
    spans.into_iter().map(|(key, spans)| (key, Spans::new(&spans))).collect::<BTreeMap<_, _>>()
}

fn open_ended(ledger: &Ledger<'_>, from: Position, to: Option<Position>) -> Span {
    Span { from: ledger.time(from).0, to: to.map_or(u64::MAX, |to| ledger.time(to).0) }
}

fn blocked_periods(ledger: &Ledger<'_>) -> Vec<Span> {
    let mut blocked = BTreeMap::new();
    let mut spans = Vec::new();
    for (at, event) in ledger.external_events() {
        match event.kind {
            EventKind::Blocked { channel } => _ = blocked.entry(channel).or_insert(at),
            EventKind::Unblocked { channel } | EventKind::ChannelLost { channel, .. } => {
                spans.extend(blocked.remove(&channel).map(|since| ledger.span(since, at)));
            }
            _ => {}
        }
    }
    spans.extend(blocked.into_values().map(|since| open_ended(ledger, since, None)));
    spans
}
