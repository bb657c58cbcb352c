//! Names what an operator did to a lost message: a purge, a delete, a shovel or a wiped disk.

use std::collections::BTreeSet;

use crate::{
    account::AccountedCopy,
    analysis::{
        ledger::{Ledger, Position},
        subjects::Subject,
        verdict::{Witness, seconds},
    },
    fates::TimeRange,
};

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
