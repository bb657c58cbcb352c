//! The faults that an exploration tries at each kind of event.

use ferret_scenario::{
    MessageCounter::{self, Acked, Confirmed, Delivered, Published},
    application::{
        Moment::{self, After, Before},
        ProcessFault::{self, Block, Cancel, Kill, LoseAck, LoseConfirm, Nack, Reset, Stop},
    },
};

pub struct Probe {
    pub kind: MessageCounter,
    pub label: &'static str,
    pub moment: Moment,
    /// `None` kills the node of the connection.
    pub fault: Option<ProcessFault>,
    pub lasts: Option<&'static str>,
    /// The delays, in quarters of the time for which the process works after the event.
    pub quarters: &'static [u64],
    /// Whether the fault is also tried at each fsync of that work.
    pub follows_fsyncs: bool,
    /// Whether the fault is also tried at the edges of a class, and in pairs of faults.
    pub is_common: bool,
    /// Describes the failure point, given the process and the predicate of its event.
    pub condition: fn(&str, &str) -> String,
    pub remedy: &'static str,
}

const ACK_LAST: &str = "Ack only after the work is stored, and after the confirms of the messages that it publishes";
const IDEMPOTENT: &str = "The broker delivers the message again. Subscribe again after a reconnect, and store the \
                          message's id in the same transaction as the work";
const KEEP: &str = "Store the message with the work that causes it, and publish it until it is confirmed. Only then mark \
                    it as sent, or ack its cause";
const SAME_ID: &str = "The queue has the message, but the publisher cannot know that. Publish it again with the same \
                       id, and make the consumers skip ids that they have seen";
const RECONNECT: &str = "Reconnect with backoff, subscribe again, and publish the unconfirmed messages again";

const CRASH_AFTER: Probe = Probe {
    kind: Acked,
    label: "crash after",
    moment: After,
    fault: Some(Kill),
    lasts: None,
    quarters: &[0],
    follows_fsyncs: false,
    is_common: false,
    condition: |process, event| format!("{process} crashes just after it {event}"),
    remedy: ACK_LAST,
};
const CRASH_BEFORE: Probe = Probe {
    label: "crash before",
    moment: Before,
    condition: |process, event| format!("{process} crashes just before it {event}"),
    ..CRASH_AFTER
};
const CRASH_LATER: Probe = Probe {
    label: "crash later",
    quarters: &[2],
    condition: |process, event| format!("{process} crashes after it {event} and before it finishes"),
    ..CRASH_AFTER
};
const LOSE: Probe = Probe { label: "cut", moment: Before, is_common: true, ..CRASH_AFTER };
const KILL_NODE: Probe = Probe {
    label: "node",
    fault: None,
    lasts: Some("1s"),
    condition: |process, event| format!("the node of {process} dies just after {process} {event}"),
    remedy: RECONNECT,
    ..CRASH_AFTER
};

/// The faults that depend least on timing come first: a cause is reported with its first failing probe.
pub const PROBES: [Probe; 18] = [
    Probe {
        fault: Some(LoseAck),
        condition: |process, event| format!("the connection breaks as {process} {event}, so that the ack is lost"),
        remedy: IDEMPOTENT,
        ..LOSE
    },
    Probe { remedy: IDEMPOTENT, ..CRASH_BEFORE },
    Probe { is_common: true, ..CRASH_AFTER },
    Probe { kind: Published, is_common: true, remedy: KEEP, ..CRASH_BEFORE },
    Probe {
        kind: Published,
        fault: Some(Reset),
        condition: |process, event| format!("the connection breaks as {process} {event}, so that the message is lost"),
        remedy: KEEP,
        ..LOSE
    },
    Probe {
        kind: Confirmed,
        fault: Some(LoseConfirm),
        condition: |process, event| format!("the connection breaks just before {process} {event}"),
        remedy: SAME_ID,
        ..LOSE
    },
    Probe { kind: Published, remedy: SAME_ID, ..CRASH_AFTER },
    Probe {
        kind: Published,
        label: "nack",
        fault: Some(Nack),
        condition: |process, event| format!("the broker answers with a nack when {process} {event}"),
        remedy: "A nack means that no queue has the message. Publish it again",
        ..CRASH_BEFORE
    },
    Probe { kind: Delivered, ..CRASH_AFTER },
    Probe {
        kind: Delivered,
        label: "cut",
        fault: Some(Reset),
        condition: |process, event| format!("the connection breaks just after {process} {event}"),
        remedy: IDEMPOTENT,
        ..CRASH_AFTER
    },
    Probe {
        kind: Delivered,
        label: "cancel",
        fault: Some(Cancel),
        condition: |process, event| format!("the broker cancels the consumer as {process} {event}"),
        remedy: "Handle `basic.cancel` by subscribing again",
        ..CRASH_AFTER
    },
    Probe {
        kind: Published,
        label: "block",
        fault: Some(Block),
        lasts: Some("1s"),
        condition: |process, event| format!("the broker blocks the connection when {process} {event}"),
        remedy: "Keep the messages while the connection is blocked. A publish that times out may still arrive",
        ..CRASH_BEFORE
    },
    Probe {
        kind: Delivered,
        quarters: &[1, 2, 3],
        follows_fsyncs: true,
        remedy: "Store the work and the message's id in one transaction, and ack after it",
        ..CRASH_LATER
    },
    CRASH_LATER,
    Probe { kind: Confirmed, remedy: SAME_ID, ..CRASH_LATER },
    Probe {
        kind: Delivered,
        label: "stop",
        fault: Some(Stop),
        lasts: Some("100ms"),
        condition: |process, event| format!("{process} gets SIGTERM after it {event} and before it finishes"),
        remedy: "On SIGTERM, finish the current message or leave it unacked",
        ..CRASH_LATER
    },
    Probe { kind: Published, ..KILL_NODE },
    Probe { kind: Delivered, ..KILL_NODE },
];
