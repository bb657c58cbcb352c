//! Optional consumer behavior: batched acks, forwarding, transactions, and periodic cancels and reconnects.

use std::{fmt::Write, time::Duration};

use super::{
    AckMode, Scenario, Spread,
    check::{Checker, named},
    file::ConsumersTable,
    trigger::span,
    values::{DurationRangeText, Field},
};

/// Consumer options beyond receiving messages and settling them one at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerBehavior {
    /// The number of deliveries that one ack covers (`multiple`). 1 acks each delivery separately.
    pub ack_every: u32,
    /// The queue to which each delivery is republished on the same channel, as an index into [`Scenario::queues`]. The
    /// delivery is acked after that publish is confirmed.
    pub forward: Option<usize>,
    /// The interval at which the client cancels its consumer and subscribes again.
    pub cancel_every: Option<Spread<Duration>>,
    /// The interval at which the client disconnects and reconnects.
    pub leave_every: Option<Spread<Duration>>,
    pub leave: DisconnectMode,
    /// The consumer priority (`x-priority`).
    pub priority: i32,
    /// Whether deliveries are processed concurrently and settled in order of completion.
    pub any_order: bool,
    /// Whether to reject with `basic.nack` instead of `basic.reject`.
    pub nacks: bool,
    /// Whether each ack, nack or reject is sent in its own transaction.
    pub transactions: bool,
    pub on_cancel: OnCancel,
}

impl Default for ConsumerBehavior {
    fn default() -> Self {
        Self {
            ack_every: 1,
            forward: None,
            cancel_every: None,
            leave_every: None,
            leave: DisconnectMode::Close,
            priority: 0,
            any_order: false,
            nacks: false,
            transactions: false,
            on_cancel: OnCancel::Finish,
        }
    }
}

/// How a client ends its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DisconnectMode {
    /// Closes the connection gracefully, right after acking all outstanding deliveries.
    Close,
    /// Drops the connection without a close handshake.
    Vanish,
    /// Uses `Close` for some disconnects and `Vanish` for others.
    Either,
}

impl DisconnectMode {
    pub const ALL: [Self; 3] = [Self::Close, Self::Vanish, Self::Either];

    pub fn name(self) -> &'static str {
        match self {
            Self::Close => "close",
            Self::Vanish => "vanish",
            Self::Either => "either",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|leave| leave.name() == name)
    }
}

/// How a client handles its unacked deliveries after cancelling its consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnCancel {
    /// Continues to process the deliveries.
    Finish,
    /// Requeues the deliveries with one `basic.nack` with `multiple`.
    Nack,
    /// Requeues the deliveries with `basic.recover`.
    Recover,
}

impl OnCancel {
    pub const ALL: [Self; 3] = [Self::Finish, Self::Nack, Self::Recover];

    pub fn name(self) -> &'static str {
        match self {
            Self::Finish => "finish",
            Self::Nack => "nack",
            Self::Recover => "recover",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.name() == name)
    }
}

impl Checker<'_> {
    pub(super) fn consumer_behavior(&mut self, table: &ConsumersTable, ack: AckMode) -> ConsumerBehavior {
        let forward = table.forward.0.is_some().then(|| self.queue(&table.forward));
        let ack_every = table.ack_every.or(1);
        if let Field(Some(at)) = &table.forward {
            if ack == AckMode::Auto {
                let help = "write `ack = \"manual\"`, or leave `forward` out".to_owned();
                let message = "`forward` requires manual acks";
                self.problems.add(&at.span, message, "the ack mode is auto", Some(help));
            }
            if ack_every > 1 {
                let help = "leave `ack-every` or `forward` out".to_owned();
                self.problems.add(
                    &at.span,
                    "forwarded messages must be acked one at a time",
                    "`ack-every` is greater than 1",
                    Some(help),
                );
            }
        }
        if let Field(Some(at)) = &table.leave
            && table.leave_every.0.is_none()
        {
            let help = "add `leave-every = \"5s\"`, or leave `leave` out".to_owned();
            self.problems.add(&at.span, "`leave` requires `leave-every`", "no interval is set", Some(help));
        }
        let behavior = ConsumerBehavior {
            any_order: table.any_order.or(false),
            nacks: table.reject_by_nack.or(false),
            transactions: table.transactions.or(false),
            on_cancel: named(&table.on_cancel, OnCancel::from_name).unwrap_or(OnCancel::Finish),
            ack_every,
            priority: table.priority.or(0),
            forward,
            cancel_every: self.interval(&table.cancel_every),
            leave_every: self.interval(&table.leave_every),
            leave: named(&table.leave, DisconnectMode::from_name).unwrap_or(DisconnectMode::Close),
        };
        self.check_option_conflicts(table, &behavior, ack);
        behavior
    }

    /// Reports consumer options that conflict with another option or have no effect.
    fn check_option_conflicts(&mut self, table: &ConsumersTable, behavior: &ConsumerBehavior, ack: AckMode) {
        let auto = (ack == AckMode::Auto, "ack = \"auto\"");
        let forwards = (behavior.forward.is_some(), "forward");
        let requeues_on_cancel = span(&table.on_cancel).filter(|_| behavior.on_cancel != OnCancel::Finish);
        let recovers = behavior.on_cancel == OnCancel::Recover;
        let clashes = [
            ("any-order", span(&table.any_order).filter(|_| behavior.any_order), (behavior.ack_every > 1, "ack-every")),
            ("transactions", span(&table.transactions).filter(|_| behavior.transactions), (recovers, "recover")),
            ("on-cancel", requeues_on_cancel, (recovers && !table.also.is_empty(), "also")),
        ];
        for (key, span, own) in clashes {
            let Some(span) = span else { continue };
            let Some((_, other)) = [auto, forwards, own].into_iter().find(|(is, _)| *is) else { continue };
            let help = Some("leave one of the two out".to_owned());
            self.problems.add(span, format!("`{key}` cannot be combined with `{other}`"), "this group sets both", help);
        }
        let varies = table.work.0.as_ref().is_some_and(|work| work.value.as_ref().contains(".."));
        if let Some(span) = span(&table.any_order).filter(|_| behavior.any_order)
            && !varies
        {
            let help = "add a range such as `work = \"5ms..50ms\"`, or leave `any-order` out".to_owned();
            self.problems.add(span, "`any-order` has no effect", "`work` is the same for every delivery", Some(help));
        }
        if let (Some(span), false) =
            (span(&table.reject_by_nack).filter(|_| behavior.nacks), table.reject.or(0.0) > 0.0)
        {
            let help = "add `reject = 0.1`, or leave `reject-by-nack` out".to_owned();
            self.problems.add(span, "`reject-by-nack` requires `reject`", "`reject` is 0", Some(help));
        }
        if let Some(span) = requeues_on_cancel
            && behavior.cancel_every.is_none()
        {
            let help = "add `cancel-every = \"5s\"`, or leave `on-cancel` out".to_owned();
            self.problems.add(span, "`on-cancel` requires `cancel-every`", "no interval is set", Some(help));
        }
    }

    /// Validates `also` and returns the indices of the additional queues that the group consumes from.
    pub(super) fn additional_queues(&mut self, table: &ConsumersTable, ack: AckMode) -> Vec<usize> {
        let own = table.queue.0.as_ref().map(|at| &at.value);
        let mut known: Vec<&String> = own.into_iter().collect();
        for at in &table.also {
            if known.contains(&&at.value) {
                let message = format!("this group already consumes from `{}`", at.value);
                self.problems.add(&at.span, message, "duplicate queue", Some("leave it out here".to_owned()));
            }
            known.push(&at.value);
        }
        if ack == AckMode::Auto
            && let Some(at) = table.also.first()
        {
            let help = "write `ack = \"manual\"`, or leave `also` out".to_owned();
            let message = "`also` requires manual acks, because the queues share a prefetch limit";
            self.problems.add(&at.span, message, "the ack mode is auto", Some(help));
        }
        table.also.iter().map(|at| self.queue(&Field(Some(at.clone())))).collect()
    }

    fn interval(&mut self, field: &Field<DurationRangeText>) -> Option<Spread<Duration>> {
        let bounds = Duration::from_millis(10)..=Duration::from_secs(3_600);
        field.0.is_some().then(|| self.duration_range(field, Spread::exactly(*bounds.start()), bounds))
    }
}

impl Scenario {
    pub(super) fn write_consumer_behavior(&self, out: &mut String, behavior: &ConsumerBehavior) {
        let ConsumerBehavior { ack_every, forward, cancel_every, leave_every, leave, priority, .. } = behavior;
        let flags = [
            ("any-order", behavior.any_order),
            ("reject-by-nack", behavior.nacks),
            ("transactions", behavior.transactions),
        ];
        for (key, _) in flags.into_iter().filter(|(_, is)| *is) {
            let _ = writeln!(out, "{key} = true");
        }
        if behavior.on_cancel != OnCancel::Finish {
            let _ = writeln!(out, "on-cancel = {}", super::write::quoted(behavior.on_cancel.name()));
        }
        if *priority != 0 {
            let _ = writeln!(out, "priority = {priority}");
        }
        if *ack_every != 1 {
            let _ = writeln!(out, "ack-every = {ack_every}");
        }
        if let Some(queue) = forward {
            let _ = writeln!(out, "forward = {}", super::write::quoted(&self.queues[*queue].name));
        }
        for (key, every) in [("cancel-every", cancel_every), ("leave-every", leave_every)] {
            if let Some(every) = every {
                let _ = writeln!(out, "{key} = {}", super::write::times(*every));
            }
        }
        if *leave != DisconnectMode::Close {
            let _ = writeln!(out, "leave = {}", super::write::quoted(leave.name()));
        }
    }
}
