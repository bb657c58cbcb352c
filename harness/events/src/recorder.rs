//! Records the history during a run, and tracks the progress counters that the running scenario needs.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeSet,
    time::Duration,
};

use warren_platform::{GroupId, NodeId, Observation};

use super::{
    Change, ChangeId, ChannelId, ClientId, Connection, Event, EventKind, History, MessageId, Nanos, PublishOutcome,
    QueueId, numbering::Numbering,
};

/// The only writer of a run's history. Shared by every client, fault and node of the simulation.
pub struct Recorder {
    /// Cleared when the history is finished, to break the reference cycle between the world and this recorder.
    world: RefCell<Option<WorldHooks>>,
    history: RefCell<History>,
    watch: OnceCell<Watcher>,
    /// The number of leading events whose order is final. New events are inserted after them.
    finalized: Cell<usize>,
    channels: Cell<u32>,
    channels_lost: Cell<u32>,
    has_observations: Cell<bool>,
    changes: Cell<u32>,
    /// The number of publish outcomes and deliveries so far.
    progress: Cell<u64>,
    milestones: Cell<Milestones>,
    /// Confirmed messages that no client has received yet.
    confirmed_unseen: RefCell<BTreeSet<MessageId>>,
    /// Publishes without an outcome that no client has received yet.
    open_unseen: RefCell<BTreeSet<MessageId>>,
    /// The messages that each queue has delivered since the final drain began. `None` before the drain.
    drained: RefCell<Option<BTreeSet<(QueueId, MessageId)>>>,
    numbering: RefCell<Numbering>,
    /// Set once a long run has handed over its earlier events.
    archive: OnceCell<Archive>,
}

/// A question about all events so far. The answer is a time to wait, of at most the given length.
pub type HistoryQuestion = fn(&History, Duration) -> Option<Duration>;

/// Puts the events that it has taken before the given ones, and answers the question.
type Archive = Box<dyn Fn(History, HistoryQuestion, Duration) -> Option<Duration>>;

type Watcher = Box<dyn Fn(&Event)>;

/// Callbacks from the recorder into the world.
struct WorldHooks {
    clock: Box<dyn Fn() -> Nanos>,
    /// Adds a client-side event to the trace hash. The simulated world traces observations itself.
    trace: Box<dyn Fn(&Event)>,
}

/// Whether the run has published a message, and whether its drain has ended.
#[derive(Clone, Copy, Debug, Default)]
pub struct Milestones {
    pub published: bool,
    pub drained: bool,
}

impl Recorder {
    pub fn start(history: History, clock: impl Fn() -> Nanos + 'static, trace: impl Fn(&Event) + 'static) -> Self {
        Self {
            world: RefCell::new(Some(WorldHooks { clock: Box::new(clock), trace: Box::new(trace) })),
            history: RefCell::new(history),
            watch: OnceCell::new(),
            finalized: Cell::new(0),
            channels: Cell::new(0),
            channels_lost: Cell::new(0),
            has_observations: Cell::new(false),
            changes: Cell::new(0),
            progress: Cell::new(0),
            milestones: Cell::default(),
            confirmed_unseen: RefCell::default(),
            open_unseen: RefCell::default(),
            drained: RefCell::default(),
            numbering: RefCell::default(),
            archive: OnceCell::new(),
        }
    }

    /// Records an event at the current time. Does nothing once the history is finished.
    pub fn record(&self, kind: impl Into<EventKind>) {
        let at = self.world.borrow().as_ref().map(|hooks| (hooks.clock)());
        if let Some(at) = at {
            self.record_at(at, kind);
        }
    }

    /// Records an event at `at`, the virtual time of the machine on which it happened.
    ///
    /// Machines run one after another, each for a whole tick. A packet arrives in the next tick at the earliest, so
    /// machines cannot affect each other within a tick. The events of one tick are therefore sorted by time, regardless
    /// of which machine ran first. This gives timestamps the resolution of timers (1 ms) instead of ticks.
    ///
    /// Events are never reordered across ticks or across run-wide events such as faults. Time never goes backwards in a
    /// history.
    pub fn record_at(&self, at: Nanos, kind: impl Into<EventKind>) {
        self.insert(at, kind.into());
    }

    fn insert(&self, at: Nanos, kind: EventKind) {
        match &kind {
            EventKind::Publish { message, .. } => drop(self.open_unseen.borrow_mut().insert(*message)),
            EventKind::PublishOutcome { message, outcome } => {
                let unseen = self.open_unseen.borrow_mut().remove(message);
                if unseen && *outcome == PublishOutcome::Confirmed {
                    self.confirmed_unseen.borrow_mut().insert(*message);
                }
            }
            EventKind::Deliver { queue, delivery, .. }
            | EventKind::GetReply { queue, delivery: Some(delivery), .. } => {
                if let Some(message) = delivery.message {
                    self.open_unseen.borrow_mut().remove(&message);
                    self.confirmed_unseen.borrow_mut().remove(&message);
                    self.numbering.borrow_mut().remove_received(message, *queue);
                    if let Some(drained) = self.drained.borrow_mut().as_mut() {
                        drained.insert((*queue, message));
                    }
                }
            }
            EventKind::Observed { observation: Observation::GroupOpened { group, queue }, .. } => {
                let known = self.history.borrow().queues.iter().position(|name| name == queue);
                if let Some(index) = known {
                    self.numbering.borrow_mut().open(*group, QueueId(index as u32));
                }
            }
            EventKind::DrainBegan => _ = self.drained.borrow_mut().get_or_insert_default(),
            _ => {}
        }
        self.update_progress(&kind);
        let mut history = self.history.borrow_mut();
        if is_barrier(&kind) {
            self.finalized.set(history.events.len());
        }
        let finalized = self.finalized.get();
        let position = if history.events.last().is_none_or(|last| last.at <= at) {
            history.events.len()
        } else {
            finalized + history.events[finalized..].partition_point(|other| other.at <= at)
        };
        // An event that is not stored must not change the time of one that is.
        let before = history.events[..position].iter().rfind(|other| other.kind.is_stored());
        let at = before.map_or(at, |before| before.at.max(at));
        let event = Event { at, kind };
        if event.kind.is_stored() && !matches!(event.kind, EventKind::Observed { .. }) {
            let world = self.world.borrow();
            world.as_ref().inspect(|hooks| (hooks.trace)(&event));
            if let Some(watch) = self.watch.get().filter(|_| !history.conditions.is_of_harmless_fault(&event.kind)) {
                watch(&event);
            }
        }
        if is_barrier(&event.kind) {
            self.finalized.set(position + 1);
        }
        history.events.insert(position, event);
    }

    /// Calls `watch` for each later event of a client, a fault or the run. It skips the events of harmless faults.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn watch(&self, watch: impl Fn(&Event) + 'static) {
        assert!(self.watch.set(Box::new(watch)).is_ok(), "a recorder has one watcher");
    }

    /// Adds a fact that became known during the run. It does not enter the trace hash.
    pub fn update_conditions(&self, update: impl FnOnce(&mut crate::conditions::Conditions)) {
        update(&mut self.history.borrow_mut().conditions);
    }

    /// Records that a replica of Warren has given `message` this number. It does not enter the trace hash.
    pub fn record_number(&self, group: GroupId, number: u64, message: MessageId) {
        self.numbering.borrow_mut().add(group, number, message);
    }

    /// Lets `archive` answer each later [question](Self::ask), because it has the events of [`Self::take_batch`].
    pub fn set_archive(&self, archive: impl Fn(History, HistoryQuestion, Duration) -> Option<Duration> + 'static) {
        _ = self.archive.set(Box::new(archive));
    }

    /// Answers a question about all events so far.
    pub fn ask(&self, question: HistoryQuestion, limit: Duration) -> Option<Duration> {
        let mut history = self.history.borrow_mut();
        let mut numbering = self.numbering.borrow_mut();

        // The set can be large, so the history only borrows it.
        std::mem::swap(&mut history.conditions.unreceived, &mut numbering.unreceived);
        let answer = match self.archive.get() {
            Some(archive) => archive(history.clone(), question, limit),
            None => question(&history, limit),
        };
        std::mem::swap(&mut history.conditions.unreceived, &mut numbering.unreceived);
        answer
    }

    /// Ends a tick. Later events are placed after all events recorded so far.
    pub fn end_tick(&self) {
        self.finalized.set(self.history.borrow().events.len());
    }

    /// Records that `client` opened a channel on a new connection to `node`. Returns the channel's id.
    pub fn channel_opened(&self, client: ClientId, node: NodeId) -> ChannelId {
        self.channel_on(client, node, Connection::New)
    }

    /// Records that `client` replaced a closed channel on the same connection. Returns the new channel's id.
    pub fn channel_reopened(&self, client: ClientId, node: NodeId) -> ChannelId {
        self.channel_on(client, node, Connection::Kept)
    }

    fn channel_on(&self, client: ClientId, node: NodeId, connection: Connection) -> ChannelId {
        let channel = ChannelId(self.channels.get());
        self.channels.set(channel.0 + 1);
        self.record(EventKind::ChannelOpened { client, channel, node, connection });
        channel
    }

    /// Records that `client` requested a topology change. Returns the id of the change.
    pub fn change_asked(&self, client: ClientId, change: Change) -> ChangeId {
        let id = ChangeId(self.changes.get());
        self.changes.set(id.0 + 1);
        self.record(EventKind::ChangeAsked { id, client, change });
        id
    }

    /// Returns the current time of the run on the calling machine.
    pub fn now(&self) -> Nanos {
        self.world.borrow().as_ref().map_or(Nanos(0), |hooks| (hooks.clock)())
    }

    /// Returns how many messages the queues have delivered since the final drain began. Repeats do not count, so the
    /// number stops growing even if a broker ignores acks.
    pub fn drained_messages(&self) -> usize {
        self.drained.borrow().as_ref().map_or(0, BTreeSet::len)
    }

    fn update_progress(&self, kind: &EventKind) {
        let mut milestones = self.milestones.get();
        match kind {
            EventKind::Publish { .. } | EventKind::Temporary { .. } => milestones.published = true,
            EventKind::DrainEnded { .. } => milestones.drained = true,
            EventKind::ChannelLost { .. } => self.channels_lost.set(self.channels_lost.get() + 1),
            EventKind::Observed { .. } => self.has_observations.set(true),
            EventKind::PublishOutcome { .. }
            | EventKind::Deliver { .. }
            | EventKind::GetReply { delivery: Some(_), .. } => self.progress.set(self.progress.get() + 1),
            _ => {}
        }
        self.milestones.set(milestones);
    }

    /// Returns the number of publish outcomes and deliveries so far. If it stops growing, the workload has stalled.
    pub fn progress(&self) -> u64 {
        self.progress.get()
    }

    /// Returns whether clients have opened channels, and the broker reports no internal events.
    pub fn sees_only_clients(&self) -> bool {
        self.channels.get() > 0 && !self.has_observations.get()
    }

    pub fn has_open_channels(&self) -> bool {
        self.channels_lost.get() < self.channels.get()
    }

    /// Records the size of a body, if a queue has a limit in bytes.
    pub fn record_body_size(&self, message: MessageId, bytes: usize) {
        let mut history = self.history.borrow_mut();
        if !history.bodies.is_empty() {
            history.conditions.body_sizes.insert((message, bytes as u64));
        }
    }

    pub fn milestones(&self) -> Milestones {
        self.milestones.get()
    }

    /// Calls `read` with the history recorded so far.
    pub fn read<T>(&self, read: impl FnOnce(&History) -> T) -> T {
        read(&self.history.borrow())
    }

    /// Removes and returns the events whose order is final. The last stored one stays, as a lower bound for later
    /// timestamps.
    pub fn take_batch(&self) -> History {
        let mut history = self.history.borrow_mut();
        let count = history.events[..self.finalized.get()].iter().rposition(|it| it.kind.is_stored()).unwrap_or(0);
        self.finalized.set(self.finalized.get() - count);
        let rest = history.events.split_off(count);
        History { events: std::mem::replace(&mut history.events, rest), ..history.without_events() }
    }

    /// Returns the finished history and drops the references to the world.
    pub fn close(&self) -> History {
        self.world.take();
        let mut history = self.history.take();
        history.conditions.unreceived = self.numbering.take().unreceived;
        history
    }
}

/// Returns whether the event concerns the whole run. Other events are never reordered across such an event.
fn is_barrier(kind: &EventKind) -> bool {
    matches!(
        kind,
        EventKind::LoadStopped
            | EventKind::Healed
            | EventKind::DrainBegan
            | EventKind::DrainEnded { .. }
            | EventKind::Ended
            | EventKind::FaultBegan { .. }
            | EventKind::FaultEnded { .. }
            | EventKind::FaultHits { .. }
            | EventKind::NodeUp { .. }
            | EventKind::NodeDown { .. }
            | EventKind::Slowed { .. }
            | EventKind::UpToSpeed { .. }
            | EventKind::AskedToStop { .. }
    )
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    const MS: u64 = 1_000_000;

    fn up(node: u64) -> EventKind {
        EventKind::ChannelOpened {
            client: ClientId(0),
            channel: ChannelId(0),
            node: NodeId(node),
            connection: Connection::New,
        }
    }

    fn recorder(history: History) -> (Rc<Recorder>, Rc<Cell<u64>>) {
        let clock = Rc::new(Cell::new(0));
        let read = Rc::clone(&clock);
        (Rc::new(Recorder::start(history, move || Nanos(read.get() * MS), |_| {})), clock)
    }

    /// Returns each event as (time in milliseconds, node). The node is 0 for a barrier event.
    fn recorded(recorder: &Recorder) -> Vec<(u64, u64)> {
        let summarize = |Event { at, kind }: &Event| match kind {
            EventKind::ChannelOpened { node, .. } => (at.0 / MS, node.0),
            _ => (at.0 / MS, 0),
        };
        recorder.read(|history| history.events.iter().map(summarize).collect())
    }

    #[test]
    fn events_in_one_tick_are_ordered_by_machine_time() {
        let (recorder, clock) = recorder(History::default());
        for (at, node) in [(13, 1), (19, 1), (11, 2), (13, 2), (18, 2)] {
            clock.set(at);
            recorder.record(up(node));
        }
        assert_eq!(recorded(&recorder), [(11, 2), (13, 1), (13, 2), (18, 2), (19, 1)]);
    }

    #[test]
    fn an_event_that_is_not_stored_changes_neither_the_trace_nor_the_stored_events() {
        let run = |has_exercise: bool| {
            let traced = Rc::new(RefCell::new(Vec::new()));
            let trace = Rc::clone(&traced);
            let recorder =
                Recorder::start(History::default(), Nanos::default, move |it| trace.borrow_mut().push(it.clone()));
            recorder.record_at(Nanos(1), up(1));
            if has_exercise {
                recorder.record_at(Nanos(9), EventKind::Exercised(crate::exercise::Outcome::Passed));
            }
            recorder.record_at(Nanos(5), EventKind::DrainBegan);
            let mut history = recorder.close();
            assert_eq!(history.events.len(), 2 + usize::from(has_exercise));
            history.retain(EventKind::is_stored);
            (history, traced.take())
        };
        assert_eq!(run(true), run(false));
    }

    #[test]
    fn events_are_not_reordered_across_ticks_or_barriers() {
        let (recorder, clock) = recorder(History::default());
        clock.set(19);
        recorder.record(up(1));
        recorder.end_tick();
        clock.set(18);
        recorder.record(up(2));
        assert_eq!(
            recorded(&recorder),
            [(19, 1), (19, 2)],
            "the event of the later tick comes last despite its timestamp"
        );
        clock.set(25);
        recorder.record(up(1));
        clock.set(22);
        recorder.record(EventKind::DrainEnded { complete: true, reason: String::new() });
        clock.set(23);
        recorder.record(up(3));
        assert_eq!(recorded(&recorder)[2..], [(25, 1), (25, 0), (25, 3)], "the end of the drain is a barrier");
    }
}
