//! Decides when the application has finished its work, so that the checks can run.
//!
//! Silence alone is not enough: a client may be waiting to reconnect or to retry. So the application is quiet only if
//! the recording also shows no unfinished work, or if that work has made no progress for the `liveness` bound.

use std::collections::BTreeSet;

use ferret_history::EventKind;
use ferret_scenario::application::Role;

use crate::{
    intervals::Disturbances,
    ledger::{Evidence, Ledger, Outcome},
    proxy::interceptor::Interceptor,
    recording::{Answer, End, MILLISECOND, NEVER, Recording, Seen, Time},
    services::{
        Services,
        instance::{Instance, State},
    },
    topology::Topology,
};

/// The remedies for [`Activity::Stalled`] and for endless [`Activity::Working`].
pub const RAISE_LIVENESS: &str = "If that work is only slow, raise `liveness` under `[run]`";
pub const STOP_THE_LOAD: &str =
    "Give a process that publishes forever `role = \"load\"`, or raise `drain` under `[run]`";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Activity {
    #[default]
    Working,
    Finished,
    /// The text describes the unfinished work.
    Stalled(String),
}

#[derive(Default)]
pub struct QuietDetector {
    quiet: Time,
    liveness: Time,
    /// The number of recorded events that were examined.
    examined: usize,
    silent_since: Time,
    /// The search for unfinished work reads the whole recording, so its result is kept until this time.
    valid_until: Time,
    activity: Activity,
    unfinished: Option<(String, Time)>,
}

impl QuietDetector {
    pub fn new(quiet: Time, liveness: Time) -> Self {
        Self { quiet, liveness, ..Self::default() }
    }

    /// Restarts both clocks, because a fault is active or the cluster is recovering.
    pub fn disturb(&mut self, now: Time) {
        (self.silent_since, self.valid_until, self.unfinished) = (now, now, None);
    }

    pub fn activity(&mut self, interceptor: &Interceptor, services: &Services) -> Activity {
        let (recording, now) = (&*interceptor.recorder.read(), interceptor.recorder.now());
        let new = recording.seen.get(self.examined..).unwrap_or_default();
        if let Some((at, _)) = new.iter().rfind(|(_, seen)| is_progress(seen)) {
            (self.silent_since, self.valid_until) = (self.silent_since.max(at.0), now);
        }
        self.examined = recording.seen.len();
        let silence = now.saturating_sub(self.silent_since);
        // A crash loop must end, by a recovery or as a failure, before the run can be judged.
        if silence < self.quiet || services.instances.iter().any(|instance| instance.is_looping(now)) {
            return Activity::Working;
        }
        if now >= self.valid_until {
            self.valid_until = now + (silence / 16).max(100 * MILLISECOND);
            self.activity = match (unfinished_work(interceptor, services), self.unfinished.take()) {
                (None, None) => Activity::Finished,
                // A process that has just reconnected needs time to act.
                (None, Some(_)) => {
                    self.silent_since = now.saturating_sub(self.quiet / 2);
                    Activity::Working
                }
                (Some(work), earlier) => {
                    let since = earlier.filter(|(earlier, _)| *earlier == work).map_or(self.silent_since, |it| it.1);
                    self.unfinished = Some((work.clone(), since));
                    // On a busy machine, a process can be slow without being stuck.
                    if now - since >= self.liveness && !services.under_test().any(Instance::is_busy) {
                        Activity::Stalled(work)
                    } else {
                        Activity::Working
                    }
                }
            };
        }
        self.activity.clone()
    }
}

fn is_progress(seen: &Seen) -> bool {
    match seen {
        Seen::Event(kind) => matches!(kind, EventKind::Settle { .. } | EventKind::Subscribed { .. }),
        Seen::Published { .. } | Seen::Outcome { .. } | Seen::Delivered { .. } => true,
    }
}

fn unfinished_work(interceptor: &Interceptor, services: &Services) -> Option<String> {
    let recording = &*interceptor.recorder.read();
    if services.under_test().all(Instance::is_over) && recording.consumers.iter().all(|it| it.end.is_some()) {
        return None;
    }
    let of_process = |it: &Instance| Some(format!("{} {}", it.owner.name, unfinished_recovery(recording, it)?));
    (services.instances.iter().find_map(of_process))
        .or_else(|| unfinished_message(interceptor, recording))
        .or_else(|| services.under_test().find(|it| it.is_busy()).map(|it| format!("{} was computing", it.owner.name)))
}

/// Returns what the process has not done yet after its start or after an interruption.
fn unfinished_recovery(recording: &Recording, instance: &Instance) -> Option<&'static str> {
    let (name, process) = (&instance.owner.name, instance.owner.process());
    let started = match instance.state {
        State::Finished | State::Down => return None,
        // A job that succeeds and is always restarted would never be quiet.
        _ if recording.exits.get(name).and_then(|exits| exits.last()).is_some_and(|(_, clean)| *clean) => return None,
        State::Waiting | State::Due(_) | State::Stopping(_) => return Some("was about to start"),
        State::Running if instance.spec.role == Role::Helper || process.is_none() => return None,
        State::Running => instance.lives.last()?.from_ns,
    };
    let interrupted = |end: &Option<(Time, End)>| end.as_ref().filter(|(_, end)| *end != End::ByClient).map(|it| it.0);
    let connections = || recording.connections.iter().filter(|connection| connection.process == process);
    let lost = connections().filter_map(|connection| interrupted(&connection.end)).fold(started, Time::max);
    if connections().all(|connection| connection.opened < lost) {
        return Some(if lost > started { "had not reconnected" } else { "had not connected" });
    }
    let consumers = || recording.consumers.iter().filter(|it| recording.client_name(it.channel) == name);
    let cancelled = consumers().filter_map(|consumer| interrupted(&consumer.end)).fold(started, Time::max);
    if consumers().next().is_some() && consumers().all(|consumer| consumer.attached < Some(cancelled)) {
        return Some("had not subscribed again");
    }
    let publishes =
        || recording.publishes.iter().filter(|it| it.at >= started && recording.client_name(it.channel) == name);
    let failed =
        publishes().filter_map(|it| it.answer).filter(|(_, it)| matches!(it, Answer::Nacked | Answer::Interrupted));
    let failed = failed.map(|(at, _)| at).max()?;
    publishes().all(|publish| publish.at <= failed).then_some("had not published again after a failed publish")
}

fn unfinished_message(interceptor: &Interceptor, recording: &Recording) -> Option<String> {
    if let Some(index) = recording.publishes.iter().position(|it| it.awaited.is_some() && it.answer.is_none()) {
        return Some(format!("{} was not confirmed", recording.message_name(index)));
    }
    let name = |publish: Option<usize>| publish.map_or("a message".to_owned(), |index| recording.message_name(index));
    if let Some(delivery) = recording.consumed().find(|delivery| delivery.settled.is_none()) {
        return Some(format!("{} had not acked {}", recording.client_name(delivery.channel), name(delivery.publish)));
    }
    let (exports, disturbances) = (interceptor.exports.borrow(), &Disturbances::default());
    let evidence = Evidence { recording, topology: Topology::of(recording, &exports, disturbances), disturbances };
    let consumers = recording.consumers.iter().map(|consumer| consumer.queue);
    let consumed: BTreeSet<_> = consumers.chain(recording.gets.iter().map(|get| get.queue)).collect();
    Ledger::of(&evidence).entries().find_map(|(account, entry)| {
        let queue = entry.queue.filter(|_| entry.settled == NEVER)?;
        let rules = evidence.topology.rules(queue, entry.entered.1);
        let will_leave = consumed.contains(&queue) || rules.dead_letter_exchange.is_some();
        let was_accepted = account.publish.confirmed().is_some() || entry.deliveries > 0;
        (was_accepted && will_leave && matches!(entry.outcome, Outcome::Lost(_) | Outcome::Unchecked(_)))
            .then(|| format!("{} was waiting in queue {}", name(Some(account.index)), recording.queue(queue)))
    })
}
