//! Decides which points at requests every exploration tries. The others are optional.
//!
//! A point is optional if another one leaves the same state, or most likely meets the same error handling. Points of
//! different handlers never stand for each other, except where the fault tests a server or a library.

use std::collections::{BTreeMap, BTreeSet};

use ferret_analysis::flow::{Call, Flow, Origin, Protocol, RequestKind, ServerError};

use super::{
    probes::{Probe, Role},
    sites::{Purpose, Site},
};
use crate::explore::point::Round;

/// The reason for a point. Each has a limit for one handler and one server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Aim {
    /// The fault leaves a state that no other point leaves.
    State,
    /// A read or a transaction fails at its start.
    EarlyFailure,
    /// Other work overtakes the handler, or conflicts with it.
    Race,
    /// The fault tests a timeout or a retry policy, which the handler's requests to one server share.
    Policy,
}

/// Each fault is tried at this many effects outside the handlers of a link.
const BACKGROUND_EFFECTS_MAX: usize = 6;
const EARLY_FAILURES_MAX: usize = 6;
const RACES_MAX: usize = 3;
/// The connection of a link is broken at this many polls and heartbeats.
const POLLS_MAX: usize = 2;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Quota<'a> {
    handler: &'a str,
    server: &'a str,
    aim: Aim,
    probe: Probe,
}

pub(super) struct Selection<'a> {
    flow: &'a Flow,
    transactions: BTreeMap<usize, Vec<usize>>,
    calls_by_work: Vec<Vec<usize>>,
    used: BTreeMap<Quota<'a>, usize>,
    /// The client and the server of each link whose server is restarted.
    restarted: BTreeSet<(&'a str, &'a str)>,
    /// By client, server and whether it is overhead, the number of points at chatter.
    chatter: BTreeMap<(&'a str, &'a str, bool), usize>,
}

impl<'a> Selection<'a> {
    pub fn new(flow: &'a Flow) -> Self {
        Self {
            flow,
            transactions: flow.transactions(),
            calls_by_work: flow.calls_by_work(),
            used: BTreeMap::new(),
            restarted: BTreeSet::new(),
            chatter: BTreeMap::new(),
        }
    }

    /// Returns the round of a point, and counts it against its limit. Earlier sites are therefore preferred.
    pub fn place(&mut self, site: &'a Site, probe: Probe) -> Round {
        match site.purpose {
            Purpose::Work | Purpose::WarmUp if self.take_work(site, probe) => Round::Typical,
            Purpose::Bookkeeping if self.take_bookkeeping(site, probe) => Round::Typical,
            Purpose::Chatter if self.take_chatter(site, probe) => Round::Late,
            _ => Round::Similar,
        }
    }

    /// Unlike [`Role::Effect`], this excludes the commit of a transaction that has only read.
    pub fn is_effect(&self, site: &Site) -> bool {
        let call = &self.flow.calls[site.typical];
        site.role == Role::Effect
            && (call.request.kind != RequestKind::Commit || self.first(call, Call::may_write).is_some())
    }

    fn take_work(&mut self, site: &'a Site, probe: Probe) -> bool {
        let call = &self.flow.calls[site.typical];
        if probe == Probe::Restart {
            return self.is_effect(site) && self.restarted.insert((&call.client.group, &call.server.group));
        }

        let Some(aim) = self.aim(site, probe) else { return false };
        let limit = match (aim, call.work) {
            (Aim::Policy | Aim::EarlyFailure, _) if site.purpose == Purpose::WarmUp => 0,
            (Aim::State, Some(_)) => usize::MAX,
            (Aim::State, None) => BACKGROUND_EFFECTS_MAX,
            (Aim::EarlyFailure, Some(_)) => EARLY_FAILURES_MAX,
            (Aim::Race, _) => RACES_MAX,
            (Aim::EarlyFailure, None) | (Aim::Policy, _) => 1,
        };
        let probe = if let Probe::Hold(_) = probe { Probe::Hold(Default::default()) } else { probe };
        self.take(Quota { handler: &site.row.work, server: &call.server.group, aim, probe }, limit)
    }

    /// The library's code is the same for all handlers of a process.
    fn take_bookkeeping(&mut self, site: &Site, probe: Probe) -> bool {
        let call = &self.flow.calls[site.typical];
        let quota = Quota { handler: &call.client.group, server: &call.server.group, aim: Aim::State, probe };
        self.is_effect(site) && matches!(probe, Probe::LoseRequest | Probe::LoseReply) && self.take(quota, 1)
    }

    fn take(&mut self, quota: Quota<'a>, limit: usize) -> bool {
        let used = self.used.entry(quota).or_default();
        *used += 1;
        *used <= limit
    }

    fn take_chatter(&mut self, site: &Site, probe: Probe) -> bool {
        let call = &self.flow.calls[site.typical];
        let is_overhead = site.role == Role::Overhead;
        if probe != Probe::LoseRequest || !(is_overhead || self.first(call, is_statement) == Some(site.typical)) {
            return false;
        }

        let used = self.chatter.entry((&call.client.group, &call.server.group, is_overhead)).or_default();
        *used += 1;
        *used <= if is_overhead { 1 } else { POLLS_MAX }
    }

    fn aim(&self, site: &Site, probe: Probe) -> Option<Aim> {
        let index = site.typical;
        let call = &self.flow.calls[index];
        let is_effect = self.is_effect(site);
        let is_first_write = self.first(call, Call::may_write) == Some(index);
        // Each HTTP call has its own timeout, and its own check of the status.
        let has_own_policy = matches!(call.protocol, Protocol::Http | Protocol::Other);

        match probe {
            Probe::LoseRequest | Probe::LateReply | Probe::Error(_) if has_own_policy => Some(Aim::State),
            Probe::LoseRequest | Probe::LoseReply if is_effect => Some(Aim::State),
            Probe::LoseRequest if self.first(call, is_statement) == Some(index) => Some(Aim::EarlyFailure),
            Probe::CrashAfter if is_effect && (site.is_rare || !self.precedes_event(index)) => Some(Aim::State),
            Probe::CrashBefore if is_effect && site.purpose == Purpose::WarmUp => Some(Aim::State),
            Probe::CrashBefore if is_effect && self.follows_reply(call) => Some(Aim::Policy),
            Probe::Hold(_) if is_first_write || (is_effect && self.needs_held_commit(call)) => Some(Aim::Race),
            Probe::LateReply if self.is_read_before_write(index) => Some(Aim::Race),
            Probe::Error(ServerError::Deadlock) if is_first_write || self.follows_savepoint(index) => Some(Aim::Race),
            Probe::Error(ServerError::Deadlock) => None,
            Probe::LateReply | Probe::Error(_) if is_effect => Some(Aim::Policy),
            Probe::Down => Some(Aim::Policy),
            _ => None,
        }
    }

    /// Returns the first call with this property in the transaction of `call`.
    fn first(&self, call: &Call, has_property: fn(&Call) -> bool) -> Option<usize> {
        self.transactions[&call.transaction].iter().copied().find(|index| has_property(&self.flow.calls[*index]))
    }

    /// Returns the later calls of the same work, or else of the same transaction.
    fn later(&self, index: usize) -> impl Iterator<Item = &Call> {
        let call = &self.flow.calls[index];
        let all = call.work.map_or(&self.transactions[&call.transaction], |work| &self.calls_by_work[work]);
        all.iter().filter(move |other| **other > index).map(|other| &self.flow.calls[*other])
    }

    /// Returns whether the handler's next effect is a publish or its ack. The crash before that leaves the same state,
    /// apart from a library's bookkeeping.
    fn precedes_event(&self, index: usize) -> bool {
        let call = &self.flow.calls[index];
        let Some(work) = call.work else { return false };

        let publishes = self.flow.work_messages().filter(|message| message.work == call.work);
        let mut events = Vec::from_iter(publishes.map(|message| message.published));
        // Of several publishes, only a typical one gets a crash.
        if events.len() > 1 {
            return false;
        }
        if let Origin::Delivery { answer: Some(answer), is_acked: true, .. } = self.flow.works[work].origin {
            events.push(answer.sent);
        }
        let Some(event) = events.into_iter().filter(|sent| *sent > call.sent).min() else { return false };

        let mut between = self.later(index).take_while(|later| later.sent < event);
        between.all(|later| self.first(later, |other| other.may_write() && !other.is_bookkeeping()).is_none())
    }

    /// Returns whether an HTTP handler has already answered. Unlike an ack, that answer has no crash of its own.
    fn follows_reply(&self, call: &Call) -> bool {
        let Some(work) = call.work.map(|work| &self.flow.works[work]) else { return false };
        matches!(work.origin, Origin::Request(_)) && work.ended.is_some_and(|ended| ended < call.sent)
    }

    fn publishes(&self, call: &Call) -> bool {
        self.flow.work_messages().any(|message| message.work == call.work && message.publisher == call.client.process)
    }

    /// Returns whether another process may learn of the writes before their commit. Redis runs them only then.
    fn needs_held_commit(&self, commit: &Call) -> bool {
        let mut meanwhile = self.later(commit.transaction).take_while(|other| other.sent < commit.sent);
        !matches!(commit.protocol, Protocol::Postgres | Protocol::MySql)
            || self.publishes(commit)
            || meanwhile.any(|other| other.transaction != commit.transaction)
    }

    /// Returns whether the call reads a table or a key, and the handler's next use of it is a write.
    fn is_read_before_write(&self, index: usize) -> bool {
        let call = &self.flow.calls[index];
        let next = self.later(index).find(|later| later.request.object() == call.request.object());
        call.request.kind == RequestKind::Read && next.is_some_and(Call::may_write)
    }

    /// A savepoint shows that the code handles the failure of the next statement separately.
    fn follows_savepoint(&self, index: usize) -> bool {
        let calls = &self.flow.calls;
        let previous = self.transactions[&calls[index].transaction].iter().rfind(|other| **other < index);
        previous.is_some_and(|previous| calls[*previous].request.kind == RequestKind::Savepoint)
    }
}

fn is_statement(call: &Call) -> bool {
    call.may_write() || call.request.kind == RequestKind::Read
}
