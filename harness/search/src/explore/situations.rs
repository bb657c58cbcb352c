//! Plans the long and the combined faults of an exploration.
//!
//! They test how a client recovers, which is the same code for all its messages. So each process gets them once as a
//! consumer and once as a publisher, in its largest class of events. Some are planned from the run of a simpler point.
//!
//! If a process has two clients in one role, only one is aimed at. Most situations cut all its connections, and so
//! reach both.
//!
//! A stale delivery tag is exposed by a crash after the suspect ack. Continuing the numbering on the new channel was
//! rejected: RabbitMQ never does that, and a client that drops unknown tags would hide its mistake.

mod power_loss;
mod servers;
mod shared;

use std::{collections::BTreeSet, time::Duration};

use ferret_record::{PointFault, traffic::Traffic};
use ferret_scenario::{
    MessageCounter::{self, Acked, Confirmed, Delivered, Published},
    application::{
        AimedStep, ApplicationTrigger, FrameEvent, FrameTrigger, LinkFault, Moment, Process, ProcessAction,
        ProcessFault::{self, *},
        ProtocolEvent, ProtocolTrigger, Restart, Role, Situation,
    },
    faults::format_duration,
};

pub use self::shared::Failover;
use super::{
    planner::{Class, Planner, working_time},
    point::{EventSite, Point, Round},
};

/// The rows of situations follow those of events, and precede those of requests.
const FIRST_ROW: usize = usize::MAX / 4;

/// Longer than the retries and the timeouts that most clients have by default.
const OUTAGE: Duration = Duration::from_secs(30);
const LONG_OUTAGE: Duration = Duration::from_secs(300);
/// Longer than two of the usual intervals between attempts to reconnect.
const RECONNECT: Duration = Duration::from_secs(12);
/// The time that a client gets to notice a dead connection: three of the default heartbeat intervals.
const DETECTION: Duration = Duration::from_secs(180);
/// Some clients give up only after more than three of the default heartbeat intervals.
const SILENCE: Duration = Duration::from_secs(240);
const NACKS: Duration = Duration::from_secs(3);
/// The time from the first fault of a point to its cut.
const CUT_DELAY: Duration = Duration::from_millis(500);
/// In real time, a fault that lasts at least this long is left out.
const REAL_TIME_MAX: Duration = OUTAGE;
/// A process is crashed after at most this many acks whose tag may be stale.
const STALE_ACKS_MAX: usize = 2;

/// The points that are planned from the run of another one.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum FollowUp {
    Points(Vec<Point>),
    /// A cut at the frames of the reconnect, and just after it. The point has everything but that step.
    SecondCuts(Box<Point>),
    /// A crash after each ack that may have had the tag of an earlier channel.
    StaleAcks,
}

impl FollowUp {
    fn later(points: impl IntoIterator<Item = Option<Point>>) -> Self {
        Self::Points(points.into_iter().flatten().map(|point| Point { round: Round::FollowUp, ..point }).collect())
    }
}

/// The events of one run.
#[derive(Clone, Copy)]
pub struct Observed<'a> {
    pub events: &'a [ProtocolEvent],
    pub frames: &'a [FrameEvent],
    pub traffic: &'a Traffic,
}

pub struct SituationPlanner<'a> {
    pub planner: &'a Planner<'a>,
    /// The run without faults.
    pub baseline: Observed<'a>,
    /// The duration of the load. A step's delay must be shorter.
    pub load: Duration,
    pub has_virtual_time: bool,
    pub failover: Failover,
    /// For each file that was written in that run, the commands that had it open for writing.
    pub file_writers: &'a ferret_analysis::outcome::FileWriters,
}

/// A process in one role, and the event at which its situations begin.
#[derive(Clone, Copy)]
struct Anchor<'a> {
    process: &'a Process,
    class: &'a Class,
    index: usize,
    row: usize,
}

/// One step of a situation.
struct Fault {
    action: ProcessAction,
    delay: Duration,
    lasts: Option<Duration>,
}

impl Anchor<'_> {
    fn fault(&self, fault: ProcessFault) -> Fault {
        Fault { action: ProcessAction::new(fault, &self.process.name), delay: Duration::ZERO, lasts: None }
    }
}

impl Fault {
    fn lasting(self, lasts: Duration) -> Self {
        Self { lasts: Some(lasts), ..self }
    }

    fn after(self, delay: Duration) -> Self {
        Self { delay, ..self }
    }
}

impl SituationPlanner<'_> {
    /// Adds the situations to the `points` of single faults. Returns a sentence for each that is left out.
    pub fn extend(&self, points: &mut Vec<Point>) -> Vec<String> {
        let application = self.planner.application;
        let events = self.baseline.events;
        let classes = self.planner.classes(events);
        let mut rows = FIRST_ROW..;
        let mut planned = Vec::new();
        let mut anchors = Vec::new();
        let mut notes = Vec::new();
        for process in application.processes.iter().filter(|it| it.role != Role::Helper && it.faults != Some(false)) {
            for kind in [Delivered, Published] {
                let is_own = |class: &&Class| {
                    let event = &events[class.events[0]];
                    event.group == process.name && event.kind == kind
                };
                let Some(class) = classes.iter().rev().filter(is_own).max_by_key(|it| it.events.len()) else {
                    continue;
                };
                let index = class.events[class.steady_position()];
                let anchor = Anchor { process, class, index, row: rows.next().unwrap_or_default() };
                planned.extend(self.of_connection(anchor));
                if !anchors.iter().any(|other: &Anchor<'_>| other.process.name == process.name) {
                    planned.push(self.half_open(anchor));
                }
                anchors.push(anchor);
                planned.extend(if kind == Delivered { self.of_consumer(anchor) } else { self.of_publisher(anchor) });
                planned.extend(self.power_losses(anchor, &classes));
                self.add_second_cuts(anchor, points);
                notes.extend(
                    self.gaps(process, kind).into_iter().filter(|note| !notes.contains(note)).collect::<Vec<_>>(),
                );
            }
        }

        planned.extend(self.server_outages(&mut rows, &mut notes));
        if !anchors.is_empty() {
            planned.extend(self.node_outages(&anchors, rows.start, &mut notes));
            planned.push(self.old_connections(rows.start, &mut notes));
        }

        notes.extend(self.spared_machines());
        if !planned.is_empty() && !self.has_virtual_time {
            notes.push(format!(
                "faults of {} or longer, and slow jobs that make no request. They need virtual time",
                format_duration(REAL_TIME_MAX)
            ));
        }
        if !application.unexplored.is_empty() {
            let excluded = self.excluded();
            let names = Vec::from_iter(excluded.iter().map(|situation| situation.name()));
            notes.push(format!("{}, because of `unexplored`", names.join(", ")));
        }
        points.extend(planned.into_iter().flatten());
        notes
    }

    /// Returns the situations of `unexplored`, and those that include one of them.
    fn excluded(&self) -> BTreeSet<Situation> {
        let mut excluded = self.planner.application.unexplored.clone();
        if excluded.contains(&Situation::Outage) {
            excluded.extend([Situation::LongOutage, Situation::OldConnection]);
        }
        if excluded.contains(&Situation::ServerDown) {
            excluded.insert(Situation::LongServerDown);
        }
        excluded
    }

    /// Returns a sentence for each kind of situation that the process cannot get in this role.
    fn gaps(&self, process: &Process, kind: MessageCounter) -> Vec<String> {
        let name = &process.name;
        let mut notes = Vec::new();
        if process.role == Role::Load {
            let half = format_duration(self.load / 2);
            notes.push(format!("faults of {name} that last for {half} or longer, because it stops with the load"));
        }
        if kind == Delivered && process.restart != Restart::Never && self.may_serve(process) {
            notes.push(format!("a deploy of {name}, because it may serve requests, and would get another port"));
        }
        notes
    }

    fn may_serve(&self, process: &Process) -> bool {
        self.planner.flow.is_none_or(|flow| flow.calls.iter().any(|call| call.server.group == process.name))
    }

    fn of_connection(&self, anchor: Anchor<'_>) -> Vec<Option<Point>> {
        let outage = |situation, lasts| {
            let what = format!("the broker is unreachable for {}", format_duration(lasts));
            self.point(anchor, situation, &what, [anchor.fault(Refuse).lasting(lasts)])
        };
        let follow_up = Some(FollowUp::later([outage(Situation::LongOutage, LONG_OUTAGE)]));
        let balancer = format!("a load balancer closes each connection for {}", format_duration(RECONNECT));
        let silence = format!("no data passes for {}", format_duration(SILENCE));
        let forgotten = "the network forgets the connection as soon as it is idle";
        vec![
            outage(Situation::Outage, OUTAGE).map(|point| Point { follow_up, ..point }),
            self.point(anchor, Situation::Silence, &silence, [anchor.fault(BlackHole).lasting(SILENCE)]),
            self.point(anchor, Situation::Balancer, &balancer, [anchor.fault(CloseOnAccept).lasting(RECONNECT)]),
            self.point(anchor, Situation::Forgotten, forgotten, [anchor.fault(Forget).lasting(DETECTION)]),
            self.without_dns(anchor),
        ]
    }

    /// It cuts all connections of the process, so one role is enough.
    fn half_open(&self, anchor: Anchor<'_>) -> Option<Point> {
        let what = "its connection breaks while the broker keeps it open";
        self.point(anchor, Situation::HalfOpen, what, [anchor.fault(ClientReset).lasting(DETECTION)])
    }

    /// A failed lookup is another error than a refused connection, and many clients do not retry after it.
    fn without_dns(&self, anchor: Anchor<'_>) -> Option<Point> {
        self.baseline.frames.iter().find(|frame| frame.group == anchor.process.name && frame.uses_host_name)?;
        let what = format!("the connection breaks while no host name resolves for {}", format_duration(RECONNECT));
        self.point(anchor, Situation::NoDns, &what, [anchor.fault(FailDns).lasting(RECONNECT), anchor.fault(Reset)])
    }

    fn of_publisher(&self, anchor: Anchor<'_>) -> Vec<Option<Point>> {
        let block = || anchor.fault(Block);
        let long_block = format!("the broker blocks the connection for {}", format_duration(OUTAGE));
        let blocked_cut = [block().lasting(4 * CUT_DELAY), anchor.fault(Reset).after(CUT_DELAY)];
        let mut points = vec![
            self.point(anchor, Situation::LongBlock, &long_block, [block().lasting(OUTAGE)]),
            self.point(anchor, Situation::BlockedCut, "the connection is blocked and then breaks", blocked_cut),
        ];
        if self.first(anchor, Confirmed).is_none() {
            return points;
        }
        let nacks = format!("the broker nacks every publish for {}", format_duration(NACKS));
        points.push(self.point(anchor, Situation::LongNack, &nacks, [anchor.fault(Nack).lasting(NACKS)]));
        let withheld = format!("the broker withholds one confirm for {}", format_duration(LONG_OUTAGE));
        points.push(self.point(
            anchor,
            Situation::NoConfirm,
            &withheld,
            [anchor.fault(DelayPublish).lasting(LONG_OUTAGE)],
        ));
        if let Some((index, gap)) = self.overtaken_publish(anchor) {
            let anchor = Anchor { index, ..anchor };
            let delay = || anchor.fault(DelayPublish).lasting(gap + CUT_DELAY);
            let what = "a later publish to another queue is confirmed first";
            points.push(self.point(anchor, Situation::SlowQueue, what, [delay()]));
            let cut = anchor.fault(Reset).after(gap + CUT_DELAY / 5);
            let what = format!("{what} and the connection then breaks");
            points.push(self.point(anchor, Situation::SlowQueue, &what, [delay(), cut]));
        }
        points
    }

    /// Returns a publish of the anchor's class that is soon followed by one to another address, and the time between.
    fn overtaken_publish(&self, anchor: Anchor<'_>) -> Option<(usize, Duration)> {
        let events = self.baseline.events;
        let (early, late) = anchor.class.events.split_at(anchor.class.steady_position());
        late.iter().chain(early).find_map(|&index| {
            let publish = &events[index];
            let is_next = |it: &&ProtocolEvent| it.process == publish.process && it.kind == Published;
            let next = events[index + 1..].iter().find(is_next).filter(|next| next.address != publish.address)?;
            let gap = Duration::from_millis((next.at_ns - publish.at_ns).div_ceil(1_000_000));
            (gap <= CUT_DELAY).then_some((index, gap))
        })
    }

    fn of_consumer(&self, anchor: Anchor<'_>) -> Vec<Option<Point>> {
        let mut points = self.slow_jobs(anchor);
        if anchor.process.restart != Restart::Never && !self.may_serve(anchor.process) {
            let half_of_work = (working_time(self.baseline.events, anchor.index).as_millis() as u64).div_ceil(2);
            let deploy = anchor.fault(Deploy).after(Duration::from_millis(half_of_work));
            points.push(self.point(
                anchor,
                Situation::Deploy,
                "a new process starts as the old gets SIGTERM",
                [deploy],
            ));
            let first = Anchor { index: anchor.class.events[0], ..anchor };
            let overlap = anchor.fault(Deploy).lasting(4 * CUT_DELAY);
            points.push(self.point(first, Situation::Deploy, "a new process works beside the old one", [overlap]));
        }
        points
    }

    /// A job is slowed at its first request to a server, or else at its first change of a file.
    fn slow_jobs(&self, anchor: Anchor<'_>) -> Vec<Option<Point>> {
        let name = &anchor.process.name;
        let server = self.planner.requests().and_then(|requests| requests.server_of_handlers(name).map(str::to_owned));
        let action = match server {
            Some(server) => ProcessAction::on_link(LinkFault::Hold, name, &server),
            None if self.has_virtual_time => ProcessAction::new(DiskStall, name),
            None => return Vec::new(),
        };
        let slow = |lasts| Fault { action: action.clone(), delay: Duration::ZERO, lasts: Some(lasts) };
        // After an ack, a new channel gives the same messages other tags. A low tag is likely to be used again.
        let first_ack = self.first(anchor, Acked);
        let early = anchor.class.events.iter().copied().find(|index| Some(*index) > first_ack);
        let anchor = Anchor { index: early.unwrap_or(anchor.index), ..anchor };
        let point = |what, faults: Vec<Fault>| self.point(anchor, Situation::SlowJob, what, faults);

        let cut = anchor.fault(Reset).after(CUT_DELAY);
        let may_crash = anchor.process.restart != Restart::Never;
        let follow_up = may_crash.then_some(FollowUp::StaleAcks);
        let reconnect = point("the job outlasts a reconnect", vec![slow(RECONNECT), cut]);
        let mut points = vec![reconnect.map(|point| Point { follow_up, ..point })];
        if first_ack.is_some() {
            let timeout = anchor.fault(ConsumerTimeout).after(CUT_DELAY);
            points.push(point("the job outlasts the consumer timeout", vec![slow(RECONNECT), timeout]));
        }
        let instances = anchor.process.instances();
        let own = self.baseline.traffic.connections.iter().filter(|it| instances.contains(&it.process));
        let interval = own.filter(|it| !it.received_from.is_empty()).map(|it| it.heartbeat_ns).max().unwrap_or(0);
        if interval > 0 {
            points.push(point("the job outlasts three heartbeats", vec![slow(3 * Duration::from_nanos(interval))]));
        }
        points
    }

    /// Makes the plain cut at the anchor's event the start of the second cuts.
    fn add_second_cuts(&self, anchor: Anchor<'_>, points: &mut [Point]) {
        let Some(first_cut) = self.point(anchor, Situation::SecondCut, "the connection breaks", [anchor.fault(Reset)])
        else {
            return;
        };
        if let Some(plain) = points.iter_mut().find(|point| point.steps == first_cut.steps) {
            plain.follow_up = Some(FollowUp::SecondCuts(Box::new(first_cut)));
        }
    }

    /// Returns the index of the process's first event of this kind.
    fn first(&self, anchor: Anchor<'_>, kind: MessageCounter) -> Option<usize> {
        self.baseline.events.iter().position(|event| event.group == anchor.process.name && event.kind == kind)
    }

    /// Returns `None` if the scenario excludes the situation, or if it would take too long.
    fn point(
        &self,
        Anchor { process, class, index, row }: Anchor<'_>,
        situation: Situation,
        what: &str,
        faults: impl IntoIterator<Item = Fault>,
    ) -> Option<Point> {
        let faults = Vec::from_iter(faults);
        let outlasts_process = process.role == Role::Load && faults.iter().any(|it| it.lasts >= Some(self.load / 2));
        if outlasts_process {
            return None;
        }

        let trigger = class.trigger_at(self.baseline.events, index);
        let is_publisher = trigger.kind == Published;
        let step = |Fault { action, delay, lasts }: &Fault| {
            let delay = (*delay).min(self.load / 2);
            let is_delayed = delay.as_millis() > 0;
            let is_before = is_publisher && !is_delayed && !matches!(action.fault, Forget | PowerLoss);
            let moment = if is_before { Moment::Before } else { Moment::After };
            AimedStep {
                trigger: ApplicationTrigger::Message(ProtocolTrigger { moment, ..trigger.clone() }),
                delay: is_delayed.then_some(delay),
                action: action.clone().into(),
                lasts: *lasts,
                outlasts_load: lasts.is_some(),
                max_retries: None,
            }
        };

        let name = &process.name;
        let role = if is_publisher { "publisher" } else { "consumer" };
        let fault = faults.last().map(|fault| fault.action.fault);
        let point = self.unnamed_point(situation, name, row, faults.iter().map(step).collect())?;
        Some(Point {
            event: format!("{name} as a {role}"),
            condition: format!("{name} {} and {what}", class.predicate),
            subject: role.to_owned(),
            site: Some(EventSite { trigger, route: class.route.clone(), fault, is_common: false, is_suggested: false }),
            ..point
        })
    }

    /// Returns a point without its texts, unless the scenario excludes the situation or it needs virtual time.
    fn unnamed_point(&self, situation: Situation, group: &str, row: usize, steps: Vec<AimedStep>) -> Option<Point> {
        let is_too_long = !self.has_virtual_time && steps.iter().any(|step| step.lasts >= Some(REAL_TIME_MAX));
        if is_too_long || self.excluded().contains(&situation) {
            return None;
        }

        Some(Point {
            steps,
            event: String::new(),
            condition: String::new(),
            group: group.to_owned(),
            row,
            subject: String::new(),
            fault: PointFault::Situation(situation),
            rank: rank(situation),
            round: Round::Typical,
            request: None,
            follow_up: None,
            broker_faults: Vec::new(),
            site: None,
        })
    }
}

/// Places a situation among the single faults, whose ranks are the multiples of 10 up to 170.
fn rank(situation: Situation) -> usize {
    match situation {
        Situation::BlockedCut => 55,
        Situation::SlowJob => 56,
        Situation::Outage | Situation::LongOutage => 75,
        Situation::SecondCut | Situation::Balancer | Situation::NoDns => 76,
        Situation::LongNack | Situation::SlowQueue | Situation::NoConfirm => 95,
        Situation::Forgotten | Situation::Silence => 96,
        Situation::LongBlock | Situation::Deploy => 155,
        Situation::PowerLoss => 25,
        Situation::ServerDown | Situation::HalfOpen => 77,
        Situation::LongServerDown | Situation::ServerErrors | Situation::NodeDown | Situation::OldConnection => 156,
    }
}

impl Point {
    /// Returns the points that are planned from this one's run, which has passed. Its fault began at `began_ns`.
    pub fn follow_ups(&self, run: Observed<'_>, began_ns: u64) -> Vec<Self> {
        match &self.follow_up {
            None => Vec::new(),
            Some(FollowUp::Points(points)) => points.clone(),
            Some(FollowUp::SecondCuts(first_cut)) => [
                first_cut.second_cuts(run.frames, began_ns),
                Vec::from_iter(first_cut.cut_at_first_use(run.events, began_ns)),
            ]
            .concat(),
            Some(FollowUp::StaleAcks) => self.crashes_after_stale_acks(run),
        }
    }

    /// Returns whether the point crashes a process after an ack whose tag may be that of an earlier channel.
    pub(super) fn tests_stale_tag(&self) -> bool {
        self.situation() == Some(Situation::SlowJob) && self.round == Round::FollowUp
    }

    /// Cuts the reconnect at the first and at the last frame of each name.
    fn second_cuts(&self, frames: &[FrameEvent], began_ns: u64) -> Vec<Self> {
        let own = Vec::from_iter(frames.iter().filter(|frame| frame.group == self.group));
        let before = own.partition_point(|frame| frame.at_ns <= began_ns);
        let mut chosen = BTreeSet::new();
        for name in BTreeSet::from_iter(own[before..].iter().map(|frame| frame.name)) {
            let mut positions = (before..own.len()).filter(|position| own[*position].name == name);
            chosen.extend(positions.next().into_iter().chain(positions.next_back()));
        }
        let cut = |position: usize| {
            let name = own[position].name;
            let nth = own[..=position].iter().filter(|frame| frame.name == name).count() as u64;
            let process = Some(self.group.clone());
            let trigger = FrameTrigger { moment: Moment::Before, nth, process, name: Some(name.to_owned()) };
            self.followed_by(
                ApplicationTrigger::Frame(trigger),
                Reset,
                &format!("again as it reconnects, just before {name}"),
            )
        };
        chosen.into_iter().map(cut).collect()
    }

    /// Cuts the new connection at its first publish or delivery. That finds a channel which has lost its settings.
    fn cut_at_first_use(&self, events: &[ProtocolEvent], began_ns: u64) -> Option<Self> {
        let kind = self.site.as_ref()?.trigger.kind;
        let mut own = events.iter().filter(|event| event.group == self.group && event.kind == kind);
        let earlier = own.position(|event| event.at_ns > began_ns)?;
        let moment = if kind == Published { Moment::Before } else { Moment::After };
        let mut trigger = ProtocolTrigger { moment, ..ProtocolTrigger::after(kind, earlier as u64 + 1) };
        trigger.filter.process = Some(self.group.clone());
        Some(self.followed_by(
            ApplicationTrigger::Message(trigger),
            Reset,
            &format!("again at the next {}", kind.noun()),
        ))
    }

    fn crashes_after_stale_acks(&self, Observed { events, traffic, .. }: Observed<'_>) -> Vec<Self> {
        let deliveries = traffic.messages.iter().flat_map(|message| &message.deliveries);
        let acks = || events.iter().filter(|event| event.group == self.group && event.kind == Acked);
        let suspects = deliveries.filter(|delivery| delivery.earlier_holder.is_some()).filter_map(|it| it.acked_ns);
        let numbers: BTreeSet<usize> = suspects.map(|at| acks().filter(|ack| ack.at_ns <= at).count()).collect();
        let crash = |nth: usize| {
            let mut trigger = ProtocolTrigger::after(Acked, nth as u64);
            trigger.filter.process = Some(self.group.clone());
            self.followed_by(
                ApplicationTrigger::Message(trigger),
                Kill,
                &format!("{} crashes just after a later ack", self.group),
            )
        };
        numbers.into_iter().filter(|nth| *nth > 0).take(STALE_ACKS_MAX).map(crash).collect()
    }

    /// Returns this point with one more step.
    fn followed_by(&self, trigger: ApplicationTrigger, fault: ProcessFault, what: &str) -> Self {
        let mut point = Self { round: Round::FollowUp, follow_up: None, ..self.clone() };
        point.steps.push(AimedStep::new(trigger, ProcessAction::new(fault, &self.group)));
        point.condition += &format!(", and {what}");
        point.site.iter_mut().for_each(|site| site.fault = Some(fault));
        point
    }
}
