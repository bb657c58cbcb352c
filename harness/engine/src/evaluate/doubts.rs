//! What one run cannot decide: whether a TTL or a limit hides a loss, and whether RabbitMQ would have lost a message
//! that Warren has kept.

use std::collections::BTreeSet;

use ferret_check::{
    InferredDiscard, RabbitMqLoss,
    fates::{Discard, FaultExposure},
};
use ferret_events::{History, QueueId};
use ferret_record::{InvariantResult, counted, how_to_accept};
use ferret_scenario::Scenario;

/// The name of the result about the missing messages that both a rule and a fault explain.
pub const NO_HIDDEN_LOSS: &str = "no-hidden-loss";

/// Keeps the discards that a fault explains too. A planted bug can strike at any time.
pub fn doubted_discards(mut discards: Vec<InferredDiscard>, has_planted_bug: bool) -> Vec<InferredDiscard> {
    for discard in discards.iter_mut().filter(|discard| has_planted_bug && discard.exposure == FaultExposure::None) {
        discard.exposure = FaultExposure::Possible;
    }
    discards.retain(|discard| discard.exposure != FaultExposure::None);
    discards
}

/// Returns the scenario of the control run, whose queues lack the rules that explain the `doubted` discards.
pub fn without_rules(scenario: &Scenario, doubted: &[InferredDiscard]) -> Scenario {
    let mut control = scenario.clone();
    let rules = doubted.iter().flat_map(|it| it.rules.map(|rule| (it.queue.0 as usize, rule)));
    for (queue, rule) in rules.collect::<BTreeSet<_>>() {
        match rule {
            Discard::Expired => control.remove_ttls(queue),
            Discard::LengthLimit => control.remove_length_limits(queue),
            Discard::DeliveryLimit => control.lift_delivery_limit(queue),
            Discard::Rejected => {}
        }
    }
    control
}

/// Returns a suspicion if there are `doubted` discards. In virtual time, a control run then decides it.
///
/// A live run has no control. There, the scenario can expect the fate.
pub(super) fn hidden_loss(
    scenario: &Scenario,
    history: &History,
    mut doubted: Vec<InferredDiscard>,
    is_live: bool,
) -> Option<InvariantResult> {
    let name = |discard: &InferredDiscard| history.queues[discard.queue.0 as usize].clone();
    let fate = |discard: &InferredDiscard| if discard.rules[0] == Discard::Expired { "expired" } else { "dropped" };
    if is_live {
        doubted.retain(|discard| !scenario.expect.fates.allows(fate(discard), &name(discard)));
    }
    let first = doubted.first()?;

    let publisher = history.clients.get(first.message.publisher.0 as usize).map_or("?", String::as_str);
    let mut explanation = format!(
        "{} missing, the first is {publisher}/{} in `{}`. A TTL or a limit of the queue explains that, and so does a \
         fault. With a dead-letter queue, every drop is visible",
        counted_messages(doubted.len()),
        first.message.sequence,
        name(first)
    );
    if is_live {
        let alike = doubted.iter().filter(|discard| fate(discard) == fate(first));
        explanation += &format!(". {}", how_to_accept(fate(first), alike.map(name).collect::<BTreeSet<_>>()));
    }

    let promise = "no TTL or limit hides a loss";
    let result = InvariantResult::holding(NO_HIDDEN_LOSS, promise, doubted.len() as u64, "missing messages");
    let mut result = result.violated("a TTL or a limit may hide a loss".to_owned(), explanation).as_suspicion();
    result.finding.subjects.queues = doubted.iter().map(name).collect();
    Some(result)
}

fn counted_messages(count: usize) -> String {
    format!("{} {}", counted(count as u64, "confirmed message"), if count == 1 { "is" } else { "are" })
}

/// Describes the first of the `losses` that the scenario does not accept.
pub(super) fn loss_on_rabbitmq(scenario: &Scenario, losses: &BTreeSet<(QueueId, RabbitMqLoss)>) -> Option<String> {
    losses.iter().find_map(|(QueueId(queue), loss)| {
        let queue = scenario.queues.get(*queue as usize)?;
        let name = &queue.name;
        let (is_accepted, why) = match loss {
            RabbitMqLoss::Unreplicated => (
                queue.may_lose_unsynced || scenario.accepts_loss("lost", name),
                format!("`{name}` is no quorum queue, and had messages when a node lost its power"),
            ),
            RabbitMqLoss::DeadLetter => (
                scenario.accepts_loss("lost", name),
                format!("`{name}` dead-letters at most once, and did so during the fault of a node"),
            ),
            RabbitMqLoss::DefaultLimit => (
                scenario.accepts_loss("dropped", name),
                format!("`{name}` delivered a message more often than the default delivery limit allows"),
            ),
        };
        (!is_accepted).then_some(why)
    })
}
