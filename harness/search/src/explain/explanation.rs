//! Explains an invariant violation in prose.

use std::{collections::BTreeSet, ops::RangeInclusive};

use ferret_check::{
    Invariant,
    participants::{METADATA, affects_any},
    queue_rules::describe_drop_reason,
    verdict::seconds,
};
use ferret_events::{ClientId, Nanos, PublishOutcome, QueueId, Victim};
use ferret_record::{FaultRecord, InvariantResult, RunResult, Subjects, WitnessKind};

use crate::explain::{
    Lifecycle, MessageName,
    life::EntryLookup,
    narrator::Narrator,
    settles::{ClientSettle, Commit},
};

/// Maximum number of messages described in one explanation.
const MESSAGES_MAX: usize = 3;
/// How long after its end a fault still counts as relevant, in nanoseconds. This allows time for an election.
const FAULT_RELEVANCE_NS: u64 = 5_000_000_000;

/// The explanation of a run's failure.
pub struct Story {
    /// A short summary of the failure.
    pub headline: String,
    /// Sentences that explain how the failure happened.
    pub prose: Vec<String>,
    /// The faults that were active at the time or had just ended.
    pub faults: Vec<FaultRecord>,
    /// The broken invariant with its witness.
    pub broken: Option<InvariantResult>,
    /// The other violated invariants, each formatted with its explanation.
    pub also_explained: Vec<String>,
    /// The lifecycles of the messages involved.
    pub lives: Vec<Lifecycle>,
}

impl Story {
    /// Explains `message` if it is given. Otherwise explains the first violation in `record` of an invariant that the
    /// scenario requires.
    pub fn explain(narrator: &Narrator<'_>, record: &RunResult, message: Option<&MessageName>) -> Self {
        let mut others: Vec<_> = record.violated().collect();
        let broken = (!others.is_empty()).then(|| others.remove(primary_violation(&others)).clone());
        let explained = if message.is_none() { broken.as_ref() } else { None };
        let subjects = explained.map(|result| subjects_of(narrator, result)).unwrap_or_default();

        let names = match message {
            Some(message) => vec![message.clone()],
            None => narrator.messages_of(&subjects).take(MESSAGES_MAX).collect(),
        };
        let mut lives: Vec<Lifecycle> = names.iter().map(|name| narrator.life(name)).collect();

        let span = span(&lives, explained);
        let parties = parties(narrator, &subjects, &lives);
        let faults = (0..).zip(&record.faults).filter(|(index, fault)| may_affect(narrator, *index, fault, &parties));
        let faults: Vec<FaultRecord> = match span {
            Some(span) => {
                faults.filter(|(_, fault)| is_relevant(fault, &span)).map(|(_, fault)| fault.clone()).collect()
            }
            None => faults.filter(|(_, fault)| fault.began_ns.is_some()).map(|(_, fault)| fault.clone()).collect(),
        };

        let mut prose = narrator.causes(&subjects.releases);
        if lives.is_empty()
            && let Some(result) = &broken
            && !ferret_scenario::findings::is_finding(&result.name)
        {
            // If the witness mentions publishers, consider only their messages.
            let publishers = publishers_of(narrator, result);
            let (before, qualifier) = match publishers.iter().map(|(_, at)| *at).max() {
                Some(at) => (Some(at), "confirmed to its publisher by then"),
                None => (faults.first().and_then(|fault| fault.began_ns), "confirmed before the fault"),
            };
            let publishers: Vec<ClientId> = publishers.into_iter().map(|(client, _)| client).collect();
            // Violations in the metadata group, and liveness violations of consumers or nodes, involve no particular
            // message.
            let of_metadata = subjects.queues.iter().eq([METADATA]);
            let about_none = publishers.is_empty() && (of_metadata || result.name == Invariant::Liveness.name());
            let queues = queues_of(narrator, &subjects);
            let last = before.filter(|_| !about_none);
            if let Some(last) = last.and_then(|before| last_confirmed(narrator, before, &publishers, &queues)) {
                prose.push(format!("The witness names no message; the last one {qualifier} was {last}."));
                lives.push(narrator.life(&last));
            }
        }

        if message.is_none() && broken.is_none() {
            prose.extend(record.reason_texts().iter().skip(1).map(|reason| format!("Also, {reason}.")));
        }
        // Only simulated Warren nodes report their log entries.
        let knows_entries = record.broker_label().is_none();
        prose.extend(lives.iter().map(|life| describe_lifecycle(narrator, life, knows_entries)));
        prose.extend(faults.iter().map(describe_fault));

        let explains_violation = message.is_none() && broken.is_some();
        let fired = record.chaos.iter().filter(|point| explains_violation && point.fired > 0);
        let fired: Vec<String> = fired.map(|point| format!("{} ({})", point.point, point.fired)).collect();
        if !fired.is_empty() {
            prose.push(format!("Chaos points that fired in this run: {}.", fired.join(", ")));
        }
        if message.is_some() {
            others.clear();
        }

        let place = record.simulated_rabbitmq().map(|broker| format!(" ({broker}, in virtual time)"));
        let seed = format!("{} seed {}{}", record.scenario.name, record.seed, place.unwrap_or_default());
        let headline = match (message, &broken) {
            (Some(message), _) => format!("{message} in {seed}"),
            (None, Some(result)) => {
                let known = Invariant::from_name(&result.name).map(|invariant| invariant.describe().to_owned());
                let promise = known.unwrap_or_else(|| result.promise.clone());
                let why = result.details().unwrap_or_else(|| "no witness was given".to_owned().into());
                let lost = result.lost.as_deref().unwrap_or("an invariant is violated");
                format!("{seed}: {lost}. {} says that {promise}. But {why}.", result.name)
            }
            (None, None) => match record.reason_texts().first() {
                Some(reason) => format!("{seed}: {reason}"),
                None => format!("{seed} passed: there is nothing to explain; name a message with --message"),
            },
        };

        let also_explained = others.into_iter().map(format_result).collect();
        Self { headline, prose, faults, broken: broken.filter(|_| message.is_none()), also_explained, lives }
    }
}

/// Returns the index of the violation to explain, normally the first. If the first is a liveness violation, returns the
/// earliest violation of a required invariant, which is more likely to show the cause.
fn primary_violation(violated: &[&InvariantResult]) -> usize {
    if violated[0].name != Invariant::Liveness.name() {
        return 0;
    }
    let required = (0..violated.len()).filter(|&place| violated[place].required);
    required.min_by_key(|&place| violated[place].broken_ns()).unwrap_or(0)
}

/// Returns the subjects of a finding, and the clients and nodes that act in its witness.
fn subjects_of(narrator: &Narrator<'_>, result: &InvariantResult) -> Subjects {
    if result.finding.subjects.are_in_sentences {
        return narrator.subjects_from_sentences(result);
    }

    let mut subjects = result.finding.subjects.clone();
    for event in result.deeds() {
        let actors = if event.kind == WitnessKind::Client { &mut subjects.clients } else { &mut subjects.nodes };
        actors.insert(event.who.clone());
    }
    subjects
}

fn queues_of(narrator: &Narrator<'_>, subjects: &Subjects) -> Vec<QueueId> {
    let known = (0..).map(QueueId).zip(&narrator.ledger.history.queues);
    known.filter(|(_, name)| subjects.queues.contains(*name)).map(|(queue, _)| queue).collect()
}

/// Returns the publishers that appear in the witness, each with the time of its last witness event.
fn publishers_of(narrator: &Narrator<'_>, result: &InvariantResult) -> Vec<(ClientId, u64)> {
    let known = narrator.ledger.history.clients.iter().enumerate();
    let clients = known.filter_map(|(index, name)| {
        let events = result.witness.iter().filter(|event| event.who == *name);
        Some((ClientId(u32::try_from(index).ok()?), events.map(|event| event.at_ns).max()?))
    });
    let attempts = &narrator.ledger.attempts;
    clients.filter(|(client, _)| attempts.iter().any(|attempt| attempt.id.publisher == *client)).collect()
}

/// Returns the nodes and clients involved in the failure. These are the finding's subjects and, for each
/// message, its publisher, the nodes it was published through, the leader, and the replicas with later events such as a
/// crash.
fn parties(narrator: &Narrator<'_>, subjects: &Subjects, lives: &[Lifecycle]) -> BTreeSet<Victim> {
    let mut parties = narrator.ledger.participants(subjects);
    for life in lives {
        parties.insert(Victim::Client(life.name.publisher));
        parties.extend(life.attempts.iter().filter_map(|attempt| attempt.through).map(Victim::Node));
        let affected = life.replicas.iter().filter(|replica| replica.led || !replica.fates.is_empty());
        parties.extend(affected.map(|replica| Victim::Node(replica.node)));
    }
    parties
}

/// Returns whether fault number `index` of the run may have affected any of `parties`.
fn may_affect(narrator: &Narrator<'_>, index: u32, fault: &FaultRecord, parties: &BTreeSet<Victim>) -> bool {
    let windows = narrator.ledger.faults.iter().filter(|window| window.fault == index);
    let mut victims: Vec<Victim> = windows.flat_map(|window| window.victims.iter().copied()).collect();
    let nodes = narrator.ledger.history.nodes.iter().filter(|node| fault.nodes.contains(&node.to_string()));
    victims.extend(nodes.copied().map(Victim::Node));
    affects_any(&victims, parties)
}

/// Returns the last message confirmed at or before `at`. Non-empty `publishers` and `queues` restrict the search.
fn last_confirmed(
    narrator: &Narrator<'_>,
    at: u64,
    publishers: &[ClientId],
    queues: &[QueueId],
) -> Option<MessageName> {
    let ledger = &narrator.ledger;
    let candidates =
        ledger.attempts.iter().filter(|one| publishers.is_empty() || publishers.contains(&one.id.publisher));
    let candidates = candidates.filter(|one| queues.is_empty() || queues.contains(&one.queue));
    let confirmed = candidates.filter_map(|attempt| Some((ledger.time(attempt.confirmed()?), attempt.id)));
    let last = confirmed.filter(|(confirmed, _)| confirmed.0 <= at).max_by_key(|(confirmed, _)| *confirmed)?;
    Some(narrator.name(last.1))
}

/// Returns the time range that covers all events of the messages and of the witness.
fn span(lives: &[Lifecycle], broken: Option<&InvariantResult>) -> Option<RangeInclusive<u64>> {
    let of_lives = lives.iter().flat_map(|life| [life.span.0.0, life.span.1.0]);
    let witness = broken.into_iter().flat_map(InvariantResult::deeds);
    let times: Vec<u64> = of_lives.chain(witness.map(|event| event.at_ns)).collect();
    Some(*times.iter().min()?..=*times.iter().max()?)
}

fn is_relevant(fault: &FaultRecord, span: &RangeInclusive<u64>) -> bool {
    let ended = fault.ended_ns.unwrap_or(u64::MAX).saturating_add(FAULT_RELEVANCE_NS);
    fault.began_ns.is_some_and(|began| began <= *span.end() && ended >= *span.start())
}

/// Describes the lifecycle of a message in a few sentences.
fn describe_lifecycle(narrator: &Narrator<'_>, life: &Lifecycle, knows_entries: bool) -> String {
    let ledger = &narrator.ledger;
    let at = |time: Nanos| seconds(time.0);
    let mut sentences: Vec<String> = Vec::new();
    for (number, attempt) in life.attempts.iter().enumerate() {
        let through = attempt.through.map(|node| format!(" through {node}")).unwrap_or_default();
        let what = if number == 0 {
            format!("{} was published to {}", life.name, life.queue)
        } else {
            "It was retried".into()
        };
        let outcome = match attempt.outcome {
            Some((PublishOutcome::Confirmed, ended)) => format!(", and confirmed at {}", at(ended)),
            Some((PublishOutcome::Nacked, ended)) => format!(", and nacked by the broker at {}", at(ended)),
            Some((PublishOutcome::Returned, ended)) => format!(", and returned at {}", at(ended)),
            Some((PublishOutcome::Unknown, ended)) if ended == attempt.at => ", without a confirm".to_owned(),
            Some((PublishOutcome::Unknown, ended)) => {
                format!("; the attempt ended at {} without a confirm", at(ended))
            }
            None => "; the broker never replied".to_owned(),
        };
        sentences.push(format!("{what}{through} at {}{outcome}", at(attempt.at)));
    }
    sentences.extend(narrator.describe_first_entry(life));
    if let Some(entry) = life.carrier.entry() {
        let caveat = if entry.guessed { ", as far as the order of events shows" } else { "" };
        let number = life.number.map(|number| format!(" as message {number}")).unwrap_or_default();
        let leader = life.replicas.iter().find(|replica| replica.led);
        let leader = leader.map(|replica| format!(", which {} led,", replica.node)).unwrap_or_default();
        let index = entry.index.0;
        let queue = ledger.group(entry.group);
        sentences.push(format!("Entry {index} of the log of {queue}{leader} carried it{number}{caveat}"));
        let durable: Vec<String> = life
            .replicas
            .iter()
            .filter(|replica| replica.durable.is_some())
            .map(|replica| replica.node.to_string())
            .collect();
        sentences.push(match durable.len() {
            0 => "No node ever had it on disk".to_owned(),
            count => {
                format!("{} of {} nodes reported it as durable: {}", count, life.replicas.len(), durable.join(", "))
            }
        });
        let fates =
            life.replicas.iter().flat_map(|one| one.absences.iter().map(|(time, fate)| (*time, one.node, fate)));
        let mut gone: Vec<_> = fates.collect();
        gone.sort_by_key(|(time, node, _)| (*time, *node));
        sentences.extend(gone.iter().map(|(time, node, fate)| format!("At {} {node} {fate}", at(*time))));
    }
    if knows_entries && life.carrier == EntryLookup::Nothing {
        let queue = &life.queue;
        sentences.push(format!("As far as the order of events shows, no entry of the log of {queue} enqueued it"));
    }
    sentences.push(match life.deliveries {
        0 => "No client ever received it".to_owned(),
        1 => "It was received once".to_owned(),
        count => format!("It was received {count} times"),
    });
    if let Some((given_up, reason)) = life.given_up {
        sentences.push(format!(
            "{} dropped or dead-lettered it at {} because {}",
            life.queue,
            at(given_up),
            describe_drop_reason(reason)
        ));
    }
    match (life.settled, life.given_up) {
        (Some(settled), None) => sentences.push(format!("Its settle committed at {}", at(settled))),
        (Some(settled), Some((given_up, _))) if settled > given_up => {
            sentences.push(format!("It reached the dead-letter queue at {}", at(settled)));
        }
        (None, Some(_)) => sentences.push("It never reached the dead-letter queue".to_owned()),
        (None, None) => sentences.extend(describe_unsettled(narrator, life)),
        _ => {}
    }
    sentences.join(". ") + "."
}

/// Describes the acks and rejects of a message whose first copy has no settle in the queue's log.
fn describe_unsettled(narrator: &Narrator<'_>, life: &Lifecycle) -> Option<String> {
    let ledger = &narrator.ledger;
    let Some(ClientSettle { receipt, sent, is_ack }) = narrator.last_settle(&life.name) else {
        return narrator.is_always_acked_manually(&life.name).then(|| "No client acked or rejected it".to_owned());
    };
    let what = if is_ack { "an ack" } else { "a reject" };
    let sentence = format!("{} sent {what} for it at {}", ledger.client(receipt.channel), ledger.clock(sent));
    Some(match narrator.commit_of(receipt) {
        Commit::At(at) => {
            format!("{sentence}, and {} removed that copy at {}", ledger.queue(receipt.queue), ledger.clock(at))
        }
        Commit::Missing => format!("{sentence}, but the queue's log does not show that it took effect"),
        Commit::Unknown => sentence,
    })
}

fn describe_fault(fault: &FaultRecord) -> String {
    let began = fault.began_ns.map_or("never".to_owned(), seconds);
    let ended = fault.ended_ns.map(|ended| format!(" until {}", seconds(ended))).unwrap_or_default();
    format!("Fault: {}, from {began}{ended}: {}.", fault.description, fault.effect_text())
}

/// Formats an invariant result as `name: explanation`.
fn format_result(result: &InvariantResult) -> String {
    let how = result.details().map(|sentence| format!(": {sentence}"));
    format!("{}{}", result.name, how.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use ferret_record::{WitnessEvent, WitnessKind};

    use super::*;

    fn violated(name: &str, at_ns: u64) -> InvariantResult {
        let mut result = InvariantResult::holding(name, "", 1, "").violated(None, String::new());
        result.required = true;
        result.witness =
            vec![WitnessEvent { at_ns, who: "n1".to_owned(), what: String::new(), kind: WitnessKind::Node }];
        result
    }

    #[test]
    fn an_earlier_violation_is_preferred_to_liveness_but_not_to_a_loss() {
        let durability = violated("durability", 2);
        assert_eq!(primary_violation(&[&violated("liveness", 3), &durability]), 1);
        assert_eq!(primary_violation(&[&violated("liveness", 1), &durability]), 0);
        assert_eq!(primary_violation(&[&violated("no-confirmed-loss", 3), &durability]), 0);
    }
}
