//! Groups the events of a run into classes, and chooses the faults to try at each class.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ferret_analysis::flow::{Flow, Origin, control::is_control_event};
use ferret_record::PointFault;
use ferret_scenario::{
    MessageCounter,
    application::{
        AimedAction, AimedStep, Application, ApplicationTrigger, ProcessAction, ProcessFault, ProtocolEvent,
        ProtocolTrigger, Restart, Role,
    },
};

use super::{
    behaviour::{Behaviour, behaviours},
    pattern,
    point::{EventSite, Point, Round, Route},
    probes::{PROBES, Probe},
    requests::RequestPlanner,
};

/// The position in its class of the event at which every fault is tried, if the class is long enough.
const STEADY_POSITION: usize = 6;
/// If a process uses more routing keys than this, they are taken to be data, and do not distinguish classes.
const KEYS_MAX: usize = 12;

/// A process is crashed at no more than this many times around the fsyncs of one message.
const FSYNC_DELAYS_MAX: usize = 24;
/// A class of control traffic with fewer events belongs to the start-up or the shutdown.
const CONTROL_EVENTS_MIN: usize = 3;

pub struct Planner<'a> {
    pub application: &'a Application,
    pub can_kill_nodes: bool,
    /// The time and the process of each fsync in the run whose events are planned from.
    pub fsyncs: &'a [(u64, String)],
    /// The calls and the work of that run. `None` if Ferret did not relay the connections between its processes.
    pub flow: Option<&'a Flow>,
}

/// The equivalent events of a run.
pub(super) struct Class {
    /// Selects a superset of the events.
    trigger: ProtocolTrigger,
    pub route: Route,
    /// "acks a message from orders".
    pub predicate: String,
    /// Indexes into the run's events.
    pub events: Vec<usize>,
}

impl Class {
    pub fn steady_position(&self) -> usize {
        steady_position(self.events.len())
    }

    /// Returns the trigger that fires just after the event with this index.
    pub fn trigger_at(&self, events: &[ProtocolEvent], index: usize) -> ProtocolTrigger {
        let nth = events[..=index].iter().filter(|earlier| self.trigger.counts(earlier)).count() as u64;
        ProtocolTrigger { nth, ..self.trigger.clone() }
    }
}

/// Returns the position of the typical member in a class of this size.
pub(super) fn steady_position(size: usize) -> usize {
    STEADY_POSITION.min(size / 2)
}

impl Planner<'_> {
    /// Returns the points for the `events` of a run without faults. The likeliest failures come first.
    pub fn first_faults(&self, events: &[ProtocolEvent]) -> Vec<Point> {
        let mut points = Vec::new();
        let classes = self.classes(events);
        for class in &classes {
            let is_largest = is_largest(class, &classes, events);
            let last = class.events.len() - 1;
            let steady = class.steady_position();
            for position in BTreeSet::from_iter([0, steady, last]) {
                let round = if position == steady { Round::Typical } else { Round::Edge };
                for mut point in self.points(events, class, class.events[position], round) {
                    // The client library handles these faults, whatever the message is.
                    if !is_largest
                        && matches!(
                            point.fault,
                            PointFault::Cancel | PointFault::Block | PointFault::KillNode | PointFault::Stop
                        )
                    {
                        point.round = Round::Similar;
                    }
                    // Many publishers open their channel at their first message.
                    if is_largest && round == Round::Edge && position == 0 && point.fault == PointFault::Reset {
                        point.round = Round::Late;
                    }
                    points.push(point);
                }
            }
        }

        points.extend(self.control_points(events));
        points.extend(self.requests().iter().flat_map(RequestPlanner::points));
        points.sort_by_key(|point| (point.round, point.rank));
        points
    }

    /// Breaks the connections of each process once as it publishes control traffic.
    fn control_points(&self, events: &[ProtocolEvent]) -> Vec<Point> {
        let began_ns = self.flow.map_or(0, |flow| flow.load_began_ns);
        let mut groups = BTreeSet::new();
        let mut points = Vec::new();
        for mut class in classes(events, &[]) {
            let event = &events[class.events[0]];
            class.events.retain(|index| events[*index].at_ns >= began_ns);
            let is_regular = event.kind == MessageCounter::Published && class.events.len() >= CONTROL_EVENTS_MIN;
            if is_control_event(event) && is_regular && groups.insert(&event.group) {
                points.extend(self.points(events, &class, class.events[0], Round::Late));
            }
        }

        points.retain(|point| point.fault == PointFault::Reset);
        points
    }

    /// Returns the points that add a fault to `first`. `events` are from its run, whose fault began at `began_ns`.
    ///
    /// The second fault comes at the affected process's next event and effect of each class, and at each class of
    /// redeliveries.
    pub fn second_faults(&self, first: &Point, events: &[ProtocolEvent], began_ns: u64) -> Vec<Point> {
        let is_common = match &first.site {
            Some(site) => site.is_common,
            None => matches!(first.fault, PointFault::LoseReply | PointFault::LoseRequest | PointFault::KillAfter),
        };
        if first.round != Round::Typical || !is_common {
            return Vec::new();
        }
        let is_recovery =
            |event: &ProtocolEvent| event.at_ns > began_ns && (event.group == first.group || event.redelivered);
        let mut points = Vec::new();
        for class in self.classes(events) {
            let Some(index) = class.events.iter().find(|index| is_recovery(&events[**index])) else { continue };
            points.extend(self.points(events, &class, *index, Round::Pair));
        }
        points.extend(self.requests().iter().flat_map(|requests| requests.pair_points(&first.group, began_ns)));
        points.into_iter().map(|second| second.preceded_by(first)).collect()
    }

    /// Returns a sentence for each kind of point that the plan leaves out.
    pub fn untested(&self, events: &[ProtocolEvent]) -> Vec<String> {
        let mut notes = Vec::new();
        for process in self.application.processes.iter().filter(|it| it.role != Role::Helper && !it.is_simple_load()) {
            let name = &process.name;
            let has_calls = self
                .flow
                .iter()
                .flat_map(|flow| &flow.calls)
                .any(|it| [&it.client.group, &it.server.group].contains(&name));
            if process.role == Role::Job {
                notes.push(format!("{name}, because it is a job"));
            } else if process.faults == Some(false) {
                notes.push(format!("{name}, because it has `faults = false`"));
            } else if !events.iter().any(|event| event.group == *name) {
                let note = format!("{name} published and received nothing over AMQP, so no fault was aimed at it");
                notes.extend((!has_calls).then_some(note));
            } else if process.restart == Restart::Never {
                notes.push(format!("{name} was not crashed or stopped, because it has no `restart` policy"));
            }
        }
        let mut of_requests = self.requests().map_or_else(|| vec![self.untested_servers()], |it| it.untested());
        of_requests.retain(|note| !notes.contains(note));
        notes.append(&mut of_requests);
        if self.flow.is_some() {
            notes.push(
                "connections over Unix sockets, and to servers that are not among the `[[processes]]`".to_owned(),
            );
        }
        let deliveries = self.classes(events).into_iter().map(|class| class.events[class.steady_position()]);
        let unseen: BTreeSet<&str> = deliveries
            .filter(|index| events[*index].kind == MessageCounter::Delivered)
            .filter(|index| !self.sees_writes(&events[*index].group, None))
            .filter(|index| !(1..=FSYNC_DELAYS_MAX).contains(&self.fsync_delays(events, *index).len()))
            .map(|index| &*events[index].group)
            .collect();
        if !unseen.is_empty() {
            let names = Vec::from_iter(unseen).join(", ");
            notes.push(format!(
                "a crash between each two writes of {names}, because Ferret saw no fsync for a message, or too many"
            ));
        }
        if events.iter().any(is_control_event) {
            notes.push("most of Celery's control traffic: events, gossip and remote control".to_owned());
        }
        if !self.can_kill_nodes {
            notes.push("no node was killed, because that needs `--kill` and `--start`".to_owned());
        }
        if self.application.checks.is_empty() {
            let has_calls = self.flow.is_some_and(|flow| !flow.calls.is_empty());
            let unseen = if has_calls {
                "wrong values, lost assignments in Redis and messages that were never published are not seen"
            } else {
                "lost or repeated work inside a process is not seen, nor a message that was never published"
            };
            notes.insert(0, format!("the scenario has no `[[checks]]`, so {unseen}"));
        }
        notes
    }

    pub(super) fn requests(&self) -> Option<RequestPlanner<'_>> {
        self.flow.map(|flow| RequestPlanner { application: self.application, flow })
    }

    /// Returns whether Ferret sees the group's writes to this server, or to any, and may aim faults at them.
    fn sees_writes(&self, group: &str, server: Option<&str>) -> bool {
        self.requests().is_some_and(|requests| requests.sees_writes(group, server))
    }

    /// Returns the classes that are not control traffic.
    pub(super) fn classes(&self, events: &[ProtocolEvent]) -> Vec<Class> {
        let mut all = classes(events, &self.flow.map(|flow| behaviours(flow, events)).unwrap_or_default());
        all.retain(|class| !is_control_event(&events[class.events[0]]));
        all
    }

    /// Returns whether the handler of the event with this index makes writes at which it is crashed.
    fn is_crashed_at_writes(&self, event: &ProtocolEvent, index: usize) -> bool {
        let Some(flow) = self.flow else { return false };
        let Some(number) = flow.event_messages.get(index).copied().flatten() else { return false };
        let work = match event.kind {
            MessageCounter::Published | MessageCounter::Confirmed => flow.messages[number].work,
            MessageCounter::Delivered | MessageCounter::Acked => flow.works.iter().position(|work| {
                let has_message = matches!(work.origin, Origin::Delivery { message, .. } if message == Some(number));
                has_message && work.peer.process == event.process
            }),
        };

        let mut writes =
            flow.calls.iter().filter(|call| call.work == work && call.is_write() && !call.is_bookkeeping());
        work.is_some() && writes.any(|call| self.sees_writes(&event.group, Some(&call.server.group)))
    }

    /// Returns whether the events make a failure of the probe likely: a crash loses a message with an automatic ack,
    /// and a lost ack repeats a write.
    fn suggests(&self, probe: &Probe, events: &[ProtocolEvent], index: usize) -> bool {
        let event = &events[index];
        match (probe.kind, probe.column) {
            (MessageCounter::Delivered, PointFault::KillAfter) => {
                let is_ack =
                    |other: &ProtocolEvent| other.kind == MessageCounter::Acked && other.queues == event.queues;
                !events.iter().any(is_ack)
            }
            (MessageCounter::Acked, PointFault::LoseAck) => {
                self.is_crashed_at_writes(event, index) || self.fsyncs.iter().any(|(_, name)| *name == event.process)
            }
            _ => false,
        }
    }

    /// Describes the helpers and the other servers that the processes may use, for a run without links.
    fn untested_servers(&self) -> String {
        let helpers = self.application.processes.iter().filter(|process| process.role == Role::Helper);
        let names: Vec<&str> = helpers.map(|helper| helper.name.as_str()).collect();
        let others = "connections that do not use AMQP, such as to a database, because links are switched off";
        match names[..] {
            [] => others.to_owned(),
            [name] => format!("the helper {name}, and {others}"),
            _ => format!("the helpers {}, and {others}", names.join(", ")),
        }
    }

    /// Returns the milliseconds from an event to the start and the end of each fsync in the work that follows it. The
    /// fsyncs of helpers count too, because a database commits for its clients. A client whose writes Ferret sees is
    /// crashed at those instead.
    fn fsync_delays(&self, events: &[ProtocolEvent], index: usize) -> BTreeSet<u64> {
        let event = &events[index];
        let work = working_time(events, index);
        let helpers = self.application.processes.iter().filter(|process| process.role == Role::Helper);
        let helpers = helpers.filter(|helper| !self.sees_writes(&event.group, Some(&helper.name)));
        let writers: Vec<String> =
            helpers.flat_map(|helper| helper.instances()).chain([event.process.clone()]).collect();
        let own = self.fsyncs.iter().filter(|(_, process)| writers.contains(process));
        let starts = own.filter_map(|(at, _)| at.checked_sub(event.at_ns)).map(Duration::from_nanos);
        let starts = starts.filter(|start| *start < work).map(|start| start.as_millis() as u64);
        starts.flat_map(|start| [start.max(1), start + 1]).collect::<BTreeSet<_>>()
    }

    pub(super) fn points(&self, events: &[ProtocolEvent], class: &Class, index: usize, round: Round) -> Vec<Point> {
        let event @ ProtocolEvent { group, .. } = &events[index];
        let process = self.application.processes.iter().find(|it| it.name == *group && it.role != Role::Helper);
        let Some(process) = process.filter(|it| it.faults != Some(false)) else { return Vec::new() };
        let is_possible = |probe: &Probe| match probe.fault {
            None => self.can_kill_nodes,
            Some(ProcessFault::Kill | ProcessFault::Stop) => process.restart != Restart::Never,
            Some(ProcessFault::Nack) => {
                events.iter().any(|it| it.kind == MessageCounter::Confirmed && it.group == *group)
            }
            Some(_) => true,
        };

        let mut points = Vec::new();
        for (number, probe) in PROBES.iter().enumerate() {
            let fits_event = probe.kind == event.kind && (probe.is_common || round == Round::Typical);
            if !fits_event || !is_possible(probe) {
                continue;
            }

            let trigger = ProtocolTrigger { moment: probe.moment, ..class.trigger_at(events, index) };
            let action = match probe.fault {
                Some(fault) => ProcessAction::new(fault, group).into(),
                None => AimedAction::KillNode(event.node),
            };
            let step = AimedStep::new(ApplicationTrigger::Message(trigger.clone()), action);

            let work = working_time(events, index).as_millis() as u64;
            let mut delays =
                probe.quarters.iter().map(|quarters| (work * quarters).div_ceil(4)).collect::<BTreeSet<_>>();
            let at_fsyncs = if probe.follows_fsyncs { self.fsync_delays(events, index) } else { BTreeSet::new() };
            delays.extend(at_fsyncs.iter().step_by(at_fsyncs.len().div_ceil(FSYNC_DELAYS_MAX).max(1)));

            // A crash between two effects leaves the same state as one just after the first of them.
            let is_covered = probe.column == PointFault::KillLater && self.is_crashed_at_writes(event, index);

            for millis in delays {
                let round = if is_covered && !at_fsyncs.contains(&millis) { Round::Similar } else { round };
                let delay = (millis > 0).then(|| Duration::from_millis(millis));
                points.push(Point {
                    steps: vec![AimedStep { delay, lasts: probe.lasts, ..step.clone() }],
                    event: format!("{group} {}", class.predicate),
                    condition: (probe.condition)(group, &class.predicate),
                    group: group.clone(),
                    row: class.events[0],
                    subject: event.kind.noun().to_owned(),
                    fault: probe.column,
                    rank: 10 * number,
                    round,
                    request: None,
                    follow_up: None,
                    broker_faults: Vec::new(),
                    site: Some(EventSite {
                        trigger: trigger.clone(),
                        route: class.route.clone(),
                        fault: probe.fault,
                        is_common: probe.is_common,
                        is_suggested: self.suggests(probe, events, index),
                    }),
                });
            }
        }
        points
    }
}

/// Returns whether no other class of its process, kind and queue has more events.
fn is_largest(class: &Class, all: &[Class], events: &[ProtocolEvent]) -> bool {
    let event = &events[class.events[0]];
    let peers = all.iter().filter(|other| {
        let first = &events[other.events[0]];
        first.group == event.group && first.kind == event.kind && other.route.queue == class.route.queue
    });
    peers.rev().max_by_key(|other| other.events.len()).is_some_and(|largest| largest.events == class.events)
}

/// Returns the time from an event until its process next publishes or acks, or else until its next event.
pub(super) fn working_time(events: &[ProtocolEvent], index: usize) -> Duration {
    let event = &events[index];
    let unknown = Duration::from_millis(20);
    let mut later = events[index + 1..]
        .iter()
        .filter(|later| later.process == event.process && later.at_ns > event.at_ns && !is_control_event(later));
    let sent = later.clone().find(|later| matches!(later.kind, MessageCounter::Published | MessageCounter::Acked));
    let time = sent.or(later.next()).map_or(unknown, |next| Duration::from_nanos(next.at_ns - event.at_ns));
    time.max(Duration::from_millis(1))
}

/// Returns the classes in the order of their first events.
fn classes(events: &[ProtocolEvent], behaviours: &[Behaviour]) -> Vec<Class> {
    let address_of =
        |event: &ProtocolEvent| event.address.as_ref().map(|(exchange, key)| (pattern(exchange), pattern(key)));
    let mut addresses: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for event in events {
        addresses.entry((&event.group, event.kind)).or_default().insert(address_of(event));
    }
    let mut classes: BTreeMap<_, Class> = BTreeMap::new();
    for (index, event) in events.iter().enumerate() {
        let is_consuming = matches!(event.kind, MessageCounter::Delivered | MessageCounter::Acked);
        let queue = event.queues.first().filter(|_| is_consuming).map(|queue| pattern(queue));
        let count = addresses[&(&event.group, event.kind)].len();
        let address =
            address_of(event).map(|(exchange, key)| (exchange, if count > KEYS_MAX { "*".to_owned() } else { key }));
        let behaviour = behaviours.get(index).cloned().unwrap_or_default();
        let key = (&event.group, event.kind, queue.clone(), address.clone(), event.redelivered, behaviour.clone());
        let class = classes.entry(key);
        let new = || {
            let mut trigger = ProtocolTrigger::after(event.kind, 1);
            let filter = &mut trigger.filter;
            let is_literal = |name: &String| !name.contains('*');
            let (exchange, key) = address.clone().filter(|_| count > 1).unzip();
            filter.process = Some(event.group.clone());
            filter.redelivered = event.redelivered.then_some(true);
            [filter.queue, filter.exchange, filter.key] =
                [queue.clone(), exchange, key].map(|it| it.filter(is_literal));
            let route = Route { queue: queue.clone(), address: address.clone() };
            let predicate = predicate(event, &route, &behaviour, count > 1);
            Class { trigger, route, predicate, events: Vec::new() }
        };
        class.or_insert_with(new).events.push(index);
    }
    let mut classes: Vec<Class> = classes.into_values().collect();
    classes.sort_by_key(|class| class.events[0]);
    classes
}

fn predicate(event: &ProtocolEvent, route: &Route, behaviour: &Behaviour, names_key: bool) -> String {
    let (exchange, key) = route.address.clone().unwrap_or_default();
    let queue = route.queue.as_deref().unwrap_or("a queue");
    let shows_key = names_key && !exchange.is_empty() && !key.is_empty();
    let detail = if shows_key { format!(" ({key})") } else { String::new() };
    let target = if exchange.is_empty() { key } else { exchange };
    let name = behaviour.message.as_deref();
    let message = match (name, event.redelivered) {
        (Some(name), false) => name.to_owned(),
        (None, false) => "a message".to_owned(),
        (name, true) => format!("a redelivered {}", name.unwrap_or("message")),
    };
    let named = |before: &str| name.map(|name| format!("{before} {name}")).unwrap_or_default();
    let path = &behaviour.path;
    match event.kind {
        MessageCounter::Published => format!("publishes{} to {target}{detail}{path}", named("")),
        MessageCounter::Confirmed => format!("gets a confirm{} from {target}{detail}{path}", named(" for")),
        MessageCounter::Delivered => format!("receives {message} from {queue}{detail}{path}"),
        MessageCounter::Acked => format!("acks {message} from {queue}{detail}{path}"),
    }
}
