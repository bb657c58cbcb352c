//! Names what has lost a message, if the broker is not to blame: an operator, a wiped disk, or a setting.

use std::collections::BTreeSet;

use ferret_events::QueueId;

use crate::{
    account::{AccountedCopy, LossCause},
    analysis::{
        ledger::{Ledger, Position},
        subjects::Subject,
        verdict::{Witness, seconds},
    },
    fates::TimeRange,
};

pub(super) struct UnacceptedLoss<'a> {
    pub copy: AccountedCopy<'a>,
    pub cause: LossCause,
    /// The queue to name under `fates`.
    pub queue: QueueId,
}

/// Explains the first of `losses`, and says how to accept those with the same kind of cause.
pub(super) fn witness_of_unaccepted(ledger: &Ledger<'_>, losses: &[UnacceptedLoss<'_>]) -> Witness {
    let UnacceptedLoss { copy, cause, queue } = &losses[0];
    let publish = copy.attempt;
    let confirmed = publish.confirmed().unwrap_or(publish.published);
    let mut events = vec![publish.published, confirmed];
    events.extend(copy.last_receipt().map(|index| ledger.receipts[index].received));

    let name = ledger.queue(*queue);
    let why = match cause {
        LossCause::Unrecoverable(loss) => {
            events.push(loss.at);
            loss.reason.clone()
        }
        LossCause::AtMostOnce(_) => format!(
            "its dead letter left `{name}` during a fault, and never reached `{}`. That is RabbitMQ's default, \
             at-most-once. To keep dead letters, use a quorum queue with `dead-letter-strategy = \"at-least-once\"`. In \
             RabbitMQ's definitions, it also needs the overflow `reject-publish`",
            ledger.queue(copy.queue())
        ),
        LossCause::AutoAck => format!(
            "`{name}` sent it to a client with automatic acks, whose connection ended before it arrived. Use `ack = \
             \"manual\"`"
        ),
        LossCause::AcceptedBug | LossCause::Unsynced(_) => unreachable!("the scenario accepts these"),
    };

    let alike = losses.iter().filter(|loss| std::mem::discriminant(&loss.cause) == std::mem::discriminant(cause));
    let explanation = format!(
        "message {} was confirmed at {}; {why}. {}",
        ledger.message(publish.id),
        ledger.clock(confirmed),
        ledger.how_to_accept_losses(alike.map(|loss| loss.queue).collect())
    );
    Witness::new(explanation, events).about(Subject::Message(publish.id)).about(Subject::Queue(*queue))
}

/// Returns the witness for the copies that an operator's commands have removed. There must be one.
pub(super) fn witness_of_removal(ledger: &Ledger<'_>, copies: &[AccountedCopy<'_>]) -> Witness {
    let copy = &copies[0];
    let publish = copy.attempt;
    let confirmed = publish.confirmed().unwrap_or(publish.published);
    let mut explanation =
        format!("message {} was confirmed at {}", ledger.message(publish.id), ledger.clock(confirmed));
    let mut events = vec![publish.published, confirmed];

    // A source keeps a dead letter until its target has confirmed it, so the removal can be that of the source.
    let stay = TimeRange::since(copy.entry.entered.from);
    let removals = copy.path().filter_map(|entry| entry.queue).flat_map(|queue| ledger.topology.removals(queue));
    let mut of_operator = removals.filter_map(|removal| Some((removal.answered, removal.of_operator?)));
    if let Some((answered, removal)) = of_operator.find(|(_, it)| stay.overlaps(TimeRange::between(it.from, it.to))) {
        explanation += &format!(
            "; a command {} {} at {}, with {} ready messages",
            if removal.is_delete { "deleted" } else { "purged" },
            ledger.queue(removal.queue),
            seconds(removal.to.0),
            removal.messages
        );
        events.push(answered);
    }

    let queues: BTreeSet<String> = copies.iter().map(|copy| format!("{:?}", ledger.queue(copy.queue()))).collect();
    explanation += &format!(
        ". Empty a queue first. If its messages may go, add `fates = {{ purged = [{}] }}` under `[expect]`",
        Vec::from_iter(queues).join(", ")
    );
    Witness::new(explanation, events).about(Subject::Message(publish.id)).about(Subject::Queue(copy.queue()))
}

/// Returns a clause for each disk that was wiped from `since` on.
pub(super) fn later_wipes(ledger: &Ledger<'_>, since: Position) -> impl Iterator<Item = String> {
    let wipes = ledger.crashes.iter().filter(move |crash| crash.at >= since && ledger.is_wipe(crash));
    wipes.map(|crash| format!("; {} {} at {}", crash.node, ledger.describe_crash(crash), ledger.clock(crash.at)))
}

/// Returns a clause about the first shovel that can have taken the copy.
pub(super) fn shovel(ledger: &Ledger<'_>, copy: &AccountedCopy<'_>) -> Option<String> {
    let operator = &ledger.history.conditions.operator;
    let published = ledger.time(copy.attempt.published);
    let shovels = copy.path().filter_map(|entry| entry.queue).flat_map(|queue| operator.shovels_from(queue));
    let shovel = shovels.filter(|it| it.to.is_none_or(|to| to >= published)).min_by_key(|it| it.from)?;

    let names: Vec<String> = shovel.destinations.iter().map(|queue| ledger.queue(*queue)).collect();
    let destination = match &shovel.exchange {
        None => names.join(" or "),
        Some(exchange) if names.is_empty() => format!("the exchange `{exchange}`, which has no queue"),
        Some(exchange) => format!("the exchange `{exchange}`, which drops a message whose key matches no binding"),
    };
    Some(format!(
        "; from {}, the shovel `{}` took the messages of {} to {destination}",
        seconds(shovel.from.0),
        shovel.name,
        ledger.queue(shovel.source?)
    ))
}
