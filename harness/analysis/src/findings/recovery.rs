//! Findings about work that a failure interrupted and that the application never resumed.
//!
//! Work is publishing to an exchange or queue, or consuming from a queue. An idle connection has none, so it need not
//! be opened again.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, ClientId, QueueId};
use ferret_record::{Fact, Facts, FindingName, InvariantResult, WitnessEvent, WitnessKind};

use super::{
    Case, Checks, Conclusion, Doubt,
    causes::{NOT_FOUND, missed_heartbeats},
    counted,
    fates::{Consumer, was_ack_lost},
    holds, violated_by, were,
};
use crate::ledger::{
    Evidence, Ledger, Outcome,
    intervals::TRANSIT_TIME_MAX,
    recording::{Address, Connection, EndCause, ExitCause, MILLISECOND, NEVER, Name, Recording, SECOND, Time},
};

/// The time that a client has to resume its work.
const RESUME_TIMEOUT: Time = 8 * SECOND;
/// The failed attempts to connect that are allowed within a second, and the allowance for each open connection.
const DIALS_MAX: usize = 15;
const DIALS_PER_CONNECTION: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Work<'a> {
    /// Publishes to an exchange. For the default exchange, the second field is the queue name, unless the queue is a
    /// reply queue.
    Publishes(&'a Name, &'a str),
    Consumes(QueueId),
    /// Consumes from a temporary queue in this virtual host. The queue can have another name after a reconnect.
    Subscribes(&'a str),
}

/// The operations that one connection performed for one [`Work`].
struct Activity<'a> {
    /// The channel of the last operation.
    channel: ChannelId,
    /// The queue or exchange of the last operation, as text.
    target: Target<'a>,
    first: Time,
    last: Time,
    operations: u64,
    /// The activity is a `basic.consume` subscription, not a series of publishes or gets.
    is_subscription: bool,
    end: Option<&'a (Time, EndCause)>,
}

type Target<'a> = &'a dyn std::fmt::Display;
type Activities<'a> = BTreeMap<Work<'a>, BTreeMap<ClientId, Activity<'a>>>;

/// The queues whose consumer `app-resumes` or `app-channels` reports.
pub(super) type AbandonedQueues = BTreeMap<QueueId, Consumer>;

pub(super) struct Recovery {
    pub results: [InvariantResult; 5],
    pub abandoned: AbandonedQueues,
    pub doubts: BTreeMap<FindingName, Vec<Doubt>>,
}

/// Counts the messages of each queue that no consumer finished.
fn backlog(ledger: &Ledger<'_>, conclusion: &Conclusion) -> BTreeMap<QueueId, usize> {
    let recording = ledger.evidence.recording;
    let unconsumed = ledger.entries().filter_map(|(account, entry)| {
        let queue = entry.queue?;
        let is_left = match entry.outcome {
            Outcome::Unknown | Outcome::Nacked | Outcome::RolledBack => false,
            Outcome::Queued => !was_ack_lost(account, queue, ledger.evidence),
            _ => entry.deliveries == 0,
        };
        is_left.then_some(queue)
    });
    let of_others = recording.deliveries.iter().filter(|it| it.publish.is_none() && it.at >= conclusion.ending.at);
    let mut backlog = BTreeMap::new();
    for queue in unconsumed.chain(of_others.map(|delivery| delivery.queue)) {
        *backlog.entry(queue).or_default() += 1;
    }
    backlog
}

/// Returns whether the channel's process exited with status 0 because it was interrupted `at`, and stayed down.
fn has_quit(evidence: &Evidence<'_>, conclusion: &Conclusion, channel: ChannelId, at: Time) -> bool {
    let ending = conclusion.ending;
    match evidence.recording.connection(channel).service().map(|name| conclusion.ended.get(name)) {
        Some(Some(ExitCause::Finished)) => true,
        // A command may exit at any time, and a test may exit after a fault that it has requested.
        Some(Some(ExitCause::Retired)) | None => {
            let exited_at_interruption = !ending.is_cut_short && ending.at <= at + TRANSIT_TIME_MAX;
            exited_at_interruption && evidence.disturbances.requested.is_empty()
        }
        Some(Some(ExitCause::Failed | ExitCause::Killed | ExitCause::Stopped) | None) => false,
    }
}

pub(super) fn check(ledger: &Ledger<'_>, conclusion: &Conclusion) -> Recovery {
    let evidence @ Evidence { recording, .. } = ledger.evidence;
    let ended = conclusion.ending.at;
    let backlog = backlog(ledger, conclusion);
    let mut abandoned = AbandonedQueues::new();
    let mut returns = Vec::new();
    let mut resumes = Vec::new();
    let mut publishes = Vec::new();
    let mut channels = Vec::new();
    let mut doubts: BTreeMap<FindingName, Vec<Doubt>> = BTreeMap::new();
    // The facts of the first case of each finding.
    let mut facts: BTreeMap<FindingName, Facts> = BTreeMap::new();
    let activities = activities(evidence);
    let mut interrupted_consumers = 0;
    let mut interrupted_publishers = 0;
    for (work, by_client) in &activities {
        let mut in_order: Vec<_> = by_client.values().collect();
        in_order.sort_by_key(|activity| activity.until());
        // Each `basic.consume` replaces one consumer.
        let mut replaced: BTreeMap<ChannelId, u64> = BTreeMap::new();
        for activity in in_order {
            let Some((at, end)) = activity.end.filter(|(at, end)| *end != EndCause::ByClient && *at < ended) else {
                continue;
            };
            match work {
                Work::Publishes(..) => interrupted_publishers += 1,
                Work::Consumes(_) | Work::Subscribes(_) => interrupted_consumers += 1,
            }
            let connection = recording.connection(activity.channel);
            // A forgotten connection is noticed only at its next frame, and a publisher that has finished sends none.
            let exited =
                recording.next_exit(activity.channel, activity.first).map_or(ended, |it| it.working_until.min(ended));
            let is_unnoticed = connection.forgotten.is_some_and(|forgotten| match activity.is_subscription {
                true => exited < ended || ended < forgotten + 2 * connection.heartbeat + RESUME_TIMEOUT,
                false => activity.last <= forgotten,
            });
            if is_unnoticed || connection.service().is_some_and(|name| conclusion.replaced.contains(name)) {
                continue;
            }
            let is_refused = matches!(end, EndCause::ChannelError { .. });
            let waiting = if let Work::Consumes(queue) = work { backlog.get(queue).copied() } else { None };
            // The consumer is busy with a job that outlasts its heartbeats. The verdict on that job says so.
            let is_busy = missed_heartbeats(recording.connection(activity.channel), evidence.disturbances).is_some();
            if is_busy && waiting.is_some() {
                continue;
            }
            let has_left_work = waiting.is_some() && has_quit(evidence, conclusion, activity.channel, *at);
            let could_resume = has_left_work || had_time(evidence, *at, exited);
            let lacks_channel = || is_refused && !is_replaced(recording, activity.channel, *at);
            // Its few messages show no rhythm. In virtual time, the run without faults shows whether it has more.
            let may_have_more = || {
                let is_own_source = connection.service().is_some_and(|name| !conclusion.last_inputs.contains_key(name));
                let is_running = exited == ended && conclusion.has_references;
                matches!(work, Work::Publishes(..)) && is_own_source && is_running
            };
            let had_to_resume = || activity.was_ongoing(evidence, *at) || lacks_channel() || may_have_more();
            if !could_resume || !had_to_resume() {
                continue;
            }
            let is_free = |other: &&Activity<'_>| {
                !other.is_subscription || replaced.get(&other.channel) < Some(&other.operations)
            };
            if let Some(next) =
                by_client.values().filter(is_free).find(|other| other.continues(recording, activity, *at))
            {
                *replaced.entry(next.channel).or_default() += 1;
                continue;
            }
            let case = || activity.case(*work, *at, end, waiting);
            if connection.forgotten.is_some() && connection.heartbeat == 0 && activity.is_subscription {
                let text = format!(
                    "had its idle connection forgotten by the network. It has no heartbeats, so it kept waiting there \
                     for queue {}",
                    activity.target
                );
                resumes.push(Case { text, ..case() });
                facts.entry(FindingName::Resumes).or_insert(Fact::DeadConnection.into());
                if let Work::Consumes(queue) = work {
                    abandoned.insert(*queue, Consumer::NeverResumed);
                }
                continue;
            }
            let doubt = || match work {
                Work::Publishes(..) => doubt_about_publisher(evidence, conclusion, activity.channel),
                Work::Consumes(_) | Work::Subscribes(_) => Doubt::Final,
            };
            let has_reconnected = has_reconnected(recording, connection, *at);
            let stopped = if let Work::Publishes(..) = work { Fact::PublisherStopped } else { Fact::ConsumerStopped };
            let own_facts = Facts::from(stopped)
                .with(Fact::ConnectionLost, *end == EndCause::ConnectionLost)
                .with(Fact::ConsumerCancelled, *end == EndCause::Cancelled)
                .with(Fact::Reconnected, has_reconnected);

            if *end == EndCause::ConnectionLost && !has_reconnected {
                facts.entry(FindingName::Returns).or_insert(own_facts);
                returns.push(case());
                doubts.entry(FindingName::Returns).or_default().push(doubt());
            }
            if let (Work::Consumes(queue), Some(_)) = (work, waiting) {
                abandoned.insert(*queue, if is_refused { Consumer::ChannelClosed } else { Consumer::NeverResumed });
            }
            match work {
                _ if is_refused => channels.push(case()),
                Work::Publishes(..) => {
                    publishes.push(case());
                    doubts.entry(FindingName::Publishes).or_default().push(doubt());
                    facts.entry(FindingName::Publishes).or_insert(own_facts);
                }
                Work::Consumes(_) if waiting.is_none() => {}
                Work::Consumes(_) | Work::Subscribes(_) => {
                    resumes.push(case());
                    facts.entry(FindingName::Resumes).or_insert(own_facts);
                }
            }
        }
    }
    let closed = closed_channels(recording).count();
    channels.extend(closed_before_work(evidence, &activities, ended));
    let lost = application(recording)
        .filter(|connection| matches!(connection.end, Some((_, EndCause::ConnectionLost))))
        .count();
    let facts_of = |name| facts.get(&name).copied().unwrap_or_default();
    let results = [
        violated_by(
            holds(
                FindingName::Returns,
                "a working client reconnects after it has lost its connection",
                lost,
                "lost connections",
            ),
            recording,
            returns,
            |count| counted(count, "client never reconnected", "clients never reconnected"),
            facts_of(FindingName::Returns),
        ),
        violated_by(
            holds(
                FindingName::Resumes,
                "a consumer subscribes again after an interruption",
                interrupted_consumers,
                "interrupted consumers",
            ),
            recording,
            resumes,
            |count| counted(count, "consumer never resumed", "consumers never resumed"),
            facts_of(FindingName::Resumes),
        ),
        violated_by(
            holds(
                FindingName::Publishes,
                "a publisher resumes after an interruption",
                interrupted_publishers,
                "interrupted publishers",
            ),
            recording,
            publishes,
            |count| counted(count, "publisher never resumed", "publishers never resumed"),
            facts_of(FindingName::Publishes),
        ),
        violated_by(
            holds(
                FindingName::Channels,
                "a channel that the broker closes is replaced",
                closed,
                "channels closed by the broker",
            ),
            recording,
            channels,
            |count| {
                format!("{} closed by the broker and never replaced", counted(count, "channel was", "channels were"))
            },
            Fact::ChannelAbandoned.into(),
        ),
        backoff(recording),
    ];

    let is_uncertain = |doubt: &Doubt| match doubt {
        Doubt::WithoutInput => true,
        Doubt::Silent { .. } => conclusion.checks == Checks::Hold,
        Doubt::Message { .. } | Doubt::Final => false,
    };
    let results = results.map(|result| match result.finding_name().and_then(|name| doubts.get(&name)) {
        Some(doubts) if doubts.iter().all(is_uncertain) => result.as_suspicion(),
        _ => result,
    });
    Recovery { results, abandoned, doubts }
}

/// A service can reconnect when its next input needs that. Without such an input, its silence shows nothing.
fn doubt_about_publisher(evidence: &Evidence<'_>, conclusion: &Conclusion, channel: ChannelId) -> Doubt {
    let process = evidence.recording.client_name(channel);
    let Some(&last_input) = conclusion.last_inputs.get(process) else {
        return Doubt::Silent { process: process.to_owned() };
    };

    let is_before_recovery = evidence.disturbances.active.overlapping(last_input, NEVER).next().is_some();
    if is_before_recovery { Doubt::WithoutInput } else { Doubt::Final }
}

fn activities<'a>(Evidence { recording, topology, .. }: &'a Evidence<'_>) -> Activities<'a> {
    let mut activities = Activities::new();
    let mut add = |work, channel, target: Target<'a>, at: Time, standing: Option<Option<&'a (Time, EndCause)>>| {
        let connection = recording.connection(channel);
        // A client that opens a channel for each operation is interrupted with its connection.
        let end = standing.unwrap_or(
            recording
                .channel(channel)
                .end
                .as_ref()
                .filter(|(_, end)| *end != EndCause::ByClient)
                .or(connection.end.as_ref()),
        );
        let new =
            Activity { channel, target, first: at, last: at, operations: 0, is_subscription: standing.is_some(), end };
        if !connection.is_drain {
            let known = activities
                .entry(work)
                .or_default()
                .entry(recording.channel(channel).client)
                .or_insert(Activity { ..new });
            let until =
                |activity: &Activity<'_>| if activity.is_subscription { activity.until() } else { activity.last };
            if until(&new) >= until(known) {
                *known = Activity { first: known.first.min(at), operations: known.operations + 1, ..new };
            }
        }
    };
    for publish in &recording.publishes {
        let Address { exchange, key } = &*publish.address;
        let is_reply = || {
            key.starts_with("amq.")
                || recording
                    .find_queue(&exchange.sibling(key))
                    .is_some_and(|queue| topology.is_reply_queue(queue, publish.at))
        };
        let queue = if exchange.name.is_empty() && !is_reply() { key } else { "" };
        add(Work::Publishes(exchange, queue), publish.channel, &publish.address, publish.at, None);
    }
    let gets = recording.gets.iter().map(|get| (get.queue, get.channel, get.asked, None));
    let consumers = recording
        .consumers
        .iter()
        .filter(|consumer| consumer.attached.is_some())
        .map(|consumer| (consumer.queue, consumer.channel, consumer.asked, Some(consumer.end.as_ref())));
    // A reply queue is needed only for the next request.
    for (queue, channel, at, standing) in
        gets.chain(consumers).filter(|(queue, _, at, _)| !topology.is_reply_queue(*queue, *at))
    {
        let name @ Name { vhost, .. } = recording.queue(queue);
        let work =
            if topology.rules(queue, at).is_temporary() { Work::Subscribes(vhost) } else { Work::Consumes(queue) };
        add(work, channel, name, at, standing);
    }
    activities
}

impl Activity<'_> {
    fn until(&self) -> Time {
        self.end.map_or(NEVER, |(at, _)| *at)
    }

    /// Whether the work was still under way when it was interrupted `at`. A finished batch needs no resuming.
    fn was_ongoing(&self, Evidence { disturbances, .. }: &Evidence<'_>, at: Time) -> bool {
        let duration = self.last - self.first;
        let pause_max = (3 * duration / self.operations.max(1)).max(250 * MILLISECOND);
        // A fault can stall a client long before its connection ends.
        let stalled = disturbances.felt.around(at).map_or(at, |(from, _)| from);
        let requested_the_fault = disturbances.requested.iter().any(|began| (self.last..=at).contains(began));
        let was_steady = self.operations >= 3 && duration >= SECOND / 2;
        let was_recent = self.last + pause_max >= stalled;
        let was_cut_short = was_steady && was_recent && !requested_the_fault;
        self.is_subscription || was_cut_short
    }

    /// Whether this activity carries on the work of `broken`, which was interrupted `at`.
    fn continues(&self, recording: &Recording, broken: &Self, at: Time) -> bool {
        let own = recording.connection(self.channel);
        let other = recording.connection(broken.channel);
        // A client can reconnect before the proxy sees its old connection end.
        let reconnected_early = own.opened > broken.last && own.process == other.process;
        let is_new = own.opened > at || reconnected_early;
        let stays_subscribed = self.is_subscription && is_new && self.until() > at + TRANSIT_TIME_MAX;
        let is_working = self.last > at || stays_subscribed;
        let is_restarted = || is_new && !application(recording).any(|old| old.opened < at && same_client(old, own));
        let is_successor = || same_client(own, other) || is_restarted();
        !std::ptr::eq(self, broken) && is_working && is_successor()
    }

    fn case(&self, work: Work<'_>, at: Time, end: &EndCause, waiting: Option<usize>) -> Case {
        let what = match work {
            Work::Publishes(..) => format!(
                "had sent {} to {}, and never published again",
                counted(self.operations as usize, "message", "messages"),
                self.target
            ),
            _ => format!("never consumed from queue {} again", self.target),
        };
        let waiting = waiting.map(|count| format!(", where {} left", were(count))).unwrap_or_default();
        Case { at, channel: self.channel, publish: None, text: format!("{}. It {what}{waiting}", interruption(end)) }
    }
}

fn interruption(end: &EndCause) -> String {
    match end {
        EndCause::ChannelError { code, text } => format!("had its channel closed with {code} \"{text}\""),
        EndCause::Cancelled => "had its consumer cancelled by the broker".to_owned(),
        EndCause::ConnectionLost | EndCause::ByClient => "was cut off".to_owned(),
    }
}

/// Whether two connections have the same process, and the same name apart from its digits.
fn same_client(one: &Connection, other: &Connection) -> bool {
    let letters = |connection: &Connection| {
        connection.name.as_deref().unwrap_or_default().replace(|c: char| c.is_ascii_digit(), "")
    };
    let names_match = || one.service().is_some() || letters(one) == letters(other);
    one.process == other.process && names_match()
}

/// Returns whether the client of `lost` opened another connection after `at`.
pub(super) fn has_reconnected(recording: &Recording, lost: &Connection, at: Time) -> bool {
    application(recording).any(|other| other.opened > at && same_client(other, lost))
}

fn application(recording: &Recording) -> impl Iterator<Item = &Connection> {
    recording.connections.iter().filter(|connection| !connection.is_drain)
}

/// Whether a client had time to resume. While clients keep failing to connect, only time without faults counts.
fn had_time(Evidence { recording, disturbances, .. }: &Evidence<'_>, at: Time, ended: Time) -> bool {
    let last_failure = recording.failed_dials.last().map(|dial| dial.ended).max(recording.last_closed_port);
    let keeps_trying = last_failure.is_some_and(|last| last > at && last + RESUME_TIMEOUT > ended);
    let available = if keeps_trying { disturbances.active.longest_gap(at, ended) } else { ended.saturating_sub(at) };
    available >= RESUME_TIMEOUT
}

fn closed_channels(recording: &Recording) -> impl Iterator<Item = (ChannelId, &(Time, EndCause))> {
    let ends =
        (0..).map(ChannelId).zip(&recording.channels).filter_map(|(id, channel)| Some((id, channel.end.as_ref()?)));
    ends.filter(|(id, (_, end))| matches!(end, EndCause::ChannelError { .. }) && !recording.connection(*id).is_drain)
}

/// Whether the channel's process opened another channel after `at`.
fn is_replaced(recording: &Recording, channel: ChannelId, at: Time) -> bool {
    recording.channels[channel.0 as usize..].iter().filter(|later| later.opened > at).any(|later| {
        let connection = &recording.connections[later.client.0 as usize];
        !connection.is_drain && connection.process == recording.connection(channel).process
    })
}

/// Channels that the broker closed during their setup, on a connection that never did any work.
fn closed_before_work(evidence: &Evidence<'_>, activities: &Activities<'_>, ended: Time) -> Vec<Case> {
    let recording = evidence.recording;
    let working = activities.values().flat_map(BTreeMap::keys).collect::<BTreeSet<_>>();
    let abandoned = closed_channels(recording).filter(|(channel, (at, end))| {
        let is_existence_test = matches!(end, EndCause::ChannelError { code: NOT_FOUND, .. });
        let has_worked = working.contains(&recording.channel(*channel).client);
        let was_given_up = || had_time(evidence, *at, ended) && !is_replaced(recording, *channel, *at);
        !is_existence_test && !has_worked && was_given_up()
    });
    abandoned.map(|(channel, (at, end))| Case { at: *at, channel, publish: None, text: interruption(end) }).collect()
}

/// Checks that clients back off between failed connection attempts. Successful attempts, such as those of a connection
/// pool, do not count.
fn backoff(recording: &Recording) -> InvariantResult {
    let ends = application(recording).filter_map(|connection| Some((connection.end.as_ref()?.0, -1)));
    let mut changes: Vec<(Time, isize)> =
        application(recording).map(|connection| (connection.opened, 1)).chain(ends).collect();
    changes.sort();
    let (_, peak) =
        changes.iter().fold((0, 0), |(open, peak), (_, change)| (open + change, isize::max(peak, open + change)));
    let limit = DIALS_MAX + DIALS_PER_CONNECTION * peak as usize;
    let mut result = holds(
        FindingName::Patience,
        "clients wait between attempts to connect",
        recording.dials as usize,
        "attempts to connect",
    );
    let unseen = "a live run cannot count the attempts that the port of a dead node refused";
    result.explanation = recording.last_closed_port.map(|_| unseen.to_owned());
    let mut starts: Vec<Time> = recording.failed_dials.iter().map(|dial| dial.began).collect();
    starts.sort();
    if let Some(burst) = starts.windows(limit + 1).find(|burst| burst[limit] - burst[0] < SECOND) {
        let what = format!("failed to connect more than {limit} times within a second");
        result = result.violated(None, format!("the application {what}"));
        result.finding.advice = Facts::from(Fact::RapidAttemptsToConnect).advice();
        result.witness = vec![WitnessEvent { at_ns: burst[0], who: "app".to_owned(), what, kind: WitnessKind::Client }];
    }
    result
}
