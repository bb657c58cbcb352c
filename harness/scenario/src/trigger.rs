//! The start conditions of a step: a fixed time, a repeating interval, a message count or an event.

use std::{ops::Range, time::Duration};

use warren_platform::NodeId;

use super::{
    Spread,
    application::{ApplicationTrigger, FrameTrigger, Moment, ProtocolTrigger, RequestPart, RequestTrigger},
    step_table::{AfterTable, StepTable},
    steps::StepChecker,
    syntax,
    values::{At, EventText, Field},
};
use crate::text::problem::{closest, suggestion};

/// A condition that starts a step, as an alternative to a fixed time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// The counter has reached this value, counted from the start of the run.
    Reached(MessageCounter, u64),
    /// The event has occurred since the start of the load.
    Happened(TriggerEvent),
    /// The proxy has seen this event of the application. Unlike [`Self::Reached`], it can filter the events, and can
    /// start the step before the event is forwarded.
    Protocol(ProtocolTrigger),
    /// A proxy has seen this request of one process to another, or its reply.
    Request(RequestTrigger),
    /// The proxy has seen this set-up frame of the broker.
    Frame(FrameTrigger),
    /// The step with this name has finished. `None` stands for the step before this one in the file.
    Finished(Option<String>),
}

impl Trigger {
    /// Returns the trigger as a count of protocol events, unless it waits for something else.
    pub fn as_protocol(&self) -> Option<ProtocolTrigger> {
        match self {
            Self::Reached(counter, count) => Some(ProtocolTrigger::after(*counter, *count)),
            Self::Protocol(trigger) => Some(trigger.clone()),
            Self::Happened(_) | Self::Request(_) | Self::Frame(_) | Self::Finished(_) => None,
        }
    }

    /// Returns the trigger if only the application's proxies can count it.
    pub fn of_application(&self) -> Option<ApplicationTrigger> {
        match self {
            Self::Protocol(trigger) => Some(ApplicationTrigger::Message(trigger.clone())),
            Self::Request(trigger) => Some(ApplicationTrigger::Request(trigger.clone())),
            Self::Frame(trigger) => Some(ApplicationTrigger::Frame(trigger.clone())),
            Self::Reached(..) | Self::Happened(_) | Self::Finished(_) => None,
        }
    }
}

impl From<ProtocolTrigger> for Trigger {
    /// Returns [`Trigger::Reached`] if that says the same, because built-in clients support only that form.
    fn from(trigger: ProtocolTrigger) -> Self {
        let is_plain_count = trigger == ProtocolTrigger::after(trigger.kind, trigger.nth);
        if is_plain_count { Self::Reached(trigger.kind, trigger.nth) } else { Self::Protocol(trigger) }
    }
}

/// A message counter, summed over all clients and queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum MessageCounter {
    /// Publishes written to a socket.
    Published,
    /// Publishes whose confirm reached the publisher.
    Confirmed,
    /// Messages received by consumers or with `basic.get`, including redeliveries.
    Delivered,
    /// Acks that clients sent.
    Acked,
}

impl MessageCounter {
    pub const ALL: [Self; 4] = [Self::Published, Self::Confirmed, Self::Delivered, Self::Acked];

    /// The key in scenario files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Published => "published",
            Self::Confirmed => "confirmed",
            Self::Delivered => "delivered",
            Self::Acked => "acked",
        }
    }
}

/// An event that can trigger a step. Queues are indices into [`super::Scenario::queues`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TriggerEvent {
    /// A different node became the leader of the queue.
    LeaderChanged(usize),
    /// The queue delivered a message with the redelivered flag.
    Redelivered(usize),
    /// A replica of the queue received a snapshot from its leader.
    SnapshotInstalled(usize),
    /// A replica compacted the queue's log after a snapshot.
    Compacted(usize),
    /// The node's process was killed or exited. `None` matches any node.
    Down(Option<NodeId>),
    /// The node's process restarted. `None` matches any node.
    Restarted(Option<NodeId>),
    /// A client of the group lost its connection and reconnected.
    Reconnected(String),
    /// A node has made a file operation or a step of Raft.
    BrokerStep(crate::StepTrigger),
}

/// The syntax and description of each event that `when` accepts.
pub const TRIGGER_EVENTS: [(&str, &str); 8] = [
    ("leader-changed:QUEUE", "a different node becomes the leader of the queue"),
    ("redelivered:QUEUE", "the queue delivers a message with the redelivered flag"),
    ("snapshot-installed:QUEUE", "a replica of the queue receives a snapshot from its leader"),
    ("compacted:QUEUE", "a replica compacts the queue's log after a snapshot"),
    ("down:NODE", "the node's process is killed or exits"),
    ("restarted:NODE", "the node's process is started again"),
    ("reconnected:CLIENTS", "a client of the group reconnects after losing its connection"),
    (
        "finished:STEP",
        "the step with this `name`, or the `previous` one, has ended, and the nodes that it has started are up",
    ),
];

const QUEUE_EVENTS: [&str; 4] = ["leader-changed", "redelivered", "snapshot-installed", "compacted"];
const NODE_EVENTS: [&str; 2] = ["down", "restarted"];
const CLIENT_EVENT: &str = "reconnected";
const STEP_EVENT: &str = "finished";
pub(crate) const PREVIOUS_STEP: &str = "previous";

/// The schedule of a repeated step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Repeat {
    /// The interval between consecutive starts, chosen at random for each repetition.
    pub every: Spread<Duration>,
    /// The maximum number of times that the step runs.
    pub count: Option<u64>,
    /// No repetition starts at or after this time.
    pub until: Duration,
}

/// The maximum number of repetitions of one step in a run.
const REPETITIONS_MAX: u128 = 1000;

/// The start time, trigger and repetition of a step.
pub(super) struct StepSchedule {
    /// The start time, relative to the start of the load or to the trigger.
    pub(super) at: Spread<Duration>,
    pub(super) trigger: Option<Trigger>,
    pub(super) repeat: Option<Repeat>,
}

impl StepChecker<'_> {
    /// Parses the start condition of a step. Reports a problem and returns `None` if it is invalid.
    pub(super) fn schedule(&mut self, step: &At<StepTable>) -> Option<StepSchedule> {
        let StepTable { at, after, before, when, delay, every, count, until, .. } = &step.value;
        let given = [("at", span(at)), ("after", span(after)), ("before", span(before)), ("when", span(when))];
        let mut given: Vec<(&str, &Range<usize>)> =
            given.into_iter().filter_map(|(name, span)| Some((name, span?))).collect();
        given.sort_by_key(|(_, span)| span.start);
        if let [(first, _), (second, span), ..] = given[..] {
            let help = "write one of them; `delay` lets a step wait after `after` or `when`".to_owned();
            let message = format!("this step has two start conditions: `{first}` and `{second}`");
            self.problems.add(span, message, format!("`{first}` is the first"), Some(help));
            return None;
        }
        if given.is_empty() && every.0.is_none() {
            if !self.problems.any_within(&step.span) {
                let help = "add `at = \"5s\"`, `after = { confirmed = 1000 }`, `when = \"leader-changed:…\"`, or \
                            `every = \"5s\"`"
                    .to_owned();
                self.problems.add(
                    &step.span,
                    "this step has no start condition",
                    "neither `at`, `after` nor `when`",
                    Some(help),
                );
            }
            return None;
        }
        let trigger = match (after, before, when) {
            (Field(Some(after)), ..) => Some(self.count_trigger(after, Moment::After)?),
            (_, Field(Some(before)), _) => Some(self.count_trigger(before, Moment::Before)?),
            (.., Field(Some(when))) => Some(self.event_trigger(when)?),
            _ => None,
        };
        if trigger.is_some()
            && let Field(Some(every)) = every
        {
            let help = "leave `every` out, or write `at`".to_owned();
            self.problems.add(
                &every.span,
                "a step with `after` or `when` cannot repeat",
                "`every` is not allowed here",
                Some(help),
            );
            return None;
        }
        if after.0.is_none()
            && when.0.is_none()
            && let Field(Some(delay)) = delay
        {
            let help = "write a later `at`".to_owned();
            self.problems.add(&delay.span, "only `after` and `when` have a `delay`", "neither is set", Some(help));
            return None;
        }
        if every.0.is_none()
            && let Some(span) = span(count).or(span(until))
        {
            let help = "add `every = \"5s\"`, or leave this out".to_owned();
            self.problems.add(span, "this step is not repeated", "there is no `every`", Some(help));
            return None;
        }
        if trigger.is_some() {
            let at = match delay.0 {
                None => Spread::exactly(Duration::ZERO),
                Some(_) if step.value.outlasts_load.value() == Some(&true) => self.range(delay)?,
                Some(_) => self.start_time(delay)?,
            };
            return Some(StepSchedule { at, trigger, repeat: None });
        }
        let Field(Some(field)) = every else {
            return Some(StepSchedule { at: self.start_time(at)?, trigger, repeat: None });
        };
        let every = self.range(every)?;
        let at = if at.0.is_some() { self.start_time(at)? } else { every };
        let repeat = self.repeat(&step.value, at, every, &field.span)?;
        Some(StepSchedule { at, trigger, repeat: Some(repeat) })
    }

    fn repeat(
        &mut self,
        step: &StepTable,
        at: Spread<Duration>,
        every: Spread<Duration>,
        span: &Range<usize>,
    ) -> Option<Repeat> {
        let duration = self.run.duration;
        let too_late = |from: Duration| format!("`duration` is {duration:?}, and this may come at {from:?}");
        if every.min.is_zero() {
            self.problems.add(span, "this duration is out of range", "must be above 0", None);
            return None;
        }
        let until = match &step.until {
            Field(None) => duration,
            Field(Some(at)) => match syntax::duration(at.value.as_ref()) {
                Ok(until) if until < duration => until,
                Ok(until) => {
                    let help = "leave it out: no step begins after the end of the load".to_owned();
                    self.problems.add(&at.span, "`until` is after the end of the run", too_late(until), Some(help));
                    return None;
                }
                Err(error) => {
                    self.problems.add(&at.span, "invalid duration", error.label, Some(error.help));
                    return None;
                }
            },
        };
        if at.max >= until {
            let help = "lower `at` or `every`, or raise `until` or `duration`".to_owned();
            self.problems.add(span, "the first repetition starts too late", too_late(at.max), Some(help));
            return None;
        }
        let count = step.count.0.as_ref().map(|at| at.value);
        if let Some(count) = count
            && let Field(Some(field)) = &step.count
        {
            let last = at.max + every.max * u32::try_from(count - 1).unwrap_or(u32::MAX);
            if last >= until {
                let help = "lower `count`, or remove it to repeat as often as fits".to_owned();
                self.problems.add(
                    &field.span,
                    "too many repetitions for the available time",
                    too_late(last),
                    Some(help),
                );
                return None;
            }
        } else if (until - at.min).as_nanos() / every.min.as_nanos() >= REPETITIONS_MAX {
            let help = "write a longer `every`, or a `count`".to_owned();
            let label = format!("more than {REPETITIONS_MAX} times in {:?}", until - at.min);
            self.problems.add(span, "this step is repeated too often", label, Some(help));
            return None;
        }
        Some(Repeat { every, count, until })
    }

    /// Parses a start time, and reports it if it can fall after the end of the load.
    fn start_time(&mut self, field: &Field<super::values::DurationRangeText>) -> Option<Spread<Duration>> {
        let begins = self.range(field)?;
        if let Field(Some(at)) = field
            && begins.max >= self.run.duration
        {
            let label = format!("`duration` is {:?}", self.run.duration);
            let help = "start the step earlier, or raise `duration` under `[run]`".to_owned();
            self.problems.add(&at.span, "this step begins after the end of the run", label, Some(help));
        }
        Some(begins)
    }

    fn count_trigger(&mut self, at: &At<AfterTable>, moment: Moment) -> Option<Trigger> {
        let AfterTable { published, confirmed, delivered, acked, request, reply, frame, step, node, .. } = &at.value;
        let counts = [published, confirmed, delivered, acked, request, reply, frame, step];
        let given = counts.iter().filter(|field| field.0.is_some()).count();
        if given != 1 {
            let keys = "`published`, `confirmed`, `delivered`, `acked`, `step`, `frame`, `request` or `reply`";
            self.report_not_exactly_one_key(given > 1, &at.span, &format!("`{}`", moment.name()), keys);
            return None;
        }
        let position = counts.iter().position(|field| field.0.is_some())?;
        let nth = *counts[position].value()?;
        if step.0.is_some() {
            return self.broker_step_trigger(at, moment, nth);
        }
        if let Some(span) = span(node) {
            self.problems.add(span, "`node` applies only to a `step`", "other counts are of the whole cluster", None);
        }
        if let Some(&kind) = MessageCounter::ALL.get(position) {
            return Some(ProtocolTrigger { moment, kind, nth, filter: self.event_filter(&at.value) }.into());
        }
        if frame.0.is_some() {
            return Some(Trigger::Frame(self.frame_trigger(&at.value, moment, nth)));
        }
        let part = if request.0.is_some() { RequestPart::Request } else { RequestPart::Reply };
        Some(Trigger::Request(self.request_trigger(at, moment, part, nth)))
    }

    fn event_trigger(&mut self, at: &At<EventText>) -> Option<Trigger> {
        let text = at.value.as_ref();
        let (event, subject) = text.split_once(':').unwrap_or((text, ""));
        if event == STEP_EVENT {
            return self.step_trigger(at, subject);
        }

        let trigger_event = if QUEUE_EVENTS.contains(&event) {
            let queue = self.event_queue(at, event, subject)?;
            match event {
                "leader-changed" => TriggerEvent::LeaderChanged(queue),
                "redelivered" => TriggerEvent::Redelivered(queue),
                "snapshot-installed" => TriggerEvent::SnapshotInstalled(queue),
                _ => TriggerEvent::Compacted(queue),
            }
        } else if NODE_EVENTS.contains(&event) {
            let node = self.event_node(at, event, subject)?;
            if event == "down" { TriggerEvent::Down(node) } else { TriggerEvent::Restarted(node) }
        } else if event == CLIENT_EVENT {
            let group = self.clients.iter().find(|name| *name == subject).cloned();
            TriggerEvent::Reconnected(group.or_else(|| {
                let known: Vec<&str> = self.clients.iter().map(String::as_str).collect();
                self.report_unknown_subject(at, "client", event, subject, &known)
            })?)
        } else {
            let known: Vec<&str> =
                QUEUE_EVENTS.into_iter().chain(NODE_EVENTS).chain([CLIENT_EVENT, STEP_EVENT]).collect();
            let help = match (closest(event, known.iter().copied()), subject) {
                (Some(name), "") => {
                    format!("did you mean `{name}`, followed by `:` and a queue, node or client group?")
                }
                (Some(name), subject) => format!("did you mean `{name}:{subject}`?"),
                (None, _) => format!("known events: {}", known.join(", ")),
            };
            self.problems.add(&at.span, format!("unknown event `{event}`"), "not an event", Some(help));
            return None;
        };
        Some(Trigger::Happened(trigger_event))
    }

    fn step_trigger(&mut self, at: &At<EventText>, name: &str) -> Option<Trigger> {
        let mut known: Vec<String> = self.earlier.iter().flatten().cloned().collect();
        known.extend(self.earlier.last().map(|_| PREVIOUS_STEP.to_owned()));
        if known.iter().any(|known| known == name) {
            return Some(Trigger::Finished((name != PREVIOUS_STEP).then(|| name.to_owned())));
        }
        if known.is_empty() {
            let help = Some("give the first step a time, such as `at = \"5s\"`".to_owned());
            self.problems.add(&at.span, "there is no earlier step to wait for", "this is the first step", help);
            return None;
        }

        let known: Vec<&str> = known.iter().map(String::as_str).collect();
        self.report_unknown_subject(at, "preceding step", STEP_EVENT, name, &known)
    }

    fn event_queue(&mut self, at: &At<EventText>, event: &str, queue: &str) -> Option<usize> {
        let names: Vec<&str> = self.roles.queues.iter().map(|queue| queue.name.as_str()).collect();
        let found = names.iter().position(|name| *name == queue);
        found.or_else(|| self.report_unknown_subject(at, "queue", event, queue, &names))
    }

    /// Parses the node of an event. Returns `Some(None)` for `any`, and `None` for an unknown node.
    fn event_node(&mut self, at: &At<EventText>, event: &str, node: &str) -> Option<Option<NodeId>> {
        if node == "any" {
            return Some(None);
        }
        let nodes = self.roles.nodes;
        let number = node.strip_prefix('n').and_then(|number| number.parse::<u64>().ok());
        match number.filter(|number| (1..=nodes).contains(number)) {
            Some(number) => Some(Some(NodeId(number))),
            None => {
                let names: Vec<String> = (1..=nodes).map(|node| format!("n{node}")).collect();
                let known: Vec<&str> = names.iter().map(String::as_str).chain(["any"]).collect();
                self.report_unknown_subject(at, "node", event, node, &known)
            }
        }
    }

    fn report_unknown_subject<T>(
        &mut self,
        at: &At<EventText>,
        what: &str,
        event: &str,
        subject: &str,
        known: &[&str],
    ) -> Option<T> {
        let help = match (closest(subject, known.iter().copied()), known) {
            (Some(name), _) => format!("did you mean `{event}:{name}`?"),
            (None, [first, ..]) if subject.is_empty() => format!("did you mean `{event}:{first}`?"),
            (None, known) => suggestion(subject, known),
        };
        let (message, label) = match subject {
            "" => (format!("`{event}` needs a {what} name"), "the name is missing".to_owned()),
            subject => (format!("unknown {what} `{subject}`"), format!("no such {what}")),
        };
        self.problems.add(&at.span, message, label, Some(help));
        None
    }
}

pub(super) fn span<T>(field: &Field<T>) -> Option<&Range<usize>> {
    field.0.as_ref().map(|at| &at.span)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scenario;

    #[test]
    fn the_documented_events_match_the_parser() {
        let listed: Vec<&str> = TRIGGER_EVENTS.iter().filter_map(|(event, _)| event.split(':').next()).collect();
        let known: Vec<&str> = QUEUE_EVENTS.into_iter().chain(NODE_EVENTS).chain([CLIENT_EVENT, STEP_EVENT]).collect();
        assert_eq!(listed, known);
        for (event, _) in TRIGGER_EVENTS {
            let event = event.replace("QUEUE", "q").replace("NODE", "any").replace("CLIENTS", "p");
            let event = event.replace("STEP", "previous");
            let text = format!(
                "version = 1\nname = \"a\"\nrun = {{ duration = \"1s\" }}\ncluster = {{ nodes = 3 }}\n\
                 queues = [{{ name = \"q\" }}]\npublishers = [{{ name = \"p\", queue = \"q\", rate = 1 }}]\n\
                 timeline = {{ steps = [{{ at = \"0s\", kill = {{ node = \"n1\" }}, for = \"1ms\" }}, \
                 {{ when = \"{event}\", heal = \"all\" }}] }}\n"
            );
            Scenario::parse("a.toml", &text).unwrap_or_else(|problems| panic!("{event}: {problems:?}"));
        }
    }
}
