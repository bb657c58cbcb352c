//! What consumers do besides taking messages and settling them one by one.

use std::{fmt::Write, time::Duration};

use super::{
    AckMode, Habits, Leave, Scenario, Spread,
    check::{Checker, named},
    file::ConsumersTable,
    values::{DurationRangeText, Field},
};

impl Checker<'_> {
    pub(super) fn habits(&mut self, table: &ConsumersTable, ack: AckMode, queues: &[&str]) -> Habits {
        let forward = table.forward.0.is_some().then(|| self.queue(&table.forward, queues));
        let ack_every = table.ack_every.or(1);
        if let Field(Some(at)) = &table.forward {
            if ack == AckMode::Auto {
                let help = "write `ack = \"manual\"`, or leave `forward` out".to_owned();
                let message = "what is acked once it was forwarded cannot be acked when it is sent";
                self.problems.add(&at.span, message, "the ack mode is auto", Some(help));
            }
            if ack_every > 1 {
                let help = "leave `ack-every` or `forward` out".to_owned();
                self.problems.add(&at.span, "what is forwarded is acked one by one", "`ack-every` is more", Some(help));
            }
        }
        if let (Field(Some(at)), true) = (&table.leave, table.leave_every.0.is_none()) {
            let help = "add `leave-every = \"5s\"`, or leave `leave` out".to_owned();
            self.problems.add(&at.span, "these clients never leave", "how often?", Some(help));
        }
        Habits {
            ack_every,
            priority: table.priority.or(0),
            forward,
            cancel_every: self.every(&table.cancel_every),
            leave_every: self.every(&table.leave_every),
            leave: named(&table.leave, Leave::from_name).unwrap_or(Leave::Close),
        }
    }

    /// The queues that a group consumes from besides its own.
    pub(super) fn also(&mut self, table: &ConsumersTable, ack: AckMode, queues: &[&str]) -> Vec<usize> {
        let own = table.queue.0.as_ref().map(|at| &at.value);
        let mut known: Vec<&String> = own.into_iter().collect();
        for at in &table.also {
            if known.contains(&&at.value) {
                let message = format!("they consume from `{}` already", at.value);
                self.problems.add(&at.span, message, "once is enough", Some("leave it out here".to_owned()));
            }
            known.push(&at.value);
        }
        if let (AckMode::Auto, Some(at)) = (ack, table.also.first()) {
            let help = "write `ack = \"manual\"`, or leave `also` out".to_owned();
            let message = "without acks there is no prefetch that several queues could share";
            self.problems.add(&at.span, message, "the ack mode is auto", Some(help));
        }
        table.also.iter().map(|at| self.queue(&Field(Some(at.clone())), queues)).collect()
    }

    fn every(&mut self, field: &Field<DurationRangeText>) -> Option<Spread<Duration>> {
        let bounds = (Duration::from_millis(10), Duration::from_secs(3_600));
        field.0.is_some().then(|| self.times(field, Spread::exactly(bounds.0), bounds))
    }
}

impl Scenario {
    pub(super) fn write_habits(&self, out: &mut String, habits: &Habits) {
        let Habits { ack_every, forward, cancel_every, leave_every, leave, priority } = habits;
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
        if *leave != Leave::Close {
            let _ = writeln!(out, "leave = {}", super::write::quoted(leave.name()));
        }
    }
}
