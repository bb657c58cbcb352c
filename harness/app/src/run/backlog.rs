//! Estimates when a consumer with automatic acks has finished its messages. The wire does not show that.
//!
//! The consumer's *effects* are its requests, its publishes and its writes to files. It has probably finished once it
//! has paused for much longer than ever before. Only a run whose data is compared may rely on that, because work that
//! was still to come then shows as a difference, for which Ferret waits.

use ferret_analysis::{
    flow::Call,
    ledger::recording::{Answer, Recording, SECOND, Time},
};

use super::traffic::Traffic;
use crate::processes::instance::Instance;

/// A process has stopped once it has paused for this many times its longest earlier pause.
pub const PAUSE_FACTOR: Time = 3;

#[derive(Default)]
pub struct Backlog {
    /// The times of the deliveries with automatic acks.
    deliveries: Vec<Time>,
    effects: Vec<Time>,
    /// Whether the process has restarted, or a request or a publish may have failed. It may then repeat finished work
    /// from a timer.
    may_retry: bool,
}

impl Backlog {
    /// Returns `None` if the process has had no delivery with an automatic ack.
    pub fn of(
        instance: &Instance,
        recording: &Recording,
        traffic: &Traffic,
        calls: &[Call],
        now: Time,
    ) -> Option<Self> {
        let automatic = traffic.received_by(recording, instance).filter(|delivery| delivery.no_ack);
        let deliveries: Vec<Time> = automatic.map(|delivery| delivery.at).collect();
        if deliveries.is_empty() {
            return None;
        }

        let name = &instance.owner.name;
        let has_restarted = instance.lives.len() > 1;
        let mut backlog = Self { deliveries, effects: instance.file_writes(now), may_retry: has_restarted };
        for call in calls.iter().filter(|call| call.client.process == *name && !call.is_overhead()) {
            backlog.effects.push(call.sent.at_ns);
            backlog.may_retry |= may_have_been_given_up(call);
        }
        for (index, publish) in recording.publishes.iter().enumerate() {
            if recording.client_name(publish.channel) == name && !traffic.is_background(index) {
                backlog.effects.push(publish.at);
                let has_failed = matches!(publish.answer, Some((_, Answer::Nacked | Answer::Interrupted)));
                backlog.may_retry |= has_failed;
            }
        }

        backlog.effects.sort();
        Some(backlog)
    }

    /// Returns the end of the first pause that is long enough, and lasts at least `pause_min`. Returns `None` if
    /// the effects do not show when the work ends.
    pub fn end(&self, pause_min: Time) -> Option<Time> {
        let last_delivery = *self.deliveries.last()?;
        if self.may_retry {
            return None;
        }

        let mut previous = None;
        let mut longest_pause = 0;
        let mut end = None;
        for &effect in self.effects.iter().filter(|effect| **effect >= self.deliveries[0]) {
            if end.is_some_and(|end| effect > end) {
                break;
            }

            // The time in which the consumer had no message is no pause in its work.
            let delivered = self.deliveries[self.deliveries.partition_point(|at| *at <= effect) - 1];
            longest_pause = longest_pause.max(effect - delivered.max(previous.unwrap_or(0)));
            previous = Some(effect);
            if effect >= last_delivery {
                end = Some(effect + pause_min.max(PAUSE_FACTOR * longest_pause));
            }
        }
        end
    }
}

/// A client can time out, and still get the reply later.
fn may_have_been_given_up(call: &Call) -> bool {
    /// Few clients have a shorter timeout.
    const TIMEOUT_MIN: Time = SECOND;

    let is_slow = call.reply.as_ref().is_some_and(|(at, _)| at.at_ns >= call.sent.at_ns + TIMEOUT_MIN);
    call.has_failed() || call.fault.is_some() || is_slow
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backlog(deliveries: &[Time], effects: &[Time]) -> Backlog {
        Backlog { deliveries: deliveries.to_vec(), effects: effects.to_vec(), may_retry: false }
    }

    #[test]
    fn the_wait_grows_with_the_pauses_in_the_work() {
        assert_eq!(backlog(&[0, 100], &[1, 101]).end(30), Some(131));
        assert_eq!(backlog(&[0, 1, 2], &[42, 82, 122]).end(30), Some(242));
    }

    #[test]
    fn the_end_is_not_known_without_an_effect_or_after_a_failed_request() {
        assert_eq!(backlog(&[0, 10], &[1]).end(30), None);
        assert_eq!(Backlog { may_retry: true, ..backlog(&[0, 10], &[1, 11]) }.end(30), None);
    }

    #[test]
    fn the_first_long_pause_ends_the_work() {
        assert_eq!(backlog(&[0], &[1, 120]).end(30), Some(31));
        assert_eq!(backlog(&[0], &[1, 20]).end(30), Some(77));
    }
}
