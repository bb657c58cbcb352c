//! A checker's result, and the formatting of witness events as text.

use std::{collections::BTreeMap, fmt::Write as _};

use ferret_events::{
    Change, ChangeOutcome, ChannelId, Connection, Delivery, EventKind, ExchangeId, MessageId, NodeDown, PublishOutcome,
    QueueId, Settle, Stray, Victim,
};
use ferret_record::{ByWord, Excuse, InvariantResult, Subjects, WitnessEvent, WitnessKind};
use warren_platform::{GroupId, NodeId, Observation, RecoveredState};

use crate::{
    Invariant, LivenessCheck,
    analysis::{
        ledger::{Ledger, Position},
        participants::affects_any,
        queue_rules::describe_drop_reason,
        subjects::Subject,
    },
};

/// Maximum number of events shown for a witness. The middle of a longer witness is omitted.
pub(super) const WITNESS_EVENTS_MAX: usize = 40;

/// The result of checking one invariant.
pub(crate) struct Judgement {
    checked: u64,
    outcome: Outcome,
    /// The number of violations found, or 0 if the checker does not count them.
    cases: u64,
}

enum Outcome {
    /// The invariant holds, with an optional remark for the user.
    Holds(Option<String>),
    /// The broker may do what happened, and the scenario accepts it. `lost` states the effect.
    AcceptedLoss {
        lost: String,
        witness: Witness,
    },
    Violated(Witness),
    Undecided(String),
    /// The checker has stopped at an excuse.
    NotRecoverable(Excuse),
}

/// Evidence of a violation: an explanation and the events that it refers to.
#[derive(Clone)]
pub(crate) struct Witness {
    pub(crate) explanation: String,
    pub(crate) events: Vec<Position>,
    /// The number of violations in each queue, if the checker counts them.
    pub(crate) cases_by_queue: BTreeMap<String, u64>,
    /// The subjects that the events may lack. They come before those of the events.
    pub(crate) subjects: Vec<Subject>,
    pub(crate) check: Option<LivenessCheck>,
}

impl Witness {
    pub(crate) fn new(explanation: String, events: Vec<Position>) -> Self {
        Self { explanation, events, cases_by_queue: BTreeMap::new(), subjects: Vec::new(), check: None }
    }

    pub(crate) fn about(mut self, subject: Subject) -> Self {
        self.subjects.push(subject);
        self
    }

    pub(crate) fn about_nodes(mut self, nodes: &[NodeId]) -> Self {
        self.subjects.extend(nodes.iter().copied().map(Subject::Node));
        self
    }
}

/// The result of one part of a checker.
pub(crate) struct Tally {
    /// The number of cases checked.
    pub(crate) checked: u64,
    /// The first violation.
    pub(crate) violation: Option<Witness>,
}

impl Tally {
    pub(crate) const NOTHING_CHECKED: Self = Self::holds(0);

    pub(crate) const fn holds(checked: u64) -> Self {
        Self { checked, violation: None }
    }

    pub(crate) fn violated(checked: u64, witness: Witness) -> Self {
        Self { checked, violation: Some(witness) }
    }
}

impl Judgement {
    /// Creates a passing result. It is reported as vacuous if no cases were checked.
    pub(crate) fn holds(checked: u64) -> Self {
        Self { checked, outcome: Outcome::Holds(None), cases: 0 }
    }

    pub(crate) fn holds_with(checked: u64, remark: Option<String>) -> Self {
        Self { checked, outcome: Outcome::Holds(remark), cases: 0 }
    }

    /// Creates a passing result that states how many `things` could not be checked.
    pub(crate) fn holds_except(checked: u64, excused: u64, things: &str) -> Self {
        Self::holds_with(
            checked,
            (excused > 0).then(|| format!("{excused} of {} {things} were excused", checked + excused)),
        )
    }

    pub(crate) fn violated(checked: u64, witness: Witness) -> Self {
        Self { checked: checked.max(1), outcome: Outcome::Violated(witness), cases: 0 }
    }

    /// Creates a violated result if there is a witness, and a passing result otherwise.
    pub(crate) fn from_witness(checked: u64, witness: Option<Witness>) -> Self {
        match witness {
            Some(witness) => Self::violated(checked, witness),
            None => Self::holds(checked),
        }
    }

    pub(crate) fn undecided(checked: u64, reason: String) -> Self {
        Self { checked, outcome: Outcome::Undecided(reason), cases: 0 }
    }

    pub(crate) fn not_recoverable(checked: u64, excuse: Excuse) -> Self {
        Self { checked, outcome: Outcome::NotRecoverable(excuse), cases: 0 }
    }

    /// Adds the result of a further check. The first violation wins.
    pub(crate) fn and(self, tally: Tally) -> Self {
        let checked = self.checked + tally.checked;
        match tally.violation {
            Some(witness) if !self.is_violated() => Self::violated(checked, witness),
            _ => Self { checked, ..self },
        }
    }

    /// Turns a passing result into a warning. Other results are unchanged.
    pub(crate) fn with_accepted_loss(self, lost: String, witness: Witness) -> Self {
        match self.outcome {
            Outcome::Holds(_) => Self { outcome: Outcome::AcceptedLoss { lost, witness }, ..self },
            _ => self,
        }
    }

    /// Sets the number of violations found.
    pub(crate) fn cases(self, cases: usize) -> Self {
        Self { cases: cases as u64, ..self }
    }

    pub(crate) fn checked(&self) -> u64 {
        self.checked
    }

    pub(crate) fn is_violated(&self) -> bool {
        matches!(self.outcome, Outcome::Violated(_))
    }

    pub(crate) fn is_undecided(&self) -> bool {
        matches!(self.outcome, Outcome::Undecided(_))
    }

    /// Turns a passing result into an undecided one with the given reason. Other results are unchanged.
    pub(crate) fn downgrade_to_undecided(self, why: String) -> Self {
        match self.outcome {
            Outcome::Holds(_) => Self::undecided(self.checked, why),
            _ => self,
        }
    }

    pub(crate) fn into_result(self, name: Invariant, ledger: &Ledger<'_>) -> InvariantResult {
        let before = ledger.history.forgotten.checked.get(name.name()).copied().unwrap_or(0);
        let checked = self.checked.saturating_add_signed(before);
        let result = InvariantResult::holding(name.name(), name.describe(), checked, name.descriptor().unit);
        let impact = name.impact(self.cases);
        self.applied_to(result, impact, ledger)
    }

    /// Adds the outcome to a result that holds. `impact` is the effect of a violation on users.
    pub(crate) fn applied_to(
        self,
        mut result: InvariantResult,
        impact: String,
        ledger: &Ledger<'_>,
    ) -> InvariantResult {
        result.required = true;
        result.finding.cases = self.cases;
        if let Outcome::AcceptedLoss { witness, .. } | Outcome::Violated(witness) = &self.outcome {
            let finding = &mut result.finding;
            finding.subjects = ledger.subjects(witness);
            finding.cases_by_queue.clone_from(&witness.cases_by_queue);
            witness.check.map_or("", LivenessCheck::name).clone_into(&mut finding.kind);
            result.witness = ledger.format_witness(witness, &finding.subjects);
        }

        match self.outcome {
            Outcome::Holds(remark) => result.explanation = remark,
            Outcome::AcceptedLoss { lost, witness } => {
                result = result.violated(lost, witness.explanation);
                result.excuse(ByWord::AcceptedLoss.because("`fates` has the queue under `lost`"));
            }
            Outcome::Violated(witness) => result = result.violated(impact, witness.explanation),
            Outcome::Undecided(reason) => result = result.undecided(reason),
            Outcome::NotRecoverable(excuse) => {
                result = result.undecided(excuse.evidence.clone());
                result.excuse(excuse);
            }
        }
        result
    }
}

/// Formatting of names and events for users.
impl Ledger<'_> {
    /// Formats the witness's events in order, adding the overlapping faults that may have affected the nodes and
    /// clients involved.
    fn format_witness(&self, witness: &Witness, subjects: &Subjects) -> Vec<WitnessEvent> {
        let positions = &witness.events;
        let mut shown = positions.clone();
        if let Some(&first) = positions.iter().min()
            && let Some(&last) = positions.iter().max()
        {
            let participants = self.participants(subjects);
            for fault in self.faults.iter().filter(|fault| affects_any(&fault.victims, &participants)) {
                let overlaps = fault.began <= last && fault.ended.is_none_or(|ended| ended >= first);
                if overlaps && !self.targets_other_queues(fault, subjects) {
                    shown.push(fault.began);
                    shown.extend(fault.ended.filter(|&ended| ended <= last));
                }
            }
        }
        shown.sort_unstable();
        shown.dedup();
        if shown.len() > WITNESS_EVENTS_MAX {
            let half = WITNESS_EVENTS_MAX / 2;
            shown.drain(half..shown.len() - half);
        }
        shown.into_iter().map(|at| self.format_event(at)).collect()
    }

    /// Formats the event at `at` for display.
    pub fn format_event(&self, at: Position) -> WitnessEvent {
        let event = &self.history.events[at];
        let (who, what) = match &event.kind {
            EventKind::ChannelOpened { client, channel, node, connection } => {
                let kept = if *connection == Connection::Kept { ", on its existing connection" } else { "" };
                (self.client_name(client.0), format!("opened channel {} through {node}{kept}", channel.0))
            }
            EventKind::ChannelLost { channel, reason } => {
                (self.client(*channel), format!("lost channel {}: {reason}", channel.0))
            }
            EventKind::Publish { message, queue, channel } => (
                self.client(*channel),
                format!("published {} to {} on channel {}", self.message(*message), self.queue(*queue), channel.0),
            ),
            EventKind::PublishOutcome { message, outcome } => {
                let what = match outcome {
                    PublishOutcome::Confirmed => "received the confirm of",
                    PublishOutcome::Nacked => "received the nack of",
                    PublishOutcome::Returned => "received basic.return (unroutable) for",
                    PublishOutcome::Unknown => "received no confirm or nack for",
                };
                (self.client_name(message.publisher.0), format!("{what} {}", self.message(*message)))
            }
            EventKind::Blocked { channel } => (self.client(*channel), format!("was blocked on channel {}", channel.0)),
            EventKind::Unblocked { channel } => {
                (self.client(*channel), format!("was unblocked on channel {}", channel.0))
            }
            EventKind::Stray { channel, what } => {
                let what = match what {
                    Stray::Outcome { tag, outcome } => format!("received an outcome for tag {tag} ({outcome:?})"),
                    Stray::Return { message: Some(message) } => {
                        format!("received basic.return for {}", self.message(*message))
                    }
                    Stray::Return { message: None } => "received basic.return for an unreadable message".to_owned(),
                };
                (self.client(*channel), format!("{what} on channel {}, with no matching pending publish", channel.0))
            }
            EventKind::Subscribe { channel, queue, prefetch, no_ack } => {
                let acks = if *no_ack { ", without acks" } else { "" };
                let queue = self.queue(*queue);
                let what = format!("subscribed to {queue} on channel {}, prefetch {prefetch}{acks}", channel.0);
                (self.client(*channel), what)
            }
            EventKind::ConsumerPriority { channel, priority } => {
                (self.client(*channel), format!("consumes with priority {priority} on channel {}", channel.0))
            }
            EventKind::SettleCommitted { channel, tag } => (
                self.client(*channel),
                format!("received tx.commit-ok for its settle of tag {tag} on channel {}", channel.0),
            ),
            EventKind::StreamRead { channel, from, .. } => {
                let start = from.map_or("its first message".to_owned(), |offset| format!("offset {offset}"));
                (self.client(*channel), format!("asked for the stream from {start} on channel {}", channel.0))
            }
            EventKind::StreamOffset { channel, offset } => {
                (self.client(*channel), format!("the message has offset {offset}"))
            }
            EventKind::KeptExpiration { channel } => {
                (self.client(*channel), "the dead letter still has its `expiration` property".to_owned())
            }
            EventKind::Unowed { message } => (
                self.client_name(message.publisher.0),
                format!("has no delivery guarantee for {}", self.message(*message)),
            ),
            EventKind::Temporary { client, step } => (self.client_name(client.0), step.to_string()),
            EventKind::SharedPrefetch { channel, prefetch } => {
                let what = format!("asked for a prefetch of {prefetch} for all consumers on channel {}", channel.0);
                (self.client(*channel), what)
            }
            EventKind::Deliver { channel, queue, delivery } => {
                let what = format!("received {}", self.delivery(delivery, *queue, *channel));
                (self.client(*channel), what)
            }
            EventKind::Get { channel, queue, no_ack } => {
                let acks = if *no_ack { ", without acks" } else { "" };
                let queue = self.queue(*queue);
                (self.client(*channel), format!("asked {queue} for a message on channel {}{acks}", channel.0))
            }
            EventKind::GetReply { channel, queue, delivery } => {
                let what = match delivery {
                    Some(delivery) => format!("got {}", self.delivery(delivery, *queue, *channel)),
                    None => format!("received get-empty on channel {}: {} is empty", channel.0, self.queue(*queue)),
                };
                (self.client(*channel), what)
            }
            EventKind::Settle { channel, tag, settle } => {
                let (what, multiple) = match *settle {
                    Settle::Ack { multiple } => ("acked", multiple),
                    Settle::Reject { requeue: true } => ("rejected (requeue)", false),
                    Settle::Reject { requeue: false } => ("rejected (no requeue)", false),
                    Settle::Nack { requeue: true, multiple } => ("nacked (requeue)", multiple),
                    Settle::Nack { requeue: false, multiple } => ("nacked (no requeue)", multiple),
                };
                let up_to = if multiple { " everything up to" } else { "" };
                (self.client(*channel), format!("{what}{up_to} tag {tag} of channel {}", channel.0))
            }
            EventKind::Routed { message, exchange, mandatory } => {
                let through = exchange.map(|exchange| format!(" through {}", self.exchange(exchange)));
                let drop = if *mandatory { "" } else { ", to be dropped if unroutable" };
                let what = format!("routes {}{}{drop}", self.message(*message), through.unwrap_or_default());
                (self.client_name(message.publisher.0), what)
            }
            EventKind::ChangeAsked { client, change, .. } => {
                (self.client_name(client.0), format!("asked to {}", self.change(*change)))
            }
            EventKind::ChangeAnswered { id, outcome } => {
                let request = self.topology.changes.get(id.0 as usize);
                let what = request.map_or("a change".to_owned(), |request| self.change(request.change));
                let what = match outcome {
                    ChangeOutcome::Done => format!("received a success reply to: {what}"),
                    ChangeOutcome::Refused => format!("was refused: {what}"),
                    ChangeOutcome::Unknown => format!("received no reply to: {what}"),
                };
                (request.map_or_else(|| "a client".to_owned(), |request| self.client_name(request.client.0)), what)
            }
            EventKind::Subscribed { channel, queue } => {
                (self.client(*channel), format!("consumes from {} on channel {}", self.queue(*queue), channel.0))
            }
            EventKind::ClosedInOrder { channel } => {
                (self.client(*channel), format!("closed the connection of channel {} cleanly", channel.0))
            }
            EventKind::Cancel { channel, queue } => {
                let what = format!("cancelled its consumer of {} on channel {}", self.queue(*queue), channel.0);
                (self.client(*channel), what)
            }
            EventKind::Unsubscribed { channel, queue } => {
                let what = format!("stopped consuming from {} on channel {}", self.queue(*queue), channel.0);
                (self.client(*channel), what)
            }
            EventKind::FaultBegan { fault } => ("faults".to_owned(), format!("began: {}", self.fault(*fault))),
            EventKind::FaultEnded { fault } => ("faults".to_owned(), format!("ended: {}", self.fault(*fault))),
            EventKind::CameDead { channel, from, reason, count } => {
                let times = if *count == 1 { String::new() } else { format!(", {count} times in total") };
                let queue = self.queue(*from);
                (
                    self.client(*channel),
                    format!(
                        "the message was dead-lettered from {queue}, because {}{times}",
                        describe_drop_reason(*reason)
                    ),
                )
            }
            EventKind::VoterChanged { queue, node, votes } => {
                let state = if *votes { "votes" } else { "no longer votes" };
                ("operator".to_owned(), format!("received confirmation that {node} {state} in {}", self.queue(*queue)))
            }
            EventKind::FaultHits { fault, victim } => {
                ("faults".to_owned(), format!("may affect {}: {}", self.victim(*victim), self.fault(*fault)))
            }
            EventKind::NodeUp { node } => (node.to_string(), "started".to_owned()),
            EventKind::NodeDown { node, how } => {
                (node.to_string(), self.describe_crash(&super::ledger::Crash { node: *node, at, how: *how }).to_owned())
            }
            EventKind::SyncedDataLost { node } => (node.to_string(), "lost fsynced data".to_owned()),
            EventKind::Slowed { node } => (node.to_string(), "was paused or slowed, so its timers run late".to_owned()),
            EventKind::UpToSpeed { node } => (node.to_string(), "resumed normal speed".to_owned()),
            EventKind::AskedToStop { node, .. } => (node.to_string(), "was asked to stop".to_owned()),
            EventKind::Observed { node, observation } => (node.to_string(), self.observation(observation)),
            EventKind::TenantCall { request, reply } => (request.user.name.to_owned(), request.describe(*reply)),
            EventKind::Exercised(_) => ("model".to_owned(), "ended an exercise".to_owned()),
            EventKind::LoadStopped => ("run".to_owned(), "the load stopped".to_owned()),
            EventKind::Healed => ("run".to_owned(), "all faults were healed".to_owned()),
            EventKind::DrainBegan => ("run".to_owned(), "the final drain started a pass over the nodes".to_owned()),
            EventKind::Ended => ("run".to_owned(), "the run ended".to_owned()),
            EventKind::DrainEnded { complete: true, .. } => {
                ("run".to_owned(), "the final drain found every queue empty, through every node".to_owned())
            }
            EventKind::DrainEnded { complete: false, reason } => {
                ("run".to_owned(), format!("the final drain failed: {reason}"))
            }
        };
        WitnessEvent { at_ns: event.at.0, who, kind: witness_kind(&event.kind), what }
    }

    fn observation(&self, observation: &Observation) -> String {
        match observation {
            Observation::Started { incarnation } => format!("is running as incarnation {incarnation}"),
            Observation::Recovered(state) => {
                let RecoveredState { group, term, vote, last, .. } = &**state;
                let mut text = format!("recovered {}: term {}", self.group(*group), term.0);
                if let Some(vote) = vote {
                    let _ = write!(text, ", vote for {vote}");
                }
                let _ = write!(text, ", log up to {} (term {})", last.0.0, last.1.0);
                text
            }
            Observation::GroupOpened { queue, .. } => format!("opened its replica of {queue}"),
            Observation::GroupClosed { group } => format!("closed {}", self.group(*group)),
            Observation::QueueEnded { group } => format!("deleted {}", self.group(*group)),
            Observation::Members { group, index, voters, learners } => format!(
                "uses the membership of {} from entry {}: voters {}, learners {}",
                self.group(*group),
                index.0,
                nodes(voters),
                nodes(learners)
            ),
            Observation::ChangeBegan { group, index, .. } => {
                format!("began a membership change of {}, in entry {}", self.group(*group), index.0)
            }
            Observation::BecameLeader { group, term } => {
                format!("became leader of {} in term {}", self.group(*group), term.0)
            }
            Observation::SteppedDown { group, term } => {
                format!("stepped down from {} in term {}", self.group(*group), term.0)
            }
            Observation::Appended { group, index, term, hash } => {
                format!("appended entry {} of {} (term {}, {hash:016x})", index.0, self.group(*group), term.0)
            }
            Observation::Persisted { group, last } => {
                format!("reported the log of {} durable up to {}", self.group(*group), last.0)
            }
            Observation::VoteGranted { group, term, candidate } => {
                format!("voted for {candidate} in term {} of {}", term.0, self.group(*group))
            }
            Observation::AppendAcknowledged { group, term, index } => {
                format!("acknowledged the log of {} up to {} (term {})", self.group(*group), index.0, term.0)
            }
            Observation::Committed { group, index, .. } => {
                format!("learnt that {} is committed up to {}", self.group(*group), index.0)
            }
            Observation::Applied { group, index, term, hash, state_hash } => format!(
                "applied entry {} of {} (term {}, {hash:016x}), state {state_hash:016x}",
                index.0,
                self.group(*group),
                term.0
            ),
            Observation::SnapshotInstalled { group, index, state_hash, .. } => {
                format!("installed a snapshot of {} at {}, state {state_hash:016x}", self.group(*group), index.0)
            }
            Observation::Compacted { group, index, .. } => {
                format!("compacted the log of {} up to {}", self.group(*group), index.0)
            }
            Observation::Whole { group, .. } => {
                format!("has restored all entries that it may have acknowledged in {}", self.group(*group))
            }
            Observation::Settled { group, message } => format!("settled message {message} of {}", self.group(*group)),
            Observation::Assigned { group, message, owner, channel, count, .. } => format!(
                "assigned message {message} of {} to channel {channel} of {owner}, count {count}",
                self.group(*group)
            ),
            Observation::Delivered { group, message, channel, count, tag } => format!(
                "sent message {message} of {} to the client of channel {channel}, count {count}, tag {tag}",
                self.group(*group)
            ),
            Observation::Enqueued { group, last } => {
                format!("enqueued messages of {} up to {last}", self.group(*group))
            }
            Observation::ConsumerAttached { group, owner, channel, consumer, prefetch } => {
                let limit = prefetch.map_or("no limit".to_owned(), |prefetch| format!("prefetch {prefetch}"));
                let queue = self.group(*group);
                format!("attached consumer {consumer} of channel {channel} of {owner} to {queue}, {limit}")
            }
            Observation::ConsumerDetached { group, owner, channel, consumer } => {
                format!("detached consumer {consumer} of channel {channel} of {owner} from {}", self.group(*group))
            }
            Observation::Revoked { group, owner, channel } => {
                format!(
                    "declared {owner} lost and requeued the unacked messages of its channel {channel} in {}",
                    self.group(*group)
                )
            }
            Observation::EnteredTerm { group, term } => format!("entered term {} of {}", term.0, self.group(*group)),
            Observation::HardStatePersisted { group, term, commit } => {
                format!("reported term {} and commit index {} of {} durable", term.0, commit.0, self.group(*group))
            }
            Observation::Requeued { group, message } => {
                format!("requeued message {message} in {}", self.group(*group))
            }
            Observation::ConsumerLimited { group, owner, channel, consumer, prefetch } => {
                let limit = prefetch.map_or("no limit".to_owned(), |prefetch| format!("prefetch {prefetch}"));
                let queue = self.group(*group);
                format!("changed the limit of consumer {consumer} of channel {channel} of {owner} on {queue}: {limit}")
            }
            Observation::Unseen { group, message, owner, channel } => {
                let queue = self.group(*group);
                format!(
                    "learned that channel {channel} of {owner} has no prefetch credit for message {message} of {queue}"
                )
            }
            Observation::GivenUp { group, message, reason } => {
                format!(
                    "dropped or dead-lettered message {message} of {} because {}",
                    self.group(*group),
                    describe_drop_reason(*reason)
                )
            }
            Observation::Ranked { group, message, priority } => {
                format!("put message {message} into {} with priority {priority}", self.group(*group))
            }
            Observation::ChannelOpened { channel, client } => format!("opened channel {channel} for {client}"),
            Observation::Fatal { reason } => format!("hit a fatal error: {reason}"),
        }
    }

    fn delivery(&self, delivery: &Delivery, queue: QueueId, channel: ChannelId) -> String {
        let message = delivery.message.map_or("an unreadable message".to_owned(), |id| self.message(id));
        let flag = if delivery.redelivered { "redelivered" } else { "fresh" };
        format!("{message} from {} on channel {}, tag {}, {flag}", self.queue(queue), channel.0, delivery.tag)
    }

    /// Formats a topology change as a verb phrase, such as `purge orders`.
    pub(crate) fn change(&self, change: Change) -> String {
        match change {
            Change::DeclareQueue { queue } => format!("declare {}", self.queue(queue)),
            Change::DeleteQueue { queue, if_empty, if_unused } => {
                let condition = match (if_empty, if_unused) {
                    (false, false) => "",
                    (true, false) => " if it is empty",
                    (false, true) => " if it is unused",
                    (true, true) => " if it is empty and unused",
                };
                format!("delete {}{condition}", self.queue(queue))
            }
            Change::Purge { queue } => format!("purge {}", self.queue(queue)),
            Change::DeclareExchange { exchange, .. } => format!("declare {}", self.exchange(exchange)),
            Change::Bind { exchange, queue, .. } => {
                format!("bind {} to {}", self.queue(queue), self.exchange(exchange))
            }
            Change::DeleteExchange { exchange } => format!("delete {}", self.exchange(exchange)),
            Change::Unbind { exchange, queue, .. } => {
                format!("unbind {} from {}", self.queue(queue), self.exchange(exchange))
            }
        }
    }

    pub(crate) fn exchange(&self, exchange: ExchangeId) -> String {
        let name = self.history.exchanges.get(exchange.0 as usize);
        name.map_or_else(|| format!("exchange {}", exchange.0), |name| format!("exchange {name}"))
    }

    /// Formats the time of the event at `at`, such as `14.203 s`.
    pub fn clock(&self, at: Position) -> String {
        seconds(self.time(at).0)
    }

    /// Formats a message id, such as `pub-1/417` or `pub-1/417 (attempt 2)`.
    pub fn message(&self, id: MessageId) -> String {
        let publisher = self.client_name(id.publisher.0);
        if id.attempt > 1 {
            format!("{publisher}/{} (attempt {})", id.sequence, id.attempt)
        } else {
            format!("{publisher}/{}", id.sequence)
        }
    }

    pub fn queue(&self, queue: QueueId) -> String {
        self.history.queues.get(queue.0 as usize).cloned().unwrap_or_else(|| format!("queue {}", queue.0))
    }

    pub fn group(&self, group: GroupId) -> String {
        self.groups.get(&group).cloned().unwrap_or_else(|| group.to_string())
    }

    /// Returns the name of the client that owns `channel`.
    pub fn client(&self, channel: ChannelId) -> String {
        match self.channels.get(&channel) {
            Some(known) => self.client_name(known.client.0),
            None => format!("channel {}", channel.0),
        }
    }

    pub(crate) fn client_name(&self, client: u32) -> String {
        self.history.clients.get(client as usize).cloned().unwrap_or_else(|| format!("client {client}"))
    }

    fn victim(&self, victim: Victim) -> String {
        match victim {
            Victim::Node(node) => node.to_string(),
            Victim::Client(client) => self.client_name(client.0),
        }
    }

    fn fault(&self, fault: u32) -> String {
        self.history.faults.get(fault as usize).cloned().unwrap_or_else(|| format!("fault {fault}"))
    }
}

/// Formats nanoseconds as seconds, such as `14.203 s`.
pub fn seconds(nanos: u64) -> String {
    format!("{}.{:03} s", nanos / 1_000_000_000, nanos / 1_000_000 % 1_000)
}

/// Describes how a node's process ended, as a verb phrase.
pub fn describe_exit(how: NodeDown) -> &'static str {
    match how {
        NodeDown::Killed => "was killed",
        NodeDown::PowerLost => "lost power and its unsynced log",
        NodeDown::Exited => "exited by itself",
        NodeDown::Stopped => "was stopped",
    }
}

/// Returns the category under which the event is drawn in a witness diagram.
fn witness_kind(event: &EventKind) -> WitnessKind {
    match event {
        EventKind::FaultBegan { fault } => WitnessKind::FaultBegan(*fault),
        EventKind::FaultEnded { fault } => WitnessKind::FaultEnded(*fault),
        EventKind::NodeUp { .. } => WitnessKind::NodeUp,
        EventKind::NodeDown { .. } => WitnessKind::NodeDown,
        EventKind::SyncedDataLost { .. } => WitnessKind::Disk,
        EventKind::Slowed { .. } | EventKind::UpToSpeed { .. } | EventKind::AskedToStop { .. } => WitnessKind::Node,
        EventKind::Observed { observation, .. } => match observation {
            Observation::Recovered(_) | Observation::Persisted { .. } | Observation::HardStatePersisted { .. } => {
                WitnessKind::Disk
            }
            _ => WitnessKind::Node,
        },
        EventKind::LoadStopped
        | EventKind::Healed
        | EventKind::DrainBegan
        | EventKind::DrainEnded { .. }
        | EventKind::Ended
        | EventKind::FaultHits { .. }
        | EventKind::VoterChanged { .. } => WitnessKind::Run,
        _ => WitnessKind::Client,
    }
}

/// Formats a list of nodes, such as `n1, n3`.
pub(crate) fn nodes(nodes: &[NodeId]) -> String {
    if nodes.is_empty() {
        return "none".to_owned();
    }
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
