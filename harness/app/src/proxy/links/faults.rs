//! The active faults of links. A fault of one request claims a call, and a fault of a link applies to all its data.
//!
//! The model omits TCP's backoff after a partition, so data resumes as soon as the fault ends.

use std::collections::BTreeMap;

use ferret_analysis::{
    flow::scenario_error,
    ledger::recording::{MILLISECOND, Time},
    wire::ServerError,
};
use ferret_events::nanos;
use ferret_scenario::application::{LOSS_SCALE, LinkFault, ProcessAction, RequestFilter};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Link;

/// Linux's shortest retransmission timeout. It doubles with each further loss of a packet.
const RETRANSMISSION_TIMEOUT: Time = 200 * MILLISECOND;
const RETRANSMISSIONS_MAX: u32 = 6;

/// By fault number.
#[derive(Default)]
pub(super) struct LinkFaults(BTreeMap<u32, ActiveFault>);

struct ActiveFault {
    kind: LinkFault,
    action: ProcessAction,
    /// The only call that the fault may hit.
    call: Option<usize>,
    effect: Effect,
    is_over: bool,
    /// Whether it hits every request that passes its filter, and not only the first.
    repeats: bool,
}

/// The effect of a fault so far.
#[derive(Default)]
pub struct Effect {
    pub hits: u64,
    /// The last request that it hit: "COMMIT of worker to postgres".
    pub request: String,
}

/// A request that a fault may hit.
pub(super) struct Target<'a> {
    pub link: &'a Link,
    pub call: usize,
    pub name: &'a str,
    pub errors: &'a [ServerError],
}

/// A fault that has hit a request.
pub(super) struct Hit {
    pub number: u32,
    pub kind: LinkFault,
    /// The error of `fail-request`.
    pub error: Option<ServerError>,
}

impl LinkFaults {
    pub fn begin(&mut self, number: u32, kind: LinkFault, action: &ProcessAction, call: Option<usize>) {
        let fault = ActiveFault {
            kind,
            action: action.clone(),
            call,
            effect: Effect::default(),
            is_over: false,
            repeats: false,
        };
        self.0.insert(number, fault);
    }

    pub fn repeat(&mut self, number: u32) {
        if let Some(fault) = self.0.get_mut(&number) {
            fault.repeats = true;
            fault.call = None;
        }
    }

    pub fn hits(&self, number: u32) -> u64 {
        self.0.get(&number).map_or(0, |fault| fault.effect.hits)
    }

    pub fn is_over(&self, number: u32) -> bool {
        self.0.get(&number).is_none_or(|fault| fault.is_over)
    }

    /// Ends a fault that has had its effect on a request, unless it repeats.
    pub fn finish(&mut self, number: u32) {
        self.0.entry(number).and_modify(|fault| fault.is_over = !fault.repeats);
    }

    /// Takes back a hit that cannot have its effect yet.
    pub fn postpone(&mut self, number: u32) {
        self.0.entry(number).and_modify(|fault| fault.effect.hits -= 1);
    }

    /// Ends the faults of a call whose connection has ended.
    pub fn forget_call(&mut self, call: usize) {
        let faults = self.0.values_mut().filter(|fault| fault.kind.targets_request() && fault.call == Some(call));
        faults.for_each(|fault| fault.is_over = true);
    }

    pub fn end(&mut self, number: u32) -> Effect {
        self.0.remove(&number).map(|fault| fault.effect).unwrap_or_default()
    }

    /// Returns the first fault of one of these kinds that hits the request.
    pub fn hit_request(&mut self, target: &Target<'_>, kinds: &[LinkFault]) -> Option<Hit> {
        let candidates = self.0.iter_mut().filter(|(_, fault)| kinds.contains(&fault.kind) && !fault.is_over);
        for (&number, fault) in candidates.filter(|(_, fault)| fault.call.is_none_or(|call| call == target.call)) {
            let is_wanted =
                |error: &&ServerError| fault.action.link.error.is_none_or(|it| it == scenario_error(**error));
            let error = target.errors.iter().find(is_wanted).copied();
            let is_accepted = fault.action.request_filter().accepts(target.link.labels(target.name));
            if !is_accepted || (fault.kind == LinkFault::FailRequest && error.is_none()) {
                // If the triggering request does not match, a step with its own filter waits for a later one.
                fault.is_over =
                    fault.call.take().is_some() && fault.action.request_filter() == RequestFilter::default();
                continue;
            }
            let Link { client, server, .. } = target.link;
            fault.effect.request = format!("{} of {} to {}", target.name, client.name, server.name);
            if fault.repeats {
                fault.effect.hits += 1;
            } else {
                fault.effect.hits = 1;
                fault.call = Some(target.call);
            }
            return Some(Hit { number, kind: fault.kind, error });
        }
        None
    }

    pub fn is_stalled(&self, link: &Link) -> bool {
        self.0
            .values()
            .any(|fault| matches!(fault.kind, LinkFault::Partition | LinkFault::BlackHole) && fault.covers(link))
    }

    /// Returns whether a fault of this kind covers the link, and counts that as its effect.
    pub fn hit_link(&mut self, link: &Link, kind: LinkFault) -> bool {
        let faults = self.0.values_mut().filter(|fault| fault.kind == kind && fault.covers(link));
        faults.map(|fault| fault.effect.hits += 1).count() > 0
    }

    /// Returns the delay of a packet. `packet` distinguishes it from all others.
    pub fn delay(&mut self, link: &Link, packet: u64) -> Time {
        let mut total = 0;
        for (number, fault) in self.0.iter_mut().filter(|(_, fault)| fault.covers(link)) {
            let draw =
                |attempt: u32| xxh3_64_with_seed([*number, attempt].map(u32::to_le_bytes).as_flattened(), packet);
            let options = &fault.action.link;
            let latency = options.latency.map_or(0, |it| nanos(it.min) + draw(0) % (nanos(it.max - it.min) + 1));
            let is_lost =
                |attempt: &u32| options.loss.is_some_and(|loss| draw(*attempt) % u64::from(LOSS_SCALE) < loss.into());
            let losses = (1..=RETRANSMISSIONS_MAX).take_while(is_lost).count();
            let delay = latency + RETRANSMISSION_TIMEOUT * ((1 << losses) - 1);
            fault.effect.hits += u64::from(delay > 0);
            total += delay;
        }
        total
    }
}

impl ActiveFault {
    /// Returns whether the fault is on this link. Either of its ends may be the client.
    fn covers(&self, Link { client, server, .. }: &Link) -> bool {
        let one = self.action.process.as_deref();
        let other = self.action.link.peer.as_deref();
        let joins = |first, second| client.is_named(first) && server.is_named(second);
        !self.kind.targets_request() && (joins(one, other) || joins(other, one))
    }
}
