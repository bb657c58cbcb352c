//! The faults that an exploration tries at each kind of event.

use std::time::Duration;

use ferret_record::PointFault;
use ferret_scenario::{
    MessageCounter::{self, Acked, Confirmed, Delivered, Published},
    application::{
        Moment::{self, After, Before},
        ProcessFault::{self, Block, Cancel, Kill, LoseAck, LoseConfirm, Nack, Reset, Stop},
    },
};

pub struct Probe {
    pub kind: MessageCounter,
    pub column: PointFault,
    pub moment: Moment,
    /// `None` kills the node of the connection.
    pub fault: Option<ProcessFault>,
    pub lasts: Option<Duration>,
    /// The delays, in quarters of the time for which the process works after the event.
    pub quarters: &'static [u64],
    /// Whether the fault is also tried at each fsync of that work.
    pub follows_fsyncs: bool,
    /// Whether the fault is also tried at the edges of a class, and in pairs of faults.
    pub is_common: bool,
    /// Describes the failure point, given the process and the predicate of its event.
    pub condition: fn(&str, &str) -> String,
}

const CRASH_AFTER: Probe = Probe {
    kind: Acked,
    column: PointFault::KillAfter,
    moment: After,
    fault: Some(Kill),
    lasts: None,
    quarters: &[0],
    follows_fsyncs: false,
    is_common: false,
    condition: |process, event| format!("{process} crashes just after it {event}"),
};
const CRASH_BEFORE: Probe = Probe {
    column: PointFault::KillBefore,
    moment: Before,
    condition: |process, event| format!("{process} crashes just before it {event}"),
    ..CRASH_AFTER
};
const CRASH_LATER: Probe = Probe {
    column: PointFault::KillLater,
    quarters: &[2],
    condition: |process, event| format!("{process} crashes after it {event} and before it finishes"),
    ..CRASH_AFTER
};
const LOSE: Probe = Probe { column: PointFault::Reset, moment: Before, is_common: true, ..CRASH_AFTER };
const KILL_NODE: Probe = Probe {
    column: PointFault::KillNode,
    fault: None,
    lasts: Some(Duration::from_secs(1)),
    condition: |process, event| format!("the node of {process} dies just after {process} {event}"),
    ..CRASH_AFTER
};

/// The faults that depend least on timing come first: a cause is reported with its first failing probe.
pub const PROBES: [Probe; 18] = [
    Probe {
        column: PointFault::LoseAck,
        fault: Some(LoseAck),
        condition: |process, event| format!("the connection breaks as {process} {event}, so that the ack is lost"),
        ..LOSE
    },
    CRASH_BEFORE,
    Probe { is_common: true, ..CRASH_AFTER },
    Probe { kind: Published, is_common: true, ..CRASH_BEFORE },
    Probe {
        kind: Published,
        fault: Some(Reset),
        condition: |process, event| format!("the connection breaks as {process} {event}, so that the message is lost"),
        ..LOSE
    },
    Probe {
        kind: Confirmed,
        column: PointFault::LoseConfirm,
        fault: Some(LoseConfirm),
        condition: |process, event| format!("the connection breaks just before {process} {event}"),
        ..LOSE
    },
    Probe { kind: Published, ..CRASH_AFTER },
    Probe {
        kind: Published,
        column: PointFault::Nack,
        fault: Some(Nack),
        condition: |process, event| format!("the broker answers with a nack when {process} {event}"),
        ..CRASH_BEFORE
    },
    Probe { kind: Delivered, ..CRASH_AFTER },
    Probe {
        kind: Delivered,
        column: PointFault::Reset,
        fault: Some(Reset),
        condition: |process, event| format!("the connection breaks just after {process} {event}"),
        ..CRASH_AFTER
    },
    Probe {
        kind: Delivered,
        column: PointFault::Cancel,
        fault: Some(Cancel),
        condition: |process, event| format!("the broker cancels the consumer as {process} {event}"),
        ..CRASH_AFTER
    },
    Probe {
        kind: Published,
        column: PointFault::Block,
        fault: Some(Block),
        lasts: Some(Duration::from_secs(1)),
        condition: |process, event| format!("the broker blocks the connection when {process} {event}"),
        ..CRASH_BEFORE
    },
    Probe { kind: Delivered, quarters: &[1, 2, 3], follows_fsyncs: true, ..CRASH_LATER },
    CRASH_LATER,
    Probe { kind: Confirmed, ..CRASH_LATER },
    Probe {
        kind: Delivered,
        column: PointFault::Stop,
        fault: Some(Stop),
        lasts: Some(Duration::from_millis(100)),
        condition: |process, event| format!("{process} gets SIGTERM after it {event} and before it finishes"),
        ..CRASH_LATER
    },
    Probe { kind: Published, ..KILL_NODE },
    Probe { kind: Delivered, ..KILL_NODE },
];
