//! Finds the work that the application has not finished, and how long that work can take.

use std::collections::BTreeMap;

use ferret_analysis::ledger::{
    Account, Entry, Evidence, Ledger, Outcome,
    recording::{Answer, Consumer, EndCause, ExitCause, Publish, Time},
};
use ferret_events::QueueId;
use ferret_scenario::{application::Role, fates::ExpectedFates};

use super::{
    limits::{Limits, Patience},
    traffic::Traffic,
};
use crate::{
    processes::{
        Services,
        instance::{Instance, State},
    },
    proxy::links::CallLog,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unfinished {
    /// A clause in the past tense, such as "billing had not acked orders/3".
    pub what: String,
    pub patience: Patience,
    /// Ferret waits in case the work is coming, but the application is finished without it.
    pub is_optional: bool,
    /// If all that is left is to repeat some publishes, their indexes.
    pub failed_publishes: Option<Vec<usize>>,
}

impl Unfinished {
    fn required(what: String, patience: Patience) -> Self {
        Self { what, patience, is_optional: false, failed_publishes: None }
    }

    fn optional(patience: Patience) -> Self {
        Self { what: String::new(), patience, is_optional: true, failed_publishes: None }
    }
}

pub struct Search<'a> {
    pub evidence: &'a Evidence<'a>,
    pub calls: &'a CallLog,
    pub services: &'a Services,
    pub traffic: &'a Traffic,
    pub limits: &'a Limits,
    pub expected: &'a ExpectedFates,
    pub now: Time,
}

impl Search<'_> {
    /// Returns the first of the unfinished work that can take longest.
    pub fn run(&self) -> Option<Unfinished> {
        let has_consumer = self.evidence.recording.consumers.iter().any(|consumer| consumer.end.is_none());
        if self.services.under_test().all(Instance::is_over) && !has_consumer {
            return None;
        }
        let busy = self.services.under_test().find(|instance| instance.is_busy());
        let busy = busy.map(|it| Unfinished::required(format!("{} was computing", it.owner.name), Patience::Long));
        let of_processes = self.services.instances.iter().filter_map(|instance| self.recovery(instance));
        let of_messages = [self.unconfirmed(), self.unacked(), self.waiting(), busy];
        let found: Vec<Unfinished> = of_processes.chain(of_messages.into_iter().flatten()).collect();
        let patience = found.iter().map(|work| work.patience).max()?;
        let required = found.iter().filter(|work| !work.is_optional);
        let failed_publishes: Option<Vec<_>> = required.map(|work| work.failed_publishes.clone()).collect();
        let first = found.into_iter().min_by_key(|work| (work.is_optional, std::cmp::Reverse(work.patience)))?;
        Some(Unfinished { patience, failed_publishes: failed_publishes.map(|all| all.concat()), ..first })
    }

    /// Returns what the process has not done yet after its start or after an interruption.
    fn recovery(&self, instance: &Instance) -> Option<Unfinished> {
        let recording = self.evidence.recording;
        let name = &instance.owner.name;
        let process = instance.owner.process();
        let last_exit = recording.exits.get(name).and_then(|exits| exits.last());
        let started = match instance.state {
            State::Finished | State::Down => return None,
            // A job that succeeds and is always restarted would never be quiet.
            _ if last_exit.is_some_and(|exit| exit.cause == ExitCause::Finished) => return None,
            State::Waiting | State::Due(_) | State::Stopping(_) => {
                return Some(Unfinished::required(format!("{name} was about to start"), Patience::Long));
            }
            State::Running if instance.spec.is_simple_load() => {
                return Some(Unfinished::required(format!("{name} had not finished"), Patience::Recovery));
            }
            State::Running if instance.spec.role == Role::Helper || process.is_none() => return None,
            State::Running => instance.lives.last()?.from_ns,
        };
        let interrupted = |end: &Option<(Time, EndCause)>| {
            end.as_ref().filter(|(_, cause)| *cause != EndCause::ByClient).map(|(at, _)| *at)
        };
        let connections = || recording.connections.iter().filter(|connection| connection.process == process);
        let lost = connections().filter_map(|connection| interrupted(&connection.end)).fold(started, Time::max);
        let is_connected = connections().any(|connection| connection.opened >= lost);

        // A reply queue is needed only for the next request.
        let is_standing = |consumer: &&Consumer| !self.evidence.topology.is_reply_queue(consumer.queue, consumer.asked);
        let own_consumers = || recording.consumers.iter().filter(|it| recording.client_name(it.channel) == name);
        let consumers = || own_consumers().filter(is_standing);
        let cancelled = consumers().filter_map(|consumer| interrupted(&consumer.end)).fold(started, Time::max);
        if consumers().next().is_some() && consumers().all(|consumer| consumer.attached < Some(cancelled)) {
            let what = if is_connected { "had not subscribed again" } else { "had not reconnected" };
            // A consumer may notice the interruption only after its current job.
            let is_working = cancelled > started && self.may_have_long_job(name, cancelled);
            let patience = if is_working { Patience::Long } else { Patience::Recovery };
            return Some(Unfinished::required(format!("{name} {what}"), patience));
        }

        let of_this_life = recording.publishes.iter().enumerate().rev().take_while(|(_, it)| it.at >= started);
        let publishes = of_this_life.filter(|(_, publish)| recording.client_name(publish.channel) == name);
        let answers = publishes.clone().filter(|(index, _)| !self.traffic.is_background(*index));
        let failures = answers.filter_map(|(index, publish)| match publish.answer {
            Some((at, Answer::Nacked | Answer::Interrupted)) => Some((index, at)),
            _ => None,
        });
        let failed = failures.clone().map(|(_, at)| at).max();
        if failed.is_some_and(|failed| publishes.clone().all(|(_, publish)| publish.at <= failed)) {
            let what = format!("{name} had not published again after a failed publish");
            let failed_publishes = Some(failures.map(|(index, _)| index).collect());
            return Some(Unfinished { failed_publishes, ..Unfinished::required(what, Patience::Recovery) });
        }

        if connections().any(|connection| connection.forgotten.is_some() && connection.end.is_none()) {
            return Some(Unfinished::optional(Patience::Recovery));
        }

        // The process may be starting or backing off. It may as well connect only when it has work, or never.
        let may_connect_soon = !is_connected && self.now < lost + self.limits.liveness;
        may_connect_soon.then(|| Unfinished::optional(Patience::Short))
    }

    /// Returns whether a job that the process had at `interrupted` may outlast the wait for a recovery. That is so
    /// unless the run has seen that the jobs of its queue are short. A thread that sleeps in a job is `unseen` work.
    fn may_have_long_job(&self, name: &str, interrupted: Time) -> bool {
        /// A job is short if this many of them fit into the wait for a recovery.
        const SHORT_JOBS: Time = 10;

        let recording = self.evidence.recording;
        let mut longest_jobs: BTreeMap<QueueId, Time> = BTreeMap::new();
        let mut unfinished = Vec::new();
        for delivery in recording.consumed().filter(|it| recording.client_name(it.channel) == name) {
            match delivery.acked().filter(|_| !delivery.no_ack) {
                Some(acked) => {
                    let longest = longest_jobs.entry(delivery.queue).or_default();
                    *longest = acked.saturating_sub(delivery.at).max(*longest);
                }
                None if delivery.until() >= interrupted => unfinished.push(delivery.queue),
                None => {}
            }
        }

        let short = self.limits.wait_for(Patience::Recovery) / SHORT_JOBS;
        let awaits_reply = self.calls.calls.iter().any(|call| {
            call.client.process == name && call.arrived.is_some() && call.reply.is_none() && call.fault.is_none()
        });
        unfinished.iter().any(|queue| awaits_reply || longest_jobs.get(queue).is_none_or(|job| *job > short))
    }

    /// Background traffic always has a message under way, so only its older messages are unfinished.
    fn is_awaited(&self, publish: usize) -> bool {
        !self.traffic.is_background(publish)
            || self.evidence.recording.publishes[publish].at + self.limits.quiet < self.now
    }

    fn unconfirmed(&self) -> Option<Unfinished> {
        let mut publishes = self.evidence.recording.publishes.iter().enumerate();
        let is_unanswered = |publish: &Publish| publish.awaited.is_some() && publish.answer.is_none();
        let (index, _) = publishes.find(|(index, publish)| is_unanswered(publish) && self.is_awaited(*index))?;
        let what = format!("{} was not confirmed", self.evidence.recording.message_name(index));
        Some(Unfinished::required(what, Patience::Recovery))
    }

    fn unacked(&self) -> Option<Unfinished> {
        let mut unsettled = self.evidence.recording.consumed().filter(|delivery| delivery.settled.is_none());
        let delivery = unsettled.find(|delivery| delivery.publish.is_none_or(|index| self.is_awaited(index)))?;
        let message =
            delivery.publish.map_or("a message".to_owned(), |index| self.evidence.recording.message_name(index));
        let what = format!("{} had not acked {message}", self.evidence.recording.client_name(delivery.channel));
        Some(Unfinished::required(what, Patience::Long))
    }

    /// Returns the message in a queue or in a delayed exchange that can take longest to leave it.
    fn waiting(&self) -> Option<Unfinished> {
        let recording = self.evidence.recording;
        let readers = self.readers();
        let mut running = self.services.under_test().filter(|instance| !instance.is_over());
        let has_idle_process = running.any(|instance| self.traffic.is_idle(recording, instance));
        let ledger = Ledger::of(self.evidence);
        let waiting = ledger.entries().filter(|(account, entry)| is_waiting(account, entry));
        let waiting = waiting.filter(|(account, _)| self.is_awaited(account.index)).filter_map(|(account, entry)| {
            let queue = entry.queue?;
            // The application has the usual time for a message from the moment at which it is due.
            let held_until = self.evidence.held_until(account, queue).map(|due| due + self.limits.liveness);
            let due = entry.entered.from.0.max(held_until.unwrap_or(0));
            let delay = self.evidence.delay(account, entry).or(due.checked_sub(self.now));
            let patience = match (delay, readers.get(&queue)) {
                (Some(delay), _) if !self.limits.is_out_of_reach(delay) => Some(Patience::Long),
                // The queue that dead-letters the message can take longer than the message's TTL.
                (_, Some(Patience::Recovery)) if entry.is_dead_letter => Some(Patience::Long),
                (_, Some(patience)) => Some(*patience),
                (_, None) if self.will_expire_in_retry(account, entry) => Some(Patience::Long),
                (_, None) if has_idle_process && !entry.is_dead_letter => None,
                (_, None) => return None,
            };
            let is_expected = self.expected.allows("queued", &recording.queue(queue).name);
            (!is_expected).then_some((account.index, queue, patience))
        });
        let (publish, queue, patience) = waiting.min_by_key(|(.., patience)| std::cmp::Reverse(*patience))?;
        // The queue has had no consumer yet. An idle process may be one that is slow to start.
        let Some(patience) = patience else { return Some(Unfinished::optional(Patience::Recovery)) };
        // Without a confirm, the message may never have reached the queue.
        let state = if recording.publishes[publish].confirms { "was waiting in" } else { "was still expected from" };
        let what = format!("{} {state} queue {}", recording.message_name(publish), recording.queue(queue));
        Some(Unfinished::required(what, patience))
    }

    /// Returns whether a consumer has passed the message on to a queue that will drop it. It is not parked there.
    fn will_expire_in_retry(&self, account: &Account<'_>, entry: &Entry) -> bool {
        let recording = self.evidence.recording;
        let publisher = recording.client_name(account.publish.channel);
        let is_of_consumer = || recording.consumers.iter().any(|it| recording.client_name(it.channel) == publisher);
        let expires = self.evidence.ttl(account, entry).is_some_and(|ttl| !self.limits.is_out_of_reach(ttl));
        expires && (entry.is_dead_letter || is_of_consumer())
    }

    /// Returns the queues that the application reads, each with the time that its readers can need for a message.
    fn readers(&self) -> BTreeMap<QueueId, Patience> {
        let recording = self.evidence.recording;
        // A client that polls, or that ends its own subscriptions, can come back at any time.
        let polls = recording.gets.iter().map(|get| (get.queue, get.channel, Patience::Long));
        let subscriptions = recording.consumers.iter().map(|consumer| {
            let exit = recording.next_exit(consumer.channel, consumer.asked);
            let is_paused = matches!(consumer.end, Some((_, EndCause::ByClient)))
                && exit.is_none_or(|exit| exit.cause == ExitCause::Finished);
            (consumer.queue, consumer.channel, if is_paused { Patience::Long } else { Patience::Recovery })
        });
        let mut readers = BTreeMap::new();
        for (queue, channel, patience) in polls.chain(subscriptions) {
            let connection = recording.connection(channel);
            // An exclusive queue ends with its connection, so its reader cannot come back for the messages.
            let is_exclusive_at = |(at, _): &(Time, EndCause)| self.evidence.topology.rules(queue, *at).exclusive;
            if !connection.is_of_application() || connection.end.as_ref().is_some_and(is_exclusive_at) {
                continue;
            }

            let is_reader = |instance: &&Instance| connection.service() == Some(&instance.owner.name);
            let instance = self.services.instances.iter().find(is_reader);
            let is_gone =
                connection.service().is_none() || instance.is_some_and(|it| it.is_over() && !it.is_replaced());
            let longest = readers.entry(queue).or_insert(Patience::Short);
            *longest = if is_gone { *longest } else { patience.max(*longest) };
        }
        readers
    }
}

/// Before the drain, a message that is in its queue looks like one that is missing.
fn is_waiting(account: &Account<'_>, entry: &Entry) -> bool {
    let may_be_accepted = account.publish.confirmed().is_some() || !account.publish.confirms || entry.deliveries > 0;
    let looks_missing = entry.settled.is_none() && matches!(entry.outcome, Outcome::Lost(_) | Outcome::Unchecked(_));
    may_be_accepted && looks_missing
}
