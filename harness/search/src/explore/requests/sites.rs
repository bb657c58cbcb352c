//! Finds the *sites* of a run: the places in the application's code that make a request.
//!
//! Each request on the path of a class of work is a site. A request outside any work is one for each statement, so a
//! poll counts once. All health checks on a link are one site, and so are all logins.
//!
//! Requests that cannot be read have no statement. In a work, their position distinguishes them, and else their length.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ferret_analysis::flow::{
    Call, Flow, Origin, Outcome, Protocol, RequestKind, Transaction,
    classes::{Statement, WorkClass},
};
use ferret_reports::RequestRow;

use super::probes::Role;
use crate::explore::planner::steady_position;

/// A request that one work repeats is a site this many times, and at its last repetition.
const REPEATS_MAX: usize = 3;
/// Limits the sites of requests that cannot be read: in one work, and on one link outside any work.
const OPAQUE_MAX: usize = 16;
/// A class of work, or a link outside any work, has at most this many sites.
const SITES_MAX: usize = 200;
/// A process group has at most this many classes of work.
const CLASSES_MAX: usize = 40;
/// A request is held for at least this long, and at most for the longer time.
const HOLD: std::ops::RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(30);
const HOLD_MARGIN: Duration = Duration::from_millis(200);
/// A request is *idle* if no message or work is within this time of it.
const IDLE_NS: u64 = 2_000_000_000;
/// A write is a heartbeat if most of its calls are idle, and at least this many.
const HEARTBEATS_MIN: usize = 3;

/// Why the application makes a request. The most important purpose comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    Work,
    /// Only the first work of a handler makes it, for example to create a row that later work finds.
    WarmUp,
    /// That first work makes it, and so does the handler's commonest path.
    Shared,
    /// A library stores the state of a task.
    Bookkeeping,
    /// A poll, a heartbeat, a health check or a login.
    Chatter,
}

pub(super) struct Site {
    /// The call at which the faults are tried, as an index into [`Flow::calls`].
    pub typical: usize,
    /// The site's first call. It is delayed, so that later work can overtake it.
    pub first: usize,
    /// The time in which the next work of its class ends.
    pub overtaking: Duration,
    pub role: Role,
    pub purpose: Purpose,
    /// Whether it is on a rarer path of its work.
    pub is_rare: bool,
    /// "COMMIT", or "second UPDATE accounts".
    pub request: String,
    /// Names its class of work: " in `charge_order`".
    pub work: Option<String>,
    /// The row of the matrix.
    pub row: RequestRow,
}

pub(super) struct Sites<'a> {
    flow: &'a Flow,
    transactions: BTreeMap<usize, Vec<usize>>,
    /// The times at which a message was published, or a work began or ended.
    busy_ns: BTreeSet<u64>,
    /// The transactions of the HTTP requests whose handlers write or publish, whatever their method.
    writing_requests: BTreeSet<usize>,
    pub all: Vec<Site>,
    /// A sentence for each kind of request that has no site.
    pub gaps: BTreeSet<String>,
    /// The client and the server of the requests that have no site because they precede the load.
    pub start_up_links: BTreeSet<(String, String)>,
}

impl<'a> Sites<'a> {
    pub fn of(flow: &'a Flow) -> Self {
        let works = flow.works.iter().filter(|work| !work.is_control());
        let of_works = works.flat_map(|work| work.ended.into_iter().chain([work.began]));
        let busy = of_works.chain(flow.work_messages().map(|message| message.published));

        let writers = flow.calls.iter().filter(|call| call.may_write()).filter_map(|call| call.work);
        let mut writing_requests = BTreeSet::new();
        for work in writers.chain(flow.messages.iter().filter_map(|message| message.work)) {
            if let Origin::Request(call) = flow.works[work].origin {
                writing_requests.insert(flow.calls[call].transaction);
            }
        }

        let mut sites = Self {
            flow,
            transactions: flow.transactions(),
            busy_ns: busy.map(|instant| instant.at_ns).collect::<BTreeSet<_>>(),
            writing_requests,
            all: Vec::new(),
            gaps: BTreeSet::new(),
            start_up_links: BTreeSet::new(),
        };
        let calls = flow.calls_by_work();
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        let classes = flow.work_classes();
        let (warm_ups, others): (Vec<_>, Vec<_>) = classes.iter().partition(|class| class.is_warm_up);
        for class in others.into_iter().chain(warm_ups) {
            let count = counts.entry(class.group.clone()).or_default();
            *count += usize::from(class.works.iter().any(|work| !calls[*work].is_empty()));
            match *count <= CLASSES_MAX {
                true => sites.add_class(class, &calls),
                false => _ = sites.gaps.insert(format!("{} has more than {CLASSES_MAX} kinds of work", class.group)),
            }
        }
        sites.add_background();
        sites
    }

    fn add_class(&mut self, class: &WorkClass, calls: &[Vec<usize>]) {
        let flow = self.flow;
        let WorkClass { group, name, difference, works, .. } = class;
        let place =
            if class.is_unnamed { format!("the handler of {name}{difference}") } else { format!("{name}{difference}") };
        if class.is_mixed {
            self.gaps.insert(format!("{name} has many code paths in {group}. Only one of the rarest was tried"));
        }
        let first = self.numbered(&calls[works[0]]);
        let next_end = works.get(1).and_then(|next| flow.works[*next].ended);
        // The longest work adds the repetitions that the typical one lacks.
        let longest = works.iter().map(|work| &calls[*work]).max_by_key(|calls| calls.len()).expect("a class has work");
        let mut typical = self.numbered(longest);
        if typical.len() < longest.len() {
            let tried = typical.keys().map(|(_, earlier)| *earlier).max().unwrap_or(REPEATS_MAX);
            self.gaps.insert(format!(
                "the repetitions of a request of {group} in {place}, other than the first {tried} and the last"
            ));
        }
        typical.extend(self.numbered(&calls[works[steady_position(works.len())]]));

        // The works of a class differ in their reads, such as after a cache miss.
        for (key, call) in works.iter().flat_map(|work| self.numbered(&calls[*work])) {
            typical.entry(key).or_insert(call);
        }

        let mut in_order = Vec::from_iter(&typical);
        in_order
            .sort_by_key(|(_, call)| (flow.calls[**call].work != Some(works[steady_position(works.len())]), **call));
        if in_order.len() > SITES_MAX {
            self.gaps.insert(format!("the requests of {group} in {place} after the first {SITES_MAX}"));
        }
        let mut names: BTreeMap<(&str, &str), usize> = BTreeMap::new();
        for (key, &call) in in_order.into_iter().take(SITES_MAX) {
            let Statement { server, name: request, .. } = &key.0;
            let count = names.entry((server, request)).or_default();
            *count += 1;
            let request = format!("{}{request}", ordinal(*count));
            let first = first.get(key).copied().unwrap_or(call);
            let until_next = next_end.map_or(0, |end| end.at_ns.saturating_sub(flow.calls[first].sent.at_ns));
            self.all.push(Site {
                typical: call,
                first,
                overtaking: (Duration::from_millis(until_next / 1_000_000) + HOLD_MARGIN)
                    .clamp(*HOLD.start(), *HOLD.end()),
                role: self.role(&flow.calls[call]),
                purpose: self.purpose_in(class, &flow.calls[call]),
                is_rare: !difference.is_empty(),
                row: row(format!("{group} in {place}"), &request, server),
                request,
                work: Some(if class.is_unnamed { format!(" in {place}") } else { format!(" in `{name}`") }),
            });
        }
    }

    /// The sites of a warm-up are added after those of the other paths.
    fn purpose_in(&self, class: &WorkClass, call: &Call) -> Purpose {
        if self.is_bookkeeping(call) {
            return Purpose::Bookkeeping;
        }
        if !class.is_warm_up {
            return Purpose::Work;
        }

        let flow = self.flow;
        let statement = self.identify(call);
        let is_shared = self.all.iter().filter(|site| !site.is_rare).any(|site| {
            let other = &flow.calls[site.typical];
            let has_name = other.work.is_some_and(|work| flow.name_of(&flow.works[work]) == class.name);
            has_name && other.client.group == class.group && self.identify(other) == statement
        });
        if is_shared { Purpose::Shared } else { Purpose::WarmUp }
    }

    fn is_bookkeeping(&self, call: &Call) -> bool {
        self.transaction(call).any(Call::is_bookkeeping)
            && self.transaction(call).all(|other| other.is_bookkeeping() || !other.may_write())
    }

    /// `calls` are those of one statement outside any work.
    fn purpose_outside(&self, calls: &[usize]) -> Purpose {
        let idle = calls.iter().filter(|call| self.distance_to_work(**call) > IDLE_NS).count();
        let is_heartbeat = idle >= HEARTBEATS_MIN && 2 * idle > calls.len();
        if self.is_productive(calls[0]) && !is_heartbeat { Purpose::Work } else { Purpose::Chatter }
    }

    /// Returns whether the call is part of a transaction that changes data.
    fn is_productive(&self, index: usize) -> bool {
        let call = &self.flow.calls[index];
        let has_change = self.transaction(call).any(Call::changes_data);
        !call.is_overhead() && (has_change || self.writing_requests.contains(&call.transaction))
    }

    /// Returns the nanoseconds between a call's transaction and the nearest message or work. Zero if the run has none.
    fn distance_to_work(&self, index: usize) -> u64 {
        let at_ns = self.flow.calls[self.flow.calls[index].transaction].sent.at_ns;
        let nearest = [self.busy_ns.range(..at_ns).next_back(), self.busy_ns.range(at_ns..).next()];
        nearest.into_iter().flatten().map(|busy| busy.abs_diff(at_ns)).min().unwrap_or(0)
    }

    fn transaction(&self, call: &Call) -> impl Iterator<Item = &Call> {
        self.transactions[&call.transaction].iter().map(|index| &self.flow.calls[*index])
    }

    /// Returns the calls of one work by their statement, and by the number of that statement's earlier calls.
    fn numbered(&self, calls: &[usize]) -> BTreeMap<(Statement, usize), usize> {
        let mut numbered = BTreeMap::new();
        let mut counts: BTreeMap<Statement, usize> = BTreeMap::new();
        for &call in calls {
            let statement = self.identify(&self.flow.calls[call]);
            let count = counts.entry(statement.clone()).or_default();
            let limit = if self.flow.calls[call].request.is_opaque() { OPAQUE_MAX } else { REPEATS_MAX };
            numbered.insert((statement, limit.min(*count)), call);
            *count += 1;
        }
        numbered
    }

    /// Like [`Flow::statement`], but the commits of different writes differ.
    fn identify(&self, call: &Call) -> Statement {
        let mut statement = self.flow.statement(call);
        if call.request.kind == RequestKind::Commit {
            let writes = self.transaction(call).filter(|other| other.may_write());
            statement.shape.extend(BTreeSet::from_iter(writes.map(|write| self.flow.statement(write).shape)));
        }
        statement
    }

    fn add_background(&mut self) {
        let flow = self.flow;
        let mut by_statement: BTreeMap<(&str, Statement), Vec<usize>> = BTreeMap::new();
        for (index, call) in flow.calls.iter().enumerate().filter(|(_, call)| call.work.is_none()) {
            let overhead = |name: &str| Statement {
                server: call.server.group.clone(),
                name: name.to_owned(),
                shape: String::new(),
            };
            let mut statement = match call.request.kind {
                RequestKind::Session => overhead("session set-up"),
                RequestKind::Health => overhead("health check"),
                _ => self.identify(call),
            };
            if call.request.is_opaque() {
                statement.shape.clone_from(&call.request.shape);
            }
            by_statement.entry((&call.client.group, statement)).or_default().push(index);
        }
        // A driver can make its first request a moment before the timeline begins.
        let first_call_of_work =
            flow.calls.iter().filter_map(|call| call.work).min().map(|it| flow.works[it].began.at_ns);
        let began_ns = first_call_of_work.unwrap_or(u64::MAX).min(flow.load_began_ns + 1);
        let first_site = self.all.len();
        let mut in_order = Vec::from_iter(by_statement);
        in_order.sort_by_key(|((group, _), calls)| (*group, calls[0]));
        let mut names: BTreeMap<(&str, String, String), usize> = BTreeMap::new();
        let mut counts: BTreeMap<(&str, String), usize> = BTreeMap::new();
        for ((group, Statement { server, name, .. }), mut calls) in in_order {
            calls.retain(|call| flow.calls[*call].sent.at_ns >= began_ns);
            let count = counts.entry((group, server.clone())).or_default();
            *count += usize::from(!calls.is_empty());
            if calls.is_empty() {
                self.start_up_links.insert((group.to_owned(), server));
                continue;
            }

            let limit = if flow.calls[calls[0]].request.is_opaque() { OPAQUE_MAX } else { SITES_MAX };
            if *count > limit {
                self.gaps.insert(format!("{group} makes more than {limit} kinds of requests to {server}"));
                continue;
            }

            if calls.iter().any(|call| self.is_productive(*call)) {
                calls.retain(|call| self.is_productive(*call));
            }
            // A poll is most useful to break while the application has work, which is early.
            let typical = calls[steady_position(calls.len()).min(2)];
            let same_name = names.entry((group, server.clone(), name.clone())).or_default();
            *same_name += 1;
            let request = format!("{}{name}", ordinal(*same_name));
            self.all.push(Site {
                typical,
                first: calls[0],
                overtaking: *HOLD.start(),
                role: self.role(&flow.calls[typical]),
                purpose: self.purpose_outside(&calls),
                is_rare: false,
                row: row(format!("{group}, outside its handlers"), &request, &server),
                request,
                work: None,
            });
        }

        // A scheduler or a relay makes its important writes just before and after it publishes.
        let mut sites = self.all.split_off(first_site);
        sites.sort_by_key(|site| {
            (&flow.calls[site.typical].client.group, site.purpose, self.distance_to_work(site.typical), site.typical)
        });
        self.all.append(&mut sites);
    }

    fn role(&self, call: &Call) -> Role {
        let commits = call.reply.as_ref().is_some_and(|(_, reply)| reply.transaction == Transaction::Committed);
        let has_write = self.transaction(call).any(Call::may_write);
        match call.request.kind {
            RequestKind::Session | RequestKind::Health => Role::Overhead,
            RequestKind::Unknown if call.protocol == Protocol::Other => Role::Effect,
            RequestKind::Read if self.writing_requests.contains(&call.transaction) => Role::Effect,
            // A read can call a function that writes.
            RequestKind::Commit if commits => Role::Effect,
            _ if commits && has_write && call.outcome == Outcome::Committed => Role::Effect,
            // Redis only queues the commands of a transaction.
            _ if call.protocol == Protocol::Redis && !commits => Role::Control,
            RequestKind::Write | RequestKind::Accumulate | RequestKind::Unknown => Role::Write,
            RequestKind::Read => Role::Read,
            _ => Role::Control,
        }
    }
}

pub(super) fn row(work: String, request: &str, server: &str) -> RequestRow {
    RequestRow { work, label: format!("{request} to {server}") }
}

/// Returns the word that precedes the name of a request, if others have the same name.
fn ordinal(count: usize) -> String {
    match count {
        1 => String::new(),
        2 => "second ".to_owned(),
        3 => "third ".to_owned(),
        _ if count % 100 / 10 != 1 && (1..=3).contains(&(count % 10)) => {
            format!("{count}{} ", ["st", "nd", "rd"][count % 10 - 1])
        }
        _ => format!("{count}th "),
    }
}
