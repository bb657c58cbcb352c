//! Computes the waits of a run by brute force, from the definitions in `docs/reference/metrics.md`.
//!
//! It shares no code with the engine. It lists every wait as an interval, and searches the events for each one.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, CloseReason, Delivery, EventKind, MessageId, PublishOutcome, Settle, nanos};
use ferret_scenario::{AcquireMode, Publishers};

use super::{Run, draw::Platform};

pub(super) const MS: u64 = 1_000_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) from: u64,
    pub(super) to: u64,
}

/// A period without service, and the time of the service before it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outage {
    pub(super) span: Span,
    pub(super) served_before: u64,
}

pub(super) struct Publish {
    pub(super) id: MessageId,
    pub(super) queue: u32,
    pub(super) sent: u64,
    pub(super) answered: u64,
    pub(super) outcome: PublishOutcome,
    channel: ChannelId,
}

pub(super) struct Receipt {
    pub(super) at: u64,
    pub(super) queue: u32,
    pub(super) delivery: Delivery,
    channel: ChannelId,
    /// When the client settled the delivery or lost its channel, and whether that returned the message.
    released: Option<(u64, bool)>,
}

/// Lists of values by queue.
pub(super) type Samples = BTreeMap<u32, Vec<u64>>;

#[derive(Default)]
pub(super) struct Naive {
    pub(super) load_end: u64,
    pub(super) publishes: Vec<Publish>,
    pub(super) receipts: Vec<Receipt>,
    pub(super) confirm: Samples,
    pub(super) due_to_confirm: Samples,
    pub(super) end_to_end: Samples,
    pub(super) publish_outages: Vec<Outage>,
    pub(super) delivery_outages: Vec<Outage>,
    clients: BTreeMap<ChannelId, u32>,
    drain: u64,
    /// The waits for a confirm, by queue.
    waits: BTreeMap<u32, Vec<Span>>,
}

impl Naive {
    pub(super) fn of(run: &Run) -> Self {
        let first = |kind: EventKind| run.events.iter().find(|event| event.kind == kind).map(|event| event.at.0);
        let end = run.events.last().expect("a history has events").at.0;
        let mut naive = Self {
            load_end: first(EventKind::LoadStopped).expect("the load has ended"),
            drain: first(EventKind::DrainBegan).unwrap_or(end),
            ..Self::default()
        };
        naive.read(run, end);
        naive.sample_latencies(run);
        if run.case.platform == Platform::Application {
            return naive;
        }

        naive.wait_for_confirms(run);
        for queue in 0..run.scenario.queues.len() as u32 {
            let confirms =
                naive.publishes.iter().filter(|it| it.queue == queue && it.outcome == PublishOutcome::Confirmed);
            let confirms: Vec<u64> = confirms.map(|it| it.answered).collect();
            naive.publish_outages.extend(outages(naive.waits.get(&queue).map_or(&[], Vec::as_slice), &confirms));
            let of_deliveries = [naive.consumer_outages(run, queue), naive.getter_outages(run, queue)].concat();
            naive.delivery_outages.extend(of_deliveries);
        }
        naive
    }

    fn read(&mut self, run: &Run, end: u64) {
        for (index, event) in run.events.iter().enumerate() {
            let at = event.at.0;
            let mut later = run.events[index..].iter();
            match event.kind {
                EventKind::ChannelOpened { client, channel, .. } => _ = self.clients.insert(channel, client.0),
                EventKind::Publish { message: id, queue, channel } => {
                    let answer = later.find_map(|event| match event.kind {
                        EventKind::PublishOutcome { message, outcome } if message == id => Some((event.at.0, outcome)),
                        _ => None,
                    });
                    let (answered, outcome) = answer.unwrap_or((end, PublishOutcome::Unknown));
                    self.publishes.push(Publish { id, queue: queue.0, sent: at, answered, outcome, channel });
                }
                EventKind::Deliver { channel, queue, delivery }
                | EventKind::GetReply { channel, queue, delivery: Some(delivery) } => {
                    let released = later.find_map(|it| Some((it.at.0, release(&it.kind, channel, delivery.tag)?)));
                    self.receipts.push(Receipt { at, queue: queue.0, delivery, channel, released });
                }
                _ => {}
            }
        }
    }

    fn sample_latencies(&mut self, run: &Run) {
        for publish in &self.publishes {
            let has_waited = match publishers(run).get(publish.id.publisher.0 as usize) {
                Some(group) if run.case.platform != Platform::Application => {
                    // `due_times` has the wait of a publish without an answer.
                    (group.confirms || group.transactions) && publish.outcome != PublishOutcome::Unknown
                }
                _ => publish.outcome != PublishOutcome::Unknown || publish.answered > publish.sent,
            };
            if has_waited {
                self.confirm.entry(publish.queue).or_default().push(publish.answered - publish.sent);
            }

            let mut seen = BTreeSet::new();
            for receipt in self.receipts.iter().filter(|it| it.delivery.message == Some(publish.id)) {
                if seen.insert(receipt.queue) {
                    self.end_to_end.entry(receipt.queue).or_default().push(receipt.at - publish.sent);
                }
            }
        }
    }

    /// Returns the periods in which the client runs and works, given the end of its work.
    fn lives(&self, run: &Run, client: u32, until: u64) -> Vec<Span> {
        let name = &run.record.timeline.clients[client as usize].name;
        let crash =
            run.record.faults.iter().find(|fault| fault.kind.name() == "client-crash" && name.starts_with("p-"));
        match crash.and_then(|crash| crash.began_ns.zip(crash.ended_ns)) {
            Some((began, ended)) if ended < until => vec![Span { from: 0, to: began }, Span { from: ended, to: until }],
            Some((began, _)) => vec![Span { from: 0, to: began.min(until) }],
            None => vec![Span { from: 0, to: until }],
        }
    }

    fn wait_for_confirms(&mut self, run: &Run) {
        let groups = publishers(run);
        let mut due_times: Vec<(u32, Span)> = Vec::new();
        let mut unanswered = Vec::new();
        for (client, group) in (0..).zip(&groups).filter(|(_, group)| group.confirms || group.transactions) {
            for life in self.lives(run, client, group.until.map_or(u64::MAX, nanos).min(self.load_end)) {
                due_times.extend(
                    self.due_times(run, client, group, life, &mut unanswered)
                        .into_iter()
                        .map(|it| (group.queue as u32, it)),
                );
            }
        }

        // Forwarders and the seeders of locks have no schedule.
        for publish in self.publishes.iter().filter(|it| it.id.publisher.0 as usize >= groups.len()) {
            let waited_until = self.unscheduled_wait(run, publish);
            due_times.push((publish.queue, Span { from: publish.sent, to: waited_until }));
        }

        for (queue, waited) in unanswered {
            self.confirm.entry(queue).or_default().push(waited);
        }
        for (queue, span) in due_times {
            self.due_to_confirm.entry(queue).or_default().push(span.to.saturating_sub(span.from));
            self.waits.entry(queue).or_default().push(span);
        }
    }

    /// Returns the client's first confirm after a publish that failed, if that is before `until`.
    fn next_confirm(&self, failed: &Publish, until: u64) -> Option<u64> {
        let own = self.publishes.iter().filter(|it| it.id.publisher == failed.id.publisher);
        let confirms = own.filter(|it| it.outcome == PublishOutcome::Confirmed).map(|it| it.answered);
        confirms.filter(|at| (failed.answered..until).contains(at)).min()
    }

    /// Returns when a client without further messages stopped trying: at its next channel after its last failure.
    fn gave_up(&self, run: &Run, client: u32, until: u64) -> u64 {
        let failures = self.publishes.iter().filter(|it| it.id.publisher.0 == client && it.answered <= until);
        let failed = failures.filter(|it| it.outcome != PublishOutcome::Confirmed).map(|it| it.answered).max();
        let opened =
            run.events.iter().filter(|event| Some(event.at.0) >= failed).find(
                |event| matches!(event.kind, EventKind::ChannelOpened { client: opener, .. } if opener.0 == client),
            );
        opened.map_or(until, |event| event.at.0.min(until))
    }

    /// Returns whether this or another publish of the client has timed out since the client's last confirm.
    fn is_ended_by_timeout(&self, run: &Run, publish: &Publish, life: Span) -> bool {
        let own = self.publishes.iter().filter(|it| it.id.publisher == publish.id.publisher);
        own.filter(|it| it.outcome == PublishOutcome::Unknown && (life.from..=publish.answered).contains(&it.answered))
            .filter(|it| it.answered + MS >= it.sent + nanos(run.scenario.run.publish_timeout))
            .any(|it| self.next_confirm(it, publish.answered).is_none())
    }

    fn unscheduled_wait(&self, run: &Run, publish: &Publish) -> u64 {
        if publish.outcome == PublishOutcome::Confirmed || publish.answered >= self.load_end {
            return publish.answered;
        }
        let next = self.next_confirm(publish, self.load_end);
        next.unwrap_or_else(|| self.gave_up(run, publish.id.publisher.0, self.load_end))
    }

    /// Returns the wait of each due time in one life of a publisher. Adds the queue and the wait of each publish
    /// without an answer to `unanswered`.
    fn due_times(
        &self,
        run: &Run,
        client: u32,
        group: &Publishers,
        life: Span,
        unanswered: &mut Vec<(u32, u64)>,
    ) -> Vec<Span> {
        let start = group.start.map_or(0, nanos);
        let period = |at: u64| {
            let progress = group.ramp.map_or(1.0, |ramp| at.saturating_sub(start) as f64 / nanos(ramp) as f64);
            (1e9 * f64::from(group.channels) / group.rate / progress.clamp(0.1, 1.0)).round() as u64
        };
        let own = self.publishes.iter().filter(|it| it.id.publisher.0 == client);
        let before = own.clone().filter(|it| it.sent < life.from).map(|it| it.id.sequence).max().unwrap_or(0);
        let own: Vec<&Publish> = own.filter(|it| it.sent >= life.from && it.sent <= life.to).collect();
        let limit = group.messages.unwrap_or(u64::MAX);
        let sent_all =
            own.iter().find(|it| it.id.sequence >= limit).map(|it| it.sent).or((before >= limit).then_some(0));

        // Each lane has its latest channel and its next due time.
        let mut lanes: Vec<(Option<ChannelId>, Option<u64>)> = vec![(None, None); group.channels as usize];
        let mut remaining = limit.saturating_sub(before);
        let mut waits = Vec::new();
        let expected_at = if life.from > 0 { 0 } else { first_disturbance(run).min(life.to) };
        for publish in own {
            let is_current = |channel: ChannelId| !self.was_replaced(run, channel, publish.sent);
            let known = lanes.iter().position(|(channel, _)| *channel == Some(publish.channel));
            let lane = known.or_else(|| lanes.iter().position(|(channel, _)| !channel.is_some_and(is_current)));
            let mut times = vec![publish.sent];
            if let Some(lane) = lane.filter(|_| remaining > 0) {
                let first_due = (publish.sent >= expected_at).then_some(start.max(life.from));
                let due = lanes[lane].1.or(first_due).map_or(publish.sent, |due| due.min(publish.sent));
                let resumed =
                    if known.is_some() { due.max(publish.sent.saturating_sub(100 * MS)) } else { publish.sent };
                let all = std::iter::successors(Some(due), |at| Some(at + period(*at)));
                times = all.take_while(|at| *at <= resumed).take(remaining as usize).collect();
                lanes[lane] = (Some(publish.channel), Some(resumed + period(publish.sent)));
            }
            remaining = remaining.min(limit.saturating_sub(publish.id.sequence));

            let is_last_try = !group.retry && sent_all.is_some_and(|at| at <= publish.answered);
            let to = if publish.outcome == PublishOutcome::Confirmed || publish.answered >= life.to || is_last_try {
                publish.answered
            } else {
                let has_finished = sent_all.is_some() && !group.retry;
                let stopped = if has_finished { self.gave_up(run, client, life.to) } else { life.to };
                self.next_confirm(publish, life.to).unwrap_or(stopped)
            };
            if publish.outcome == PublishOutcome::Unknown {
                let waited_until = if self.is_ended_by_timeout(run, publish, life) { to } else { publish.answered };
                unanswered.push((publish.queue, waited_until - publish.sent));
            }
            waits.extend(times.into_iter().map(|from| Span { from, to }));
        }

        for (_, due) in lanes {
            let all = std::iter::successors(Some(due.unwrap_or(start.max(life.from))), |at| Some(at + period(*at)));
            let unsent = all.take_while(|at| *at < life.to).take(remaining as usize);
            waits.extend(unsent.map(|from| Span { from, to: life.to }));
        }
        waits
    }

    /// Returns whether the channel was lost by `at`, or its client had opened another connection.
    fn was_replaced(&self, run: &Run, channel: ChannelId, at: u64) -> bool {
        run.events.iter().take_while(|event| event.at.0 <= at).any(|event| match event.kind {
            EventKind::ChannelLost { channel: lost, .. } => lost == channel,
            EventKind::ChannelOpened { client, channel: other, connection, .. } => {
                client.0 == self.clients[&channel] && other > channel && connection == ferret_events::Connection::New
            }
            _ => false,
        })
    }

    fn consumer_outages(&self, run: &Run, queue: u32) -> Vec<Outage> {
        let mut wanted = Vec::new();
        for (client, until) in consumers(run, queue, self.load_end) {
            wanted.extend(self.wanted(run, client, until.min(self.drain)));
        }

        let receipts: Vec<&Receipt> = self.receipts.iter().filter(|it| it.queue == queue).collect();
        let mut waits = Vec::new();
        for (index, receipt) in receipts.iter().enumerate() {
            let id = receipt.delivery.message;
            let ready = match receipts[..index].iter().rfind(|it| it.delivery.message == id) {
                None => self
                    .publishes
                    .iter()
                    .find(|it| Some(it.id) == id && it.outcome == PublishOutcome::Confirmed)
                    .map(|it| it.answered),
                Some(_) => {
                    let earlier = receipts[..index].iter().filter(|it| it.delivery.message == id);
                    let previous = earlier.clone().map(|it| it.at).max();
                    let returns = earlier.filter_map(|it| it.released).filter(|(_, is_returned)| *is_returned);
                    returns.map(|(at, _)| at).filter(|at| Some(*at) >= previous && *at <= receipt.at).max()
                }
            };
            let Some(ready) = ready else { continue };
            waits.extend(wanted.iter().map(|it| Span { from: it.from.max(ready), to: it.to.min(receipt.at) }));
        }
        outages(&waits, &receipts.iter().map(|it| it.at).collect::<Vec<_>>())
    }

    /// Returns the periods in which the consumer wanted a message.
    fn wanted(&self, run: &Run, client: u32, until: u64) -> Vec<Span> {
        let is_own = |channel: &ChannelId| self.clients.get(channel) == Some(&client);
        let receipts: Vec<&Receipt> = self.receipts.iter().filter(|it| is_own(&it.channel)).collect();
        let subscribed =
            run.events.iter().find(|it| matches!(it.kind, EventKind::Subscribe { ref channel, .. } if is_own(channel)));
        let subscribed = subscribed.map(|event| event.at.0).filter(|at| *at < first_disturbance(run).min(until));

        // The limit of each subscription, or `None` if it is cancelled.
        let mut limits: BTreeMap<ChannelId, Option<usize>> = BTreeMap::new();
        let mut resumes = subscribed.unwrap_or(0);
        let mut spans = Vec::new();
        let mut from = 0;
        for event in &run.events {
            let (EventKind::Subscribe { channel, .. }
            | EventKind::Cancel { channel, .. }
            | EventKind::ChannelLost { channel, .. }
            | EventKind::Deliver { channel, .. }
            | EventKind::Settle { channel, .. }) = event.kind
            else {
                continue;
            };
            if is_own(&channel) {
                spans.extend(
                    wanted_from(from, &limits, &receipts)
                        .then_some(Span { from: from.max(resumes), to: event.at.0.min(until) }),
                );
                from = event.at.0;
                match &event.kind {
                    EventKind::Subscribe { prefetch, no_ack, .. } => {
                        limits.insert(
                            channel,
                            Some(if *no_ack || *prefetch == 0 { usize::MAX } else { usize::from(*prefetch) }),
                        );
                    }
                    EventKind::Cancel { .. } => _ = limits.insert(channel, None),
                    EventKind::ChannelLost { reason, .. } => {
                        limits.remove(&channel);
                        if CloseReason::parse(reason) == CloseReason::Left {
                            resumes = from + 200 * MS;
                        }
                    }
                    _ => {}
                }
            }
        }
        spans.extend(wanted_from(from, &limits, &receipts).then_some(Span { from: from.max(resumes), to: until }));
        spans
    }

    fn getter_outages(&self, run: &Run, queue: u32) -> Vec<Outage> {
        let mut waits = Vec::new();
        for (client, interval) in getters(run, queue) {
            let is_own = |channel: &ChannelId| self.clients.get(channel) == Some(&client);
            let mut due = None;
            let mut sent = None;
            let mut has_started = false;
            for event in &run.events {
                let at = event.at.0;
                if !has_started && at >= first_disturbance(run).min(self.load_end) {
                    due = due.or(Some(0));
                    has_started = true;
                }
                match &event.kind {
                    EventKind::Get { channel, .. } if is_own(channel) && at <= self.load_end => {
                        has_started = true;
                        due = Some(due.map_or(at, |due: u64| due.min(at)));
                        sent = Some(at);
                    }
                    EventKind::GetReply { channel, .. } if is_own(channel) && sent.is_some() => {
                        waits.extend(due.map(|from| Span { from, to: at }));
                        due = sent.take().zip(interval).map(|(sent, interval)| sent + interval);
                    }
                    EventKind::ChannelLost { channel, .. } if is_own(channel) => {
                        waits.extend(due.filter(|_| sent.take().is_some()).map(|from| Span { from, to: at }));
                        due = due.or(Some(at));
                    }
                    _ => {}
                }
            }
            waits.extend(due.map(|from| Span { from, to: self.load_end }));
        }

        let replies = run.events.iter().filter(|event| {
            matches!(event.kind, EventKind::GetReply { queue: of, .. } | EventKind::Deliver { queue: of, .. } if of.0 == queue)
        });
        outages(&waits, &replies.map(|event| event.at.0).collect::<Vec<_>>())
    }
}

/// Returns whether a consumer with these subscriptions wants a message just after `at`.
fn wanted_from(at: u64, limits: &BTreeMap<ChannelId, Option<usize>>, receipts: &[&Receipt]) -> bool {
    let unacked = |channel: ChannelId| {
        let received = receipts.iter().filter(|it| it.channel == channel && it.at <= at);
        received.filter(|it| it.released.is_none_or(|(released, _)| released > at)).count()
    };
    limits.is_empty() || limits.iter().any(|(channel, limit)| limit.is_some_and(|limit| unacked(*channel) < limit))
}

/// If `event` ends the delivery with this tag, returns whether its message goes back to the queue.
fn release(event: &EventKind, channel: ChannelId, tag: u64) -> Option<bool> {
    match *event {
        EventKind::ChannelLost { channel: lost, .. } if lost == channel => Some(true),
        EventKind::Settle { channel: own, tag: settled, settle } if own == channel => {
            let (multiple, requeue) = match settle {
                Settle::Ack { multiple } => (multiple, false),
                Settle::Reject { requeue } => (false, requeue),
                Settle::Nack { multiple, requeue } => (multiple, requeue),
            };
            (settled == tag || multiple && settled > tag).then_some(requeue)
        }
        _ => None,
    }
}

/// Returns when the first fault began that is not mild.
pub(super) fn first_disturbance(run: &Run) -> u64 {
    let is_mild = |step: u32| {
        let text = &run.case.text[run.scenario.steps[step as usize - 1].span.clone()];
        text.contains("add = '1ms'") || text.contains("sync = '4ms'")
    };
    let faults = run.record.faults.iter().filter(|fault| !is_mild(fault.step));
    faults.filter_map(|fault| fault.began_ns).min().unwrap_or(u64::MAX)
}

/// Returns the group of each publisher, by client id.
pub(super) fn publishers(run: &Run) -> Vec<&Publishers> {
    run.scenario.publishers.iter().flat_map(|group| std::iter::repeat_n(group, group.count as usize)).collect()
}

fn members(run: &Run, group: &str) -> Vec<u32> {
    let lanes = (0..).zip(&run.record.timeline.clients);
    lanes.filter(|(_, lane)| lane.name.starts_with(&format!("{group}-"))).map(|(client, _)| client).collect()
}

/// Returns each client that subscribes to the queue, with the end of its work.
fn consumers(run: &Run, queue: u32, load_end: u64) -> Vec<(u32, u64)> {
    let mut found = Vec::new();
    for group in run.scenario.consumers.iter().filter(|group| group.queue == queue as usize) {
        found.extend(members(run, &group.name).into_iter().map(|client| (client, group.until.map_or(u64::MAX, nanos))));
    }
    for group in run.scenario.lockers.iter().filter(|it| it.queue == queue as usize && it.take == AcquireMode::Consume)
    {
        found.extend(members(run, &group.name).into_iter().map(|client| (client, load_end)));
    }
    found
}

/// Returns each client that polls the queue, with the time between its gets if that is fixed.
fn getters(run: &Run, queue: u32) -> Vec<(u32, Option<u64>)> {
    let mut found = Vec::new();
    for group in run.scenario.getters.iter().filter(|group| group.queue == queue as usize) {
        found.extend(members(run, &group.name).into_iter().map(|client| (client, Some((1e9 / group.rate) as u64))));
    }
    for group in run.scenario.lockers.iter().filter(|it| it.queue == queue as usize && it.take == AcquireMode::Get) {
        found.extend(members(run, &group.name).into_iter().map(|client| (client, None)));
    }
    found
}

/// Returns the stretches that `waits` cover between two consecutive `services`.
fn outages(waits: &[Span], services: &[u64]) -> Vec<Outage> {
    let mut waits: Vec<Span> = waits.iter().copied().filter(|wait| wait.from < wait.to).collect();
    waits.sort_by_key(|wait| wait.from);
    let bounds: BTreeSet<u64> = services.iter().copied().chain([0, u64::MAX]).collect();

    let mut found: Vec<Outage> = Vec::new();
    for (&served_before, &served) in bounds.iter().zip(bounds.iter().skip(1)) {
        for wait in &waits {
            let span = Span { from: wait.from.max(served_before), to: wait.to.min(served) };
            match found.last_mut() {
                _ if span.from >= span.to => {}
                Some(last) if last.served_before == served_before && span.from <= last.span.to => {
                    last.span.to = last.span.to.max(span.to);
                }
                _ => found.push(Outage { span, served_before }),
            }
        }
    }
    found
}
