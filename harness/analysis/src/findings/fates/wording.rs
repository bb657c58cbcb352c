//! Describes the messages that do not pass.

use std::collections::BTreeMap;

use ferret_events::{EventKind, Settle};
use ferret_record::{Fact, Facts};

use super::{
    Subject,
    kind::Kind,
    situations::Situations,
    table::{Consumer, Discarding, Failure, Holding, Loss, NoConsumer, Retry, Situation, Takeback},
};
use crate::{
    findings::{
        CYCLE_LOG_LINE, Case, SHOWN, Wait,
        causes::{Cause, Scope, causes, closed_by_broker},
        counted, duration,
        publishing::durability_risk,
        quoted, were,
    },
    ledger::{
        Account, Entry, Outcome,
        recording::{Delivery, EndCause, ExitCause, NEVER, Recording, Seen},
    },
};

const DEFAULT_LIMIT: &str = "Warren kept the message, but a quorum queue of RabbitMQ 4 drops it after 21 deliveries \
    (from 4.3 on, `basic.nack` does not count)";
const RAISE_LIVENESS: &str =
    "In real time, Ferret waits only for `liveness`. If the work is only slow, raise that under `[run]`";

pub fn summary(situation: Situation, count: usize) -> String {
    match situation {
        Situation::Lost(Loss::Confirmed) => {
            counted(count, "confirmed message was lost", "confirmed messages were lost")
        }
        _ => format!("{} {}", were(count), Kind::of(situation).predicate()),
    }
}

/// Counts the unchecked messages by their reason.
pub fn unchecked<'a>(subjects: impl Iterator<Item = Subject<'a>>) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for subject in subjects {
        if let Subject::Publish(_, Entry { outcome: Outcome::Unchecked(why), .. }) = subject {
            *counts.entry(why).or_default() += 1;
        }
    }
    let reasons = counts.iter().take(SHOWN).map(|(why, count)| format!("{} not checked: {why}", were(*count)));
    reasons.collect::<Vec<_>>().join(". ")
}

pub struct Wording<'s, 'a> {
    pub situations: &'s Situations<'a>,
}

impl Wording<'_, '_> {
    fn recording(&self) -> &Recording {
        self.situations.ledger.evidence.recording
    }

    pub fn case(&self, subject: Subject<'_>, situation: Situation) -> Case {
        let (account, entry) = match subject {
            Subject::Publish(account, entry) => (account, entry),
            Subject::Foreign(delivery) => return self.automatic_ack(delivery),
        };
        let recording = self.recording();
        let of_publish = || Case::of_message(self.situations.ledger, account, entry);
        let Some(queue) = entry.queue else { return of_publish() };
        let mut deliveries = account.consumed_from(queue, recording);
        let ended = self.situations.conclusion.ending.at;
        let case = match situation {
            Situation::AutoAcked => deliveries.rfind(|it| it.no_ack).map(|delivery| self.automatic_ack(delivery)),
            Situation::AckedAfter(_) => deliveries.rev().nth(1).map(|delivery| {
                let held = duration(delivery.until().saturating_sub(delivery.at));
                self.received(delivery, &format!(", and had not acked it when the broker took it back {held} later"))
            }),
            Situation::Poison => self.poison(account, entry),
            Situation::OverDefaultLimit => deliveries
                .next_back()
                .map(|last| self.received(last, &format!(", after {} earlier deliveries", entry.deliveries - 1))),
            Situation::Republished => {
                let rounds = self.situations.lineage.descent(account.index).rounds;
                let text = format!("published {} again, in round {rounds} of a loop", quoted(recording, account.index));
                Some(Case { text, ..of_publish() })
            }
            Situation::Held(holding @ (Holding::Overtaken | Holding::Alone), _) => {
                let last = deliveries.clone().rfind(|delivery| delivery.at <= ended);
                deliveries.next().zip(last).map(|(first, last)| {
                    let later = if holding == Holding::Overtaken { ", although it acked later deliveries" } else { "" };
                    let again = if std::ptr::eq(first, last) { "" } else { " again" };
                    let held = duration(ended - last.at);
                    if self.has_uncommitted_ack(last) {
                        return self
                            .received(last, &format!("{again}, acked it, and had not sent `tx.commit` {held} later"));
                    }
                    self.received(last, &format!("{again}, and had not acked it {held} later{later}"))
                })
            }
            _ => None,
        };
        case.unwrap_or_else(of_publish)
    }

    fn received(&self, delivery: &Delivery, rest: &str) -> Case {
        let recording = self.recording();
        let message = delivery.publish.map_or_else(|| "a message".to_owned(), |index| quoted(recording, index));
        let text = format!("received {message} from queue {}{rest}", recording.queue(delivery.queue));
        Case { at: delivery.at, channel: delivery.channel, publish: delivery.publish, text }
    }

    fn automatic_ack(&self, delivery: &Delivery) -> Case {
        let recording = self.recording();
        let end = recording.channel(delivery.channel).end.as_ref();
        let cut = end.filter(|(_, end)| *end == EndCause::ConnectionLost).map(|(at, _)| (*at, "lost its connection"));
        let exit = recording.next_exit(delivery.channel, delivery.at).map(|exit| (exit.at, "its process ended"));
        let interruption = exit.filter(|(at, _)| *at < self.situations.conclusion.ending.at).or(cut);
        let rest =
            interruption.map(|(at, how)| format!(", and {how} {} later", duration(at.saturating_sub(delivery.at))));
        self.received(delivery, &format!(" with an automatic ack{}", rest.unwrap_or_default()))
    }

    fn poison(&self, account: &Account<'_>, entry: &Entry) -> Option<Case> {
        let consumed =
            if entry.deliveries > 0 { entry } else { account.entries.iter().rfind(|it| it.deliveries > 0)? };
        let mut deliveries = account.consumed_from(consumed.queue?, self.recording());
        let count = deliveries.clone().count();
        let fate = self.situations.ledger.describe(account, entry);
        Some(self.received(deliveries.next()?, &format!(" for the first of {count} times. It {fate}")))
    }

    /// Returns the events that may explain the fate of `subjects`, which are all in this situation.
    pub fn causes(&self, subjects: &[Subject<'_>], situation: Situation) -> Vec<Cause> {
        let [subject @ Subject::Publish(account, entry), ..] = subjects else { return Vec::new() };
        let recording = self.recording();
        let readers = entry.queue.and_then(|queue| self.situations.leftovers.readers.get(&queue));
        let answered = account.publish.answer.map_or(NEVER, |(at, _)| at);

        let channel = match situation {
            Situation::AckedAfter(Takeback::SlowJob | Takeback::MissedHeartbeats) | Situation::Poison => {
                Some(self.case(*subject, situation).channel)
            }
            Situation::Held(..) => readers.map(|readers| readers.held.unwrap_or(readers.channel)),
            Situation::Left(..) => readers.map(|readers| readers.channel),
            Situation::Failed(Failure::Unconfirmed, _) if answered >= self.situations.conclusion.ending.at => {
                Some(account.publish.channel)
            }
            Situation::Failed(Failure::Unconfirmed, _) | Situation::Lost(Loss::WithoutConfirms) => {
                return Vec::from_iter(self.refusal(subjects));
            }
            _ => None,
        };
        let Some(channel) = channel else { return Vec::new() };
        causes(self.situations.ledger.evidence, &Scope::of_process(recording, &recording.connection(channel).process))
    }

    /// Quotes the error with which the broker closed the channel of one of these publishes.
    fn refusal(&self, subjects: &[Subject<'_>]) -> Option<Cause> {
        let recording = self.recording();
        subjects.iter().find_map(|subject| {
            let Subject::Publish(Account { publish, .. }, _) = subject else { return None };
            let (at, EndCause::ChannelError { text, .. }) = recording.channel(publish.channel).end.as_ref()? else {
                return None;
            };
            Some(closed_by_broker(*at, recording.client_name(publish.channel), text).into())
        })
    }

    /// Returns the sentences that follow the first case: what else Ferret saw, and what it could not see.
    pub fn remarks(
        &self,
        subject: Subject<'_>,
        situation: Situation,
        facts: Facts,
        has_other_cause: bool,
    ) -> Vec<String> {
        let Subject::Publish(account, entry) = subject else { return Vec::new() };
        match situation {
            Situation::AckedAfter(Takeback::ForgottenAck) => vec!["It acked later deliveries meanwhile".to_owned()],
            Situation::OverDefaultLimit => vec![DEFAULT_LIMIT.to_owned()],
            Situation::Poison if facts.has(Fact::ReturnedWithOthers) => vec![self.prefetch(account, entry)],
            Situation::Republished => vec![self.expectation(entry)],
            Situation::Held(_, wait) => Vec::from_iter(self.wait(wait)),
            Situation::Left(state, wait) => self.left(entry, state, wait, has_other_cause),
            Situation::Unread(reason, wait) => self.unread(account, entry, reason, wait),
            Situation::Discarded(Discarding::PastDeadLetters) if facts.has(Fact::DeadLetterUnrouted) => {
                vec!["The queue has a dead-letter exchange, but the dead letter had no route".to_owned()]
            }
            Situation::Discarded(Discarding::PastDeadLetters) => {
                vec!["`x-expires` deletes a queue with its messages, and dead-letters none of them".to_owned()]
            }
            Situation::Discarded(Discarding::ByRuleOrFault) => {
                vec![
                    "A node had a fault while the queue held it. With a dead-letter queue, every drop is visible"
                        .into(),
                ]
            }
            Situation::Failed(Failure::Uncommitted, Retry::Never) => {
                vec!["Its channel ended with an open transaction".to_owned()]
            }
            Situation::Failed(_, retry) if !has_other_cause => {
                self.early_stop(account, retry).into_iter().chain(uncertainty(retry).map(str::to_owned)).collect()
            }
            Situation::WithoutSubscriber(_) if account.publish.address.exchange.name.is_empty() => {
                vec!["The queue had ended, or the name is wrong".to_owned()]
            }
            Situation::Lost(Loss::Transient) => {
                let why = durability_risk(self.situations.ledger, account, entry).unwrap_or_default();
                vec![format!("RabbitMQ does not promise to keep it: {why}")]
            }
            Situation::Lost(Loss::Confirmed) => self.confirmed_loss(account, entry, facts),
            _ => Vec::new(),
        }
    }

    fn prefetch(&self, account: &Account<'_>, entry: &Entry) -> String {
        let consumer = self.recording().consumers.iter().find(|consumer| Some(consumer.queue) == entry.queue);
        let prefetch = match consumer.map_or(0, |consumer| consumer.prefetch) {
            0 => "no prefetch limit".to_owned(),
            count => format!("a prefetch of {count}"),
        };
        let others = counted(self.situations.neighbours(account, entry), "other message", "other messages");
        format!(
            "Its consumer has {prefetch}, and each return was the end of its channel. That also counted a return for \
             {others}, which the consumer may never have read"
        )
    }

    /// Returns whether the consumer sent an ack for a delivery that it still holds, which only a transaction allows.
    fn has_uncommitted_ack(&self, delivery: &Delivery) -> bool {
        let ended = self.situations.conclusion.ending.at;
        self.recording().seen.iter().take_while(|(at, _)| at.0 <= ended).any(|(_, seen)| {
            let Seen::Event(EventKind::Settle { channel, tag, settle: Settle::Ack { multiple } }) = *seen else {
                return false;
            };
            let covers_delivery = if multiple { tag >= delivery.tag } else { tag == delivery.tag };
            channel == delivery.channel && covers_delivery
        })
    }

    /// Says how the scenario can expect the message to stay in its queue.
    fn expectation(&self, entry: &Entry) -> String {
        let name = entry.queue.map_or("", |queue| &self.recording().queue(queue).name);
        format!("If the messages are meant to stay there, add `fates = {{ queued = [{name:?}] }}` under `[expect]`")
    }

    /// Says why Ferret did not wait longer, unless it waited until nothing more could happen.
    fn wait(&self, wait: Wait) -> Option<String> {
        match wait {
            Wait::Complete => None,
            Wait::Brief => Some(RAISE_LIVENESS.to_owned()),
            Wait::Abandoned => self.situations.conclusion.unfinished.clone(),
            Wait::Skipped => Some("The run ended while the consumer may still have been working".to_owned()),
        }
    }

    fn left(&self, entry: &Entry, state: Consumer, wait: Wait, has_cause: bool) -> Vec<String> {
        let Some(readers) = entry.queue.and_then(|queue| self.situations.leftovers.readers.get(&queue)) else {
            return Vec::new();
        };
        let recording = self.recording();
        let consumer = recording.owner(readers.channel);
        let ended = self.situations.conclusion.ending.at;
        let is_subscribed = recording.consumers.iter().any(|it| it.channel == readers.channel && it.until() >= ended);
        let mut sentences = vec![match state {
            Consumer::Exited => format!("Its consumer {consumer} had exited, and was not restarted"),
            Consumer::KeptDown => {
                format!(
                    "A step ended its consumer {consumer}, and nothing restarted it. Give the step a `for`, or the process a `restart` policy"
                )
            }
            Consumer::Released => format!("Its consumer, {consumer}, ended before it had emptied the queue"),
            Consumer::Running if is_subscribed => {
                format!("Its consumer {consumer} was subscribed, and received nothing")
            }
            Consumer::Running | Consumer::NeverResumed | Consumer::ChannelClosed => {
                format!("Its consumer {consumer} was running, and had stopped reading the queue")
            }
        }];

        match state {
            _ if has_cause => {}
            Consumer::Running => sentences.extend(self.wait(wait)),
            Consumer::Exited | Consumer::Released => sentences.push(self.expectation(entry)),
            Consumer::KeptDown | Consumer::NeverResumed | Consumer::ChannelClosed => {}
        }
        sentences
    }

    fn unread(&self, account: &Account<'_>, entry: &Entry, reason: NoConsumer, wait: Wait) -> Vec<String> {
        let recording = self.recording();
        let mut sentences = Vec::new();
        match reason {
            NoConsumer::WrongQueue | NoConsumer::IdleConsumer => {
                sentences.extend(self.situations.leftovers.idle_queue(account).map(|(idle, _)| {
                    let consumer = recording.owner(idle.channel);
                    let queue = recording.queue(idle.queue);
                    format!("Meanwhile {consumer} received nothing from queue {queue}")
                }));
            }
            NoConsumer::IdleProcess => {
                let names = self.situations.conclusion.idle_processes.join(", ");
                sentences.push(format!("Meanwhile {names} neither published nor received a message"));
            }
            NoConsumer::NotDue => {
                let delay = self.situations.ledger.evidence.delay(account, entry).unwrap_or_default();
                sentences.push(format!("The queue dead-letters it after {}", duration(delay)));
                return match wait {
                    Wait::Abandoned => sentences.into_iter().chain(self.wait(wait)).collect(),
                    Wait::Skipped => sentences,
                    Wait::Complete | Wait::Brief => {
                        sentences.push("To wait for that, raise `liveness` under `[run]`".to_owned());
                        sentences
                    }
                };
            }
            NoConsumer::Parked | NoConsumer::Output => {}
        }
        sentences.push(self.expectation(entry));
        sentences
    }

    /// Says so if the publisher stopped with the load, which may have been before its next retry.
    fn early_stop(&self, account: &Account<'_>, retry: Retry) -> Option<String> {
        let publish = account.publish;
        let exit = self.situations.ledger.evidence.recording.next_exit(publish.channel, publish.at)?;
        let has_stopped_early = exit.cause == ExitCause::Retired && exit.at < self.situations.conclusion.ending.at;
        (has_stopped_early && retry == Retry::OtherMessages).then(|| {
            format!(
                "Ferret stopped the publisher {} later. If it waits longer before a retry, raise `duration` under \
                 `[run]`",
                duration(exit.working_until.saturating_sub(publish.at))
            )
        })
    }

    fn confirmed_loss(&self, account: &Account<'_>, entry: &Entry, facts: Facts) -> Vec<String> {
        if facts.has(Fact::DeadLetterCycle) {
            let mut hints =
                vec![format!("A node logged \"{CYCLE_LOG_LINE}\", and RabbitMQ forwards no such dead letter")];
            if facts.has(Fact::CopiedDeathHeader) {
                hints.push(
                    "The message was published with an `x-death` header, which counts towards a cycle".to_owned(),
                );
            }
            return hints;
        }

        let ledger = self.situations.ledger;
        let risk = durability_risk(ledger, account, entry);
        let mut hints: Vec<_> = risk.map(|why| format!("A likely cause: {why}")).into_iter().collect();
        if facts.has(Fact::DeadLetterLostInFault) && !facts.has(Fact::DeadLettersAtLeastOnce) {
            hints.push("Its queue forwards dead letters at most once, and a node had a fault".to_owned());
        }
        hints.extend(ledger.evidence.topology.policy_caveat().map(str::to_owned));
        if !ledger.evidence.topology.has_definitions {
            hints
                .push("If a policy gives the queue a TTL or a limit, pass the broker's HTTP API with --api".to_owned());
        }
        hints
    }
}

/// Says why the wire does not show whether the message was lost.
fn uncertainty(retry: Retry) -> Option<&'static str> {
    Some(match retry {
        Retry::OtherMessages => "No later message has its id or its body",
        Retry::InputRedelivered => "Its process was handling messages that were redelivered",
        Retry::Unrecognisable => {
            "Several messages have its body, so a retry cannot be recognised. Give each message a `message_id`, and keep \
             it in a retry"
        }
        Retry::SameBody => "One later message has its body, but not its `message_id`",
        Retry::Crashed => "The process ended before it could retry",
        Retry::Never | Retry::Notification | Retry::NoTime | Retry::LeftToCaller | Retry::Resent => return None,
    })
}
