//! Generates `docs/reference/invariants.md` from the descriptors, and tests that the file is current.

use super::{DESCRIPTORS, DataLoss, Descriptor, FromOutside};
use crate::liveness::checks::{CHECKS, CheckDescriptor};

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/invariants.md");

const INTRODUCTION: &str = "\
# Invariants

<!-- Generated from harness/check/src/invariant. To update: UPDATE_DOCS=1 cargo test -p ferret-check manual -->

An invariant is a guarantee of the broker that Ferret checks on the history of a run. A violation fails the run, unless
the scenario lists the invariant in `[expect] violated`. An invariant in `[expect] invariants` must also be decided and
have something to check. The default, `all`, selects those that the scenario exercises.

## Guarantees

On RabbitMQ and on a live cluster of Warren, queues are checked [from the clients' events](#checks-from-client-events).
The output lists an invariant that has a limit there as *partly checked*. One that is not checked there is *vacuous*,
which fails the run only if the scenario names it. These limits describe runs with the scenario's own clients. For an
application, see [findings](findings.md).

";

const EXCUSES: &str = "
`delivery-limit` is another name for `delivery-count`.

## Checks from client events

These checks run on both brokers. A client cannot see when a queue applies an ack, so they rely on these bounds:

| bound | value |
|---|---|
| A settle takes effect, and a delivery arrives, if no fault is recent. | 2 s |
| A fault can still break a connection after its end. A broker detects a client that is gone. | 15 s |
| RabbitMQ sends a dead letter again that a full queue has refused. Set `[run] liveness` above this to check it. | 370 s |
| A ready message reaches a consumer with credit, once no fault is active. | `[run] liveness`, at least 5 s |

A queue may take back a delivery from an open channel only if a fault can have disconnected the channel's node. A crash
or a slow disk can disconnect only its own node. A network fault or a pause can disconnect any node. For a classic
queue of RabbitMQ, every fault of a node counts. Chaos points, a packet loss above 2%, and a latency or fsync time above
200 ms in `[run]` count as a network fault that lasts for the whole run.

A delivery to the final drain proves that the message was waiting, so the drain exposes a starved consumer. To expose
one of several consumers, keep publishing for more than half of the liveness bound after the last fault.

The clients learn RabbitMQ's version in the handshake. On another product, these checks do not run.

## Checks of RabbitMQ's replicas

In virtual time, each node of RabbitMQ 3.13 to 4.4 reports the elections, appends, fsyncs, acknowledgements,
snapshots and applied entries of its quorum queues. On another version, and in a live run, the invariants of Raft are
vacuous.

- The Raft groups of Khepri and of streams are not checked.
- `quorum` also requires that a follower has synced each uncommitted entry that it acknowledges. It does not check that
  voters change one at a time. A leader that removes itself may count its own log.
- `replica-agreement` compares states of up to 2,000 messages. It is vacuous on 3.13, where the state of a correct
  replica depends on its snapshots.

## Checks of streams

The final drain reads each stream from its first message. The invariants above judge that content as a queue that only
the drain reads. The result `stream-readers` compares each subscription of a consumer with the content. It is violated by
a gap, a duplicate, another order, and a confirmed message that does not arrive within `[run] liveness` without a fault.

## Missing messages

Each message gets a [fate](findings.md#fates) in each queue that it should reach, including each dead-letter queue on
its way. A confirmed message that no client has acked, and that the final drain does not find, is lost unless the
clients' events explain its absence. The rules are the same on every broker, and for the messages of an application.

| explanation | evidence |
|---|---|
| It expired. | It can have been ready when it reached its TTL. Clock faults add the time by which they moved the clocks. |
| It met a length limit. | Enough other messages can have been in the queue during its stay. With `drop-head`, a full queue must remain. |
| It met a delivery limit. | Its consumers can have lost that many deliveries, for example with their connections. |
| It was purged or deleted. | The request overlaps its stay in the queue. It explains no more messages than the broker has counted. |
| It was not synced. | The scenario accepts that, and a node that stores its classic queue or stream lost power later. |

A stay ends at the latest when the queue is found empty, delivers a later message of the same priority, or leaves a
consumer idle for 2 s.

In a simulation of Warren, the queue's log must also show that removal of that message. The log never excuses one.
On RabbitMQ, a fault of a node or a planted bug can explain the same absence. Ferret then makes a *control run*: the same
seed without that TTL or limit. If it loses those messages, it replaces the run, which fails. If it decides nothing,
or the run is live, `no-hidden-loss` is undecided. A `dead-letters` queue makes every drop visible, and needs no control.

A confirmed message is `unchecked`, and the run is *undecided*, in these cases:

- The final drain failed, or its limit ended it while the message could still arrive.
- Only several lost deliveries of that message can explain its absence.
- A policy changed a dead-letter route during the run, and the message's dead letter reached no queue.
- Its queue has an argument that Ferret does not know, or the node runs the queue with other settings than Ferret
  expects. No TTL or limit explains a missing message of that queue.

A quorum queue can hold back a message: after a return with `delayed-retry-type`, and until the time in the header
`x-opt-delivery-time`. Ferret waits until the message is due, for up to 65 minutes, and requires no order for it.

## Excuses

A harmless fault excuses nothing. That is a simulated fault without effect, or one of these, if no other of its kind is
active when it begins: `duplicate`, a `latency`, `reorder`, `disk-slow` or `clock-jump` of up to 10 ms, a `loss` of up
to 0.1%, and a `clock-drift` of up to 1%.

No broker can recover from [some losses of fsynced data](output-and-library.md#not-recoverable).
Such a loss fails the run, unless `fates.lost` names each damaged queue. A later violation is then *not recoverable*,
and the run passes. A violation that was visible before the loss still fails the run.

";

const LIVENESS: &str = r#"
## Liveness checks

The bound is `[run] liveness`, 15 s by default. All checks share one result, named `liveness`. It reports the first
check that fails, and its explanation ends with the check's name, such as `[liveness/unsent-delivery]`.

| in `[expect]` | meaning |
|---|---|
| `violated = ["liveness"]` | Any check must fail. |
| `violated = ["liveness/unsent-delivery"]` | This check must be reported. If several are listed, one of them must be. |
| `invariants = ["liveness/unsent-delivery"]` | The same as `liveness`. All checks run, and they share one count. |

Unless a check also applies during faults, it is skipped if faults leave no majority at the end. If the run ends before the
bound, unfinished work makes the result *undecided*.

"#;

#[test]
fn the_page_is_current() {
    let mut page = INTRODUCTION.to_owned();
    page.extend(DESCRIPTORS.iter().map(guarantee_item));
    page += EXCUSES;
    page += &format!("- Such a loss never excuses {}.\n", names_where(|it| matches!(it, DataLoss::NeverExcuses)));
    page += &format!(
        "- Only a loss that a voter could not detect excuses {}.\n",
        names_where(|it| matches!(it, DataLoss::ExcusesAfterAmnesiacElection))
    );
    page += &format!(
        "- For {}, it excuses only the messages of a queue that lost its data.\n",
        names_where(|it| matches!(it, DataLoss::ExcusesOwnMessages))
    );
    page += &format!(
        "- For {}, it excuses only that queue and the queues on its dead-letter routes. A lost message needs \
         an excuse of its own.\n",
        names_where(|it| matches!(it, DataLoss::ExcusesOwnQueues))
    );
    page += &format!(
        "- For {}, it excuses only the Raft group that lost its data.\n",
        names_where(|it| matches!(it, DataLoss::ExcusesOwnGroup))
    );
    page += "- For `liveness`, the other queues must still serve their clients.\n";
    page += LIVENESS;
    page.extend(CHECKS.iter().map(check_item));
    if std::env::var("UPDATE_DOCS").as_deref() == Ok("1") {
        std::fs::write(PATH, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(PATH).is_ok_and(|stored| stored == page),
        "docs/reference/invariants.md is outdated: run `UPDATE_DOCS=1 cargo test -p ferret-check manual`"
    );
}

fn guarantee_item(Descriptor { name, guarantee, applies, from_outside, excuses, .. }: &Descriptor) -> String {
    let mut item = format!("- `{name}`: {guarantee}.");
    if let Some((condition, _)) = applies {
        item += &format!(" Checked if {condition}.");
    }
    item += &on_rabbitmq(*from_outside);
    if !excuses.is_empty() {
        item += &format!("\n  - Exceptions: {excuses}");
    }
    item + "\n"
}

fn names_where(is_listed: impl Fn(&DataLoss) -> bool) -> String {
    let listed = DESCRIPTORS.iter().filter(|descriptor| is_listed(&descriptor.data_loss));
    listed.map(|descriptor| format!("`{}`", descriptor.name)).collect::<Vec<_>>().join(", ")
}

fn check_item(check: &CheckDescriptor) -> String {
    let during_faults = if check.during_faults { " (also during faults)" } else { "" };
    format!("- `{}`{during_faults}: {}{}\n", check.name, check.guarantee, on_rabbitmq(check.from_outside))
}

fn on_rabbitmq(from_outside: FromOutside) -> String {
    match from_outside {
        FromOutside::Yes => String::new(),
        FromOutside::Partly(limit) => format!(" *Checked on RabbitMQ,* {limit}."),
        FromOutside::Probe => " *Checked on RabbitMQ* [in virtual time](#checks-of-rabbitmqs-replicas).".to_owned(),
        FromOutside::No(reason) => format!(" *Not checked on RabbitMQ:* {reason}."),
    }
}
