//! Checks the guarantees of queues from the clients' events, with the same code for Warren and RabbitMQ.
//!
//! A client cannot see when a queue applies an ack or takes a message back. [`evidence`] therefore derives bounds from
//! the history, and a check reports only what is wrong for every timing within those bounds. [`promises`] has the
//! differences between brokers and versions. The checks also run if the history has Warren's internal events.
//!
//! They assume the built-in clients, which read their sockets and have one consumer per channel and queue.

pub(crate) mod active_consumer;
pub(crate) mod counts;
pub(crate) mod dead_letters;
pub(crate) mod evidence;
pub(crate) mod limits;
pub(crate) mod overtaking;
pub(crate) mod ownership;
pub(crate) mod progress;
pub(crate) mod promises;
pub(crate) mod requeues;
pub(crate) mod turns;

use ferret_events::conditions::Broker;

use self::evidence::Evidence;
use crate::analysis::{
    ledger::Ledger,
    verdict::{Judgement, Tally},
};

pub(crate) type ClientCheck = fn(&Ledger<'_>, &Evidence) -> Tally;

/// Adds the results of `checks` to `judgement`. A violation in `judgement` is kept, because a log shows the cause.
pub(crate) fn add_checks(mut judgement: Judgement, ledger: &Ledger<'_>, checks: &[ClientCheck]) -> Judgement {
    for check in checks {
        if judgement.is_violated() {
            break;
        }
        judgement = judgement.and(run(ledger, check));
    }
    judgement
}

/// Runs one check, unless the broker's promises are unknown.
pub(crate) fn run(ledger: &Ledger<'_>, check: impl FnOnce(&Ledger<'_>, &Evidence) -> Tally) -> Tally {
    if ledger.history.conditions.broker == Broker::Unknown {
        return Tally::NOTHING_CHECKED;
    }

    let mut tally = check(ledger, &ledger.evidence());
    if ledger.has_logs() {
        // The check of the logs has counted the same cases.
        tally.checked = 0;
    }
    tally
}
