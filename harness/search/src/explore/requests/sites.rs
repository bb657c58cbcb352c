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

use ferret_flow::{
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
const SITES_MAX: usize = 60;
/// A process group has at most this many classes of work.
const CLASSES_MAX: usize = 40;
/// A request is held for at least this long, and at most for the longer time.
const HOLD: std::ops::RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(30);
const HOLD_MARGIN: Duration = Duration::from_millis(200);

pub(super) struct Site {
    /// The call at which the faults are tried, as an index into [`Flow::calls`].
    pub typical: usize,
    /// The site's first call. It is delayed, so that later work can overtake it.
    pub first: usize,
    /// The time in which the next work of its class ends.
    pub overtaking: Duration,
    pub role: Role,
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
    /// The first write of each transaction that has one.
    first_writes: BTreeMap<usize, usize>,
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
        let mut first_writes = BTreeMap::new();
        let may_write = |call: &Call| call.is_write() || call.request.kind == RequestKind::Unknown;
        for (index, call) in flow.calls.iter().enumerate().filter(|(_, call)| may_write(call)) {
            first_writes.entry(call.transaction).or_insert(index);
        }

        let writers = first_writes.values().filter_map(|call| flow.calls[*call].work);
        let mut writing_requests = BTreeSet::new();
        for work in writers.chain(flow.messages.iter().filter_map(|message| message.work)) {
            if let Origin::Request(call) = flow.works[work].origin {
                writing_requests.insert(flow.calls[call].transaction);
            }
        }

        let mut sites = Self {
            flow,
            first_writes,
            writing_requests,
            all: Vec::new(),
            gaps: BTreeSet::new(),
            start_up_links: BTreeSet::new(),
        };
        let calls = flow.calls_by_work();
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for class in flow.work_classes() {
            let count = counts.entry(class.group.clone()).or_default();
            *count += usize::from(!calls[class.works[0]].is_empty());
            match *count <= CLASSES_MAX {
                true => sites.add_class(&class, &calls),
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
                is_rare: !difference.is_empty(),
                row: row(format!("{group} in {place}"), &request, server),
                request,
                work: Some(if class.is_unnamed { format!(" in {place}") } else { format!(" in `{name}`") }),
            });
        }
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
        if let Some(write) =
            self.first_writes.get(&call.transaction).filter(|_| call.request.kind == RequestKind::Commit)
        {
            statement.shape.clone_from(&self.flow.calls[*write].request.shape);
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
                is_rare: false,
                row: row(format!("{group}, outside its handlers"), &request, &server),
                request,
                work: None,
            });
        }
    }

    fn role(&self, call: &Call) -> Role {
        let commits = call.reply.as_ref().is_some_and(|(_, reply)| reply.transaction == Transaction::Committed);
        let has_write = self.first_writes.contains_key(&call.transaction);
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

fn row(work: String, request: &str, server: &str) -> RequestRow {
    let mut row = RequestRow::default();
    row.work = work;
    row.label = format!("{request} to {server}");
    row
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
