//! The same rule for a run of any length: moments come in order of time, and only what figures and pages need is kept.

use std::collections::BTreeMap;

use super::{Availability, Moment, SILENCE_MIN_NS, Service, Watch};
use crate::Outcome;

/// Makes a [`Service`] of what happens, as it happens. Of its short silences that one has only the longest, and those
/// that follow the end of a fault or of the load.
#[derive(Default)]
pub struct ServiceWatch {
    now: u64,
    /// What has happened at `now` in one queue, or for all. It counts in an order of its own.
    instant: Vec<(Moment, Option<u32>)>,
    queues: BTreeMap<u32, Queue>,
    /// When a fault ended last, or the load.
    ended: Option<u64>,
    load_stopped: Option<u64>,
}

#[derive(Default)]
struct Queue {
    watch: Watch,
    longest: u64,
    /// The latest confirm, kept or not.
    confirmed: Option<u64>,
}

impl ServiceWatch {
    pub fn published(&mut self, at_ns: u64, queue: u32) {
        self.note(at_ns, Moment::Published, Some(queue));
    }

    /// The outcome of what `client` had published at `sent_ns`.
    pub fn answered(&mut self, at_ns: u64, queue: u32, client: u32, sent_ns: u64, outcome: Outcome) {
        let moment = match outcome {
            Outcome::Confirmed => Moment::Confirmed,
            Outcome::Nacked | Outcome::Returned => Moment::Refused,
            // Without confirms nobody waits: the outcome is unknown at once.
            Outcome::Unknown if sent_ns == at_ns => {
                let published = self.instant.iter().rposition(|it| *it == (Moment::Published, Some(queue)));
                self.instant.swap_remove(published.expect("its publish is of this instant"));
                self.queue(queue);
                return;
            }
            Outcome::Unknown => Moment::Unknown(client),
        };
        self.note(at_ns, moment, Some(queue));
    }

    pub fn connected(&mut self, at_ns: u64, client: u32) {
        self.note(at_ns, Moment::Connected(client), None);
    }

    pub fn fault_ended(&mut self, at_ns: u64) {
        self.advance(at_ns);
        self.ended = Some(at_ns);
    }

    pub fn load_stopped(&mut self, at_ns: u64) {
        self.note(at_ns, Moment::LoadStopped, None);
    }

    pub fn finish(mut self, end_ns: u64) -> Service {
        self.count_instant();
        let load_stopped = self.load_stopped.unwrap_or(u64::MAX);
        let availability = |(number, Queue { mut watch, .. })| {
            watch.end(end_ns);
            let Watch { silences, confirms, waited_until, .. } = watch;
            (number, Availability { silences, confirms, waited_until, load_stopped })
        };
        Service { queues: self.queues.into_iter().map(availability).collect() }
    }

    fn note(&mut self, at: u64, moment: Moment, queue: Option<u32>) {
        self.advance(at);
        self.instant.push((moment, queue));
    }

    fn advance(&mut self, at: u64) {
        if at > self.now {
            self.count_instant();
            self.now = at;
        }
    }

    fn queue(&mut self, number: u32) -> &mut Queue {
        let new = || Watch { load_stopped: self.load_stopped.is_some(), ..Watch::default() };
        self.queues.entry(number).or_insert_with(|| Queue { watch: new(), ..Queue::default() })
    }

    fn count_instant(&mut self) {
        let (now, mut instant) = (self.now, std::mem::take(&mut self.instant));
        instant.sort_unstable();
        for (moment, queue) in instant.drain(..) {
            let (ended, stopped) = (self.ended, self.load_stopped);
            match queue {
                Some(queue) => self.queue(queue).see(now, moment, ended, stopped),
                None => self.queues.values_mut().for_each(|queue| queue.watch.see(now, moment)),
            }
            if moment == Moment::LoadStopped {
                self.load_stopped = Some(now);
            }
        }
        self.instant = instant;
    }
}

impl Queue {
    fn see(&mut self, at: u64, moment: Moment, fault_ended: Option<u64>, load_stopped: Option<u64>) {
        let silences = self.watch.silences.len();
        self.watch.see(at, moment);
        if moment != Moment::Confirmed {
            return;
        }
        let before = self.confirmed.replace(at);
        let length = self.watch.silences.get(silences).map_or(0, |silence| silence.to_ns - silence.from_ns);
        let is_first = before < fault_ended || load_stopped.is_some() && before <= load_stopped;
        if !is_first && length <= self.longest && length < SILENCE_MIN_NS {
            self.watch.confirms.pop();
            self.watch.silences.truncate(silences);
        }
        self.longest = self.longest.max(length);
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};

    use super::*;
    use crate::Attempt;

    /// Few moments, so that many things happen at the same one; some silences are worth a line.
    const STEP: u64 = SILENCE_MIN_NS / 8;
    const END: u64 = 100 * STEP;

    fn moment() -> impl Strategy<Value = u64> {
        (0..80_u64).prop_map(|step| step * STEP)
    }

    fn attempt() -> impl Strategy<Value = (u32, Attempt)> {
        let outcome =
            prop_oneof![4 => Just(Outcome::Confirmed), 1 => Just(Outcome::Nacked), 1 => Just(Outcome::Unknown)];
        (0..2_u32, 0..3_u32, moment(), option::weighted(0.98, (outcome, 0..12_u64))).prop_map(
            |(queue, client, at_ns, outcome)| {
                let outcome = outcome.map(|(outcome, steps)| (outcome, at_ns + steps * STEP));
                (queue, Attempt { client, at_ns, outcome })
            },
        )
    }

    proptest! {
        #[test]
        fn it_gives_the_figures_of_all_attempts(
            attempts in vec(attempt(), 0..60),
            connected in vec((moment(), 0..3_u32), 0..6),
            ended in vec(moment(), 0..4),
            stopped in option::of(moment()),
        ) {
            type Call<'a> = Box<dyn Fn(&mut ServiceWatch) + 'a>;
            let mut calls: Vec<(u64, Call<'_>)> = Vec::new();
            for &(queue, Attempt { client, at_ns, outcome }) in &attempts {
                calls.push((at_ns, Box::new(move |watch| watch.published(at_ns, queue))));
                if let Some((outcome, at)) = outcome {
                    calls.push((at, Box::new(move |watch| watch.answered(at, queue, client, at_ns, outcome))));
                }
            }
            for &(at, client) in &connected {
                calls.push((at, Box::new(move |watch| watch.connected(at, client))));
            }
            for &at in &ended {
                calls.push((at, Box::new(move |watch| watch.fault_ended(at))));
            }
            if let Some(at) = stopped {
                calls.push((at, Box::new(move |watch| watch.load_stopped(at))));
            }
            calls.sort_by_key(|(at, _)| *at);
            let mut watch = ServiceWatch::default();
            calls.iter().for_each(|(_, call)| call(&mut watch));
            let figures = |service: Service| {
                let of_queue = |(queue, one): (u32, &Availability)| {
                    let long = one.silences.iter().filter(|it| it.to_ns - it.from_ns >= SILENCE_MIN_NS);
                    let long: Vec<_> = long.copied().collect();
                    (queue, one.unavailable_max_ns(), one.unended_ns(&ended), one.recoveries(&ended), long)
                };
                service.queues().map(of_queue).collect::<Vec<_>>()
            };
            prop_assert_eq!(figures(watch.finish(END)), figures(Service::new(attempts, connected, stopped, END)));
        }
    }
}
