//! Finds the work that made each call and each publish.
//!
//! The wire does not say that, so it is inferred. A transaction belongs to the open work of its process with which it
//! shares the rarest values: those of the work's message, or else those of its other calls. Without such values, it
//! continues the work that last used its connection or its process. If that work has already made the statement, and
//! another one that is running has not, it belongs to the other. Failing all that, it belongs to the oldest open work,
//! because a consumer handles its prefetched messages in order. Transactions that the process also makes while it has
//! no work are polls, and belong to none. The same holds for the publishes of a timer.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::{
    flow::{Flow, Instant, Origin},
    wire::Word,
};

const SECOND: u64 = 1_000_000_000;
/// A consumer that acks first may work on the message for this long afterwards.
const AFTER_EARLY_ACK: u64 = 60 * SECOND;
/// Other work may go on for this long after its ack or its reply.
const AFTER_END: u64 = SECOND;
/// Only this many of a process's oldest open works and of its latest ended ones are compared.
const CANDIDATES_MAX: usize = 64;
/// A transaction is a poll if it occurs this often while its process has no work.
const POLLS_MIN: usize = 2;
/// The score of a value that only one work has.
const UNIQUE_SCORE: usize = 1 << 20;

/// A transaction, a single call or a publish.
struct Action<'a> {
    process: &'a str,
    at: Instant,
    words: BTreeSet<Word>,
    /// The shapes of its calls.
    statements: Vec<&'a str>,
    subject: Subject,
}

enum Subject {
    Calls(Vec<usize>),
    Publish(usize),
}

#[derive(Clone, Copy)]
struct Choice {
    work: usize,
    /// Whether the action shares a value with the work.
    is_certain: bool,
}

/// How rare the values are that an action shares with a work. The first field decides.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    of_message: usize,
    of_calls: usize,
}

/// The work of one process, up to the action that is examined.
#[derive(Default)]
struct Candidates {
    waiting: VecDeque<usize>,
    open: VecDeque<usize>,
    ended: VecDeque<usize>,
    /// The work of the process's last action, and the time of that action.
    latest: Option<(usize, u64)>,
    by_connection: BTreeMap<u64, usize>,
}

struct Attribution<'a> {
    flow: &'a Flow,
    /// The number of works that have each word.
    frequency: BTreeMap<Word, usize>,
    /// For each word of a call that shares a value with its work's message, the works of such calls.
    learned: BTreeMap<Word, BTreeSet<usize>>,
    /// The works that had an action before they ended, with the statements of those actions.
    worked_while_open: BTreeMap<usize, BTreeSet<Vec<&'a str>>>,
    /// The statements of each work's first action.
    first_actions: BTreeMap<usize, Vec<&'a str>>,
}

pub(crate) fn attribute(flow: &mut Flow) {
    let actions = actions(flow);
    let mut attribution = Attribution {
        flow,
        frequency: BTreeMap::new(),
        learned: BTreeMap::new(),
        worked_while_open: BTreeMap::new(),
        first_actions: BTreeMap::new(),
    };
    for word in flow.works.iter().flat_map(|work| BTreeSet::from_iter(flow.words_of(work))) {
        *attribution.frequency.entry(*word).or_default() += 1;
    }
    let first_choices = attribution.choose_all(&actions, &BTreeSet::new());
    let mut polls = find_polls(&actions, &first_choices);
    polls.extend(find_timed_publishes(flow, &actions, &first_choices));
    for (action, choice) in actions.iter().zip(first_choices) {
        let Some(Choice { work, is_certain: true }) = choice else { continue };
        action.words.iter().for_each(|word| _ = attribution.learned.entry(*word).or_default().insert(work));
    }
    let choices = attribution.choose_all(&actions, &polls);
    let subjects: Vec<Subject> = actions.into_iter().map(|action| action.subject).collect();
    for (subject, choice) in subjects.into_iter().zip(choices) {
        let work = choice.map(|choice| choice.work);
        match subject {
            Subject::Calls(calls) => calls.into_iter().for_each(|call| flow.calls[call].work = work),
            Subject::Publish(message) => flow.messages[message].work = work,
        }
    }
}

fn actions(flow: &Flow) -> Vec<Action<'_>> {
    let mut transactions: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (index, call) in flow.calls.iter().enumerate().filter(|(_, call)| !call.is_overhead()) {
        transactions.entry(call.transaction).or_default().push(index);
    }
    let of_calls = transactions.into_values().map(|calls| Action {
        process: &flow.calls[calls[0]].client.process,
        at: flow.calls[calls[0]].sent,
        words: calls.iter().flat_map(|call| &flow.calls[*call].request.values).copied().collect::<BTreeSet<_>>(),
        statements: calls.iter().map(|call| &*flow.calls[*call].request.shape).collect(),
        subject: Subject::Calls(calls),
    });
    let messages = flow.messages.iter().enumerate().filter(|(index, _)| !flow.control_messages.contains(index));
    let of_publishes = messages.map(|(index, message)| Action {
        process: &message.publisher,
        at: message.published,
        words: message.words.iter().copied().collect::<BTreeSet<_>>(),
        statements: Vec::new(),
        subject: Subject::Publish(index),
    });
    let mut actions: Vec<_> = of_calls.chain(of_publishes).collect();
    actions.sort_by_key(|action| action.at);
    actions
}

/// Returns the indices of the actions that are polls.
fn find_polls(actions: &[Action<'_>], choices: &[Option<Choice>]) -> BTreeSet<usize> {
    let mut by_statements: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, action) in actions.iter().enumerate() {
        if !action.statements.is_empty() {
            by_statements.entry((action.process, &action.statements)).or_default().push(index);
        }
    }
    let is_poll = |occurrences: &Vec<usize>| {
        let idle = occurrences.iter().filter(|index| choices[**index].is_none()).count();
        let certain = occurrences.iter().filter(|index| choices[**index].is_some_and(|it| it.is_certain)).count();
        idle >= POLLS_MIN && idle > certain
    };
    by_statements.into_values().filter(is_poll).flatten().collect::<BTreeSet<_>>()
}

/// Returns the indices of the publishes that only happen to follow an ack.
///
/// A process that publishes a kind of message without any work has another source for it, such as a timer.
fn find_timed_publishes(flow: &Flow, actions: &[Action<'_>], choices: &[Option<Choice>]) -> Vec<usize> {
    let kind = |index: usize| match actions[index].subject {
        Subject::Publish(message) => Some((actions[index].process, &flow.messages[message].name)),
        Subject::Calls(_) => None,
    };
    let without_work: BTreeSet<_> = (0..actions.len()).filter(|it| choices[*it].is_none()).filter_map(kind).collect();

    let is_timed = |index: &usize| {
        let Some(Choice { work, is_certain: false }) = choices[*index] else { return false };
        let has_ended = flow.works[work].ended.is_some_and(|ended| ended <= actions[*index].at);
        has_ended && kind(*index).is_some_and(|kind| without_work.contains(&kind))
    };
    (0..actions.len()).filter(is_timed).collect()
}

impl<'a> Attribution<'a> {
    fn choose_all(&mut self, actions: &[Action<'a>], polls: &BTreeSet<usize>) -> Vec<Option<Choice>> {
        let flow = self.flow;
        self.worked_while_open.clear();
        self.first_actions.clear();
        let mut processes: BTreeMap<&str, Candidates> = BTreeMap::new();
        for (index, work) in flow.works.iter().enumerate().filter(|(_, work)| !work.is_control()) {
            processes.entry(&work.peer.process).or_default().waiting.push_back(index);
        }
        let choose = |(index, action): (usize, &Action<'a>)| {
            let candidates = processes.get_mut(action.process).filter(|_| !polls.contains(&index))?;
            candidates.advance(flow, action.at);
            let connection = match &action.subject {
                Subject::Calls(calls) => Some(flow.calls[calls[0]].connection),
                Subject::Publish(_) => None,
            };
            let choice = self.choose(action, connection, candidates)?;
            if self.is_open(choice.work, action.at) {
                self.worked_while_open.entry(choice.work).or_default().insert(action.statements.clone());
            }
            self.first_actions.entry(choice.work).or_insert_with(|| action.statements.clone());
            candidates.latest = Some((choice.work, action.at.at_ns));
            candidates.by_connection.extend(connection.map(|connection| (connection, choice.work)));
            Some(choice)
        };
        actions.iter().enumerate().map(choose).collect()
    }

    fn choose(&self, action: &Action<'a>, connection: Option<u64>, candidates: &Candidates) -> Option<Choice> {
        let now = action.at.at_ns;
        let open = candidates.open.iter().copied().take(CANDIDATES_MAX).filter(|work| self.is_open(*work, action.at));
        let was_acked_early = |work: usize| {
            let is_acked = matches!(self.flow.works[work].origin, Origin::Delivery { is_acked: true, .. });
            is_acked && !self.worked_while_open.contains_key(&work)
        };
        let may_go_on = |work: &usize| {
            let limit = if was_acked_early(*work) { AFTER_EARLY_ACK } else { AFTER_END };
            self.flow.works[*work].ended.is_some_and(|ended| now.saturating_sub(ended.at_ns) <= limit)
        };
        let ended = candidates.ended.iter().rev().copied().filter(may_go_on);
        let is_running = |&(work, at_ns): &(usize, u64)| was_acked_early(work) && now - at_ns <= AFTER_END;
        let of_connection = connection.and_then(|it| candidates.by_connection.get(&it).copied());
        let of_process = candidates.latest.filter(|latest| self.is_open(latest.0, action.at) || is_running(latest));
        let continued = of_connection.filter(|work| self.is_open(*work, action.at)).or(of_process.map(|it| it.0));

        // Work that has done something before its end takes an action only if no other work is open.
        let has_open = open.clone().next().is_some();
        let ended = ended.filter(|work| !has_open || was_acked_early(*work));
        let has_made_it = |work: usize| self.worked_while_open.get(&work).map(|made| made.contains(&action.statements));
        let is_repetition = continued.is_some_and(|work| has_made_it(work) == Some(true));
        let concurrent = open.clone().find(|work| is_repetition && has_made_it(*work) == Some(false));

        // A handler that acks early and begins again works on the next message. That ack may still be on its way.
        let begins_again = continued
            .is_some_and(|work| was_acked_early(work) && self.first_actions.get(&work) == Some(&action.statements));
        let latest_ns = candidates.latest.map_or(0, |(_, at_ns)| at_ns);
        let is_newly_acked = |work: &usize| self.flow.works[*work].ended.is_some_and(|end| end.at_ns > latest_ns);
        let mut newer = ended.clone().filter(is_newly_acked).chain(open.clone());
        let next = newer.find(|work| begins_again && !self.first_actions.contains_key(work));

        let likeliest = concurrent.into_iter().chain(next).chain(continued).chain(open.clone());
        let scored = likeliest.clone().chain(ended.clone()).map(|work| (self.score(work, &action.words), work));
        let best = scored.reduce(|best, other| if other.0 > best.0 { other } else { best });
        if let Some((score, work)) = best.filter(|(score, _)| *score > Score::default()) {
            return Some(Choice { work, is_certain: score.of_message > 0 });
        }
        let has_just_ended = |work: &usize| self.flow.works[*work].ended.is_some_and(|it| now - it.at_ns <= AFTER_END);
        let just_acked = ended.filter(|work| was_acked_early(*work)).filter(has_just_ended);
        likeliest.chain(just_acked).next().map(|work| Choice { work, is_certain: false })
    }

    fn is_open(&self, work: usize, at: Instant) -> bool {
        self.flow.works[work].ended.is_none_or(|ended| at < ended)
    }

    fn score(&self, work: usize, words: &BTreeSet<Word>) -> Score {
        let own =
            BTreeSet::from_iter(self.flow.words_of(&self.flow.works[work]).iter().filter(|it| words.contains(it)));
        let learners = words.iter().filter_map(|word| self.learned.get(word)).filter(|works| works.contains(&work));
        Score {
            of_message: own.into_iter().map(|word| UNIQUE_SCORE / self.frequency[word]).sum(),
            of_calls: learners.map(|works| UNIQUE_SCORE / works.len()).sum(),
        }
    }
}

impl Candidates {
    fn advance(&mut self, flow: &Flow, now: Instant) {
        while let Some(work) = self.waiting.pop_front_if(|work| flow.works[*work].began < now) {
            self.open.push_back(work);
        }
        let mut position = 0;
        while position < self.open.len().min(CANDIDATES_MAX) {
            if flow.works[self.open[position]].ended.is_some_and(|ended| ended <= now) {
                self.ended.extend(self.open.remove(position));
            } else {
                position += 1;
            }
        }
        self.ended.drain(..self.ended.len().saturating_sub(CANDIDATES_MAX));
    }
}
