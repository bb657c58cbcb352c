//! The queues that the runs have for one row: the tested queue, and the queues that its dead letters reach.
//!
//! Each row has its own instances of these queues, so that one row cannot stall or fill another. An exchange has no
//! state that a failure could change, so one fanout exchange replaces each route of dead letters.

use std::collections::{BTreeMap, BTreeSet};

use super::{advice::Earlier, paths::Host, routing::Entrance};
use crate::QueueKind;
use crate::rabbitmq::{ANY_RELEASE, Arguments, ExportedQueue};

/// The most queues for one row. Each costs about as much CPU time as a row without dead letters.
const QUEUES_MAX: usize = 8;

/// A queue of a run gets fewer than 500 messages, so it cannot reach a higher length limit.
const REACHABLE_LENGTH_MAX: u64 = 1000;
/// The checks allow for up to 1 KiB of properties in each of those messages.
const REACHABLE_BYTES_MAX: u64 = 1 << 20;
/// One failure returns a message at most twice: with its consumer's node, and with the queue's leader.
const REACHABLE_DELIVERIES_MAX: u64 = 2;

#[derive(Clone)]
pub(super) struct Excerpt {
    /// The tested queue is first.
    pub(super) queues: Vec<ExcerptQueue>,
    pub(super) entrance: Option<Entrance>,
    /// The index of the queue that has the consumers. A retry queue has none, so it is then a later one.
    pub(super) consumed: usize,
    /// The number of queues on the path that the excerpt lacks.
    pub(super) omitted: usize,
}

#[derive(Clone)]
pub(super) struct ExcerptQueue {
    pub(super) name: String,
    pub(super) kind: QueueKind,
    pub(super) replicas: u64,
    pub(super) config: ExportedQueue,
    /// The further keys that its policy has before an upgrade.
    pub(super) before_upgrade: Arguments,
    /// The queue's settings until a step of the run changes them.
    pub(super) earlier: Option<Earlier>,
    /// The name of its dead-letter exchange.
    pub(super) letter_exchange: Option<String>,
    /// The indexes of the queues that get its dead letters.
    pub(super) destinations: BTreeSet<usize>,
}

impl Excerpt {
    /// `kinds` numbers the settings of the host's queues. A stand-in queue gets `default_replicas`.
    pub(super) fn of(host: &Host, kinds: &[usize], first: usize, default_replicas: u64) -> Self {
        let mut builder = Builder {
            host,
            kinds,
            first,
            sources: vec![first],
            position_by_queue: BTreeMap::from_iter([(first, 0)]),
            hop_kinds: BTreeSet::new(),
        };

        let mut queues = Vec::new();
        while let Some(&source) = builder.sources.get(queues.len()) {
            queues.push(builder.add(source));
        }

        // One more queue stands for everything that Ferret cannot follow.
        let stand_in = queues.len();
        for (queue, source) in queues.iter_mut().zip(&builder.sources) {
            if !host.paths[first][source].unfollowed.is_empty() {
                queue.destinations.insert(stand_in);
            }
        }
        if queues.iter().any(|queue| queue.destinations.contains(&stand_in)) {
            queues.push(ExcerptQueue {
                name: "dead-letters".to_owned(),
                kind: QueueKind::Quorum,
                replicas: default_replicas,
                config: ExportedQueue::default(),
                before_upgrade: Arguments::new(),
                earlier: None,
                letter_exchange: None,
                destinations: BTreeSet::new(),
            });
        }

        let omitted = host.paths[first].len() - builder.sources.len();
        let has_consumers =
            |position: &usize| builder.sources.get(*position).is_none_or(|it| !host.is_retry_queue(*it));
        let consumed = (0..queues.len()).find(has_consumers).unwrap_or(0);
        Self { queues, entrance: host.router.inbound[first].entrance.clone(), consumed, omitted }
    }

    /// Returns a copy in which no TTL or limit can remove a message, if one can in this excerpt.
    pub(super) fn without_limits(&self, run_ms_max: u64) -> Option<Self> {
        // Without its TTL, a retry queue would pass nothing on.
        let mut copy = Self { entrance: None, consumed: 0, ..self.clone() };
        let mut has_changed = false;
        for queue in &mut copy.queues {
            has_changed |= queue.remove_limits(run_ms_max);
            queue.name += ".copy";
        }
        has_changed.then_some(copy)
    }

    /// Returns whether the queues of both differ only in their names.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let describe =
            |queue: &ExcerptQueue| (queue.kind, queue.replicas, queue.effective(), queue.destinations.clone());
        self.consumed == other.consumed && self.queues.iter().map(describe).eq(other.queues.iter().map(describe))
    }

    /// Returns a text with all that decides the results of its runs. It has no names.
    pub(super) fn identity(&self) -> String {
        let describe = |queue: &ExcerptQueue| {
            let ExcerptQueue { kind, replicas, destinations, .. } = queue;
            let settings = (queue.config.to_json(), &queue.before_upgrade);
            format!("{kind:?} {replicas} {settings:?} {} {destinations:?}", queue.letter_exchange.is_some())
        };
        format!("{} {:?}", self.consumed, Vec::from_iter(self.queues.iter().map(describe)))
    }

    pub(super) fn has(&self, kind: QueueKind) -> bool {
        self.queues.iter().any(|queue| queue.kind == kind)
    }
}

impl ExcerptQueue {
    pub(super) fn effective(&self) -> Arguments {
        self.config.effective(self.kind, ANY_RELEASE)
    }

    /// Returns the queue as it is before the commands of a correction.
    pub(super) fn at_start(&self) -> Self {
        let mut queue = self.clone();
        let Some(earlier) = &self.earlier else { return queue };

        queue.replicas = earlier.replicas.min(self.replicas);
        for (key, value) in &earlier.keys {
            queue.config.policy.remove(*key);
            queue.config.policy.extend(value.clone().map(|value| ((*key).to_owned(), value.into())));
        }
        queue
    }

    /// Returns whether it had a TTL or a limit that could remove a message during a run.
    fn remove_limits(&mut self, run_ms_max: u64) -> bool {
        let effective = self.effective();
        let mut limits = vec![("message-ttl", run_ms_max), ("delivery-limit", REACHABLE_DELIVERIES_MAX)];
        if effective.get("x-overflow").is_none_or(|overflow| overflow == "drop-head") {
            limits.extend([("max-length", REACHABLE_LENGTH_MAX), ("max-length-bytes", REACHABLE_BYTES_MAX)]);
        }

        let mut has_changed = false;
        for (key, reachable_max) in limits {
            let value = effective.get(&format!("x-{key}")).and_then(|value| value.as_u64());
            if value.is_some_and(|value| value <= reachable_max) {
                has_changed |= self.config.remove(key);
            }
        }
        has_changed
    }
}

/// Chooses the queues of an excerpt, breadth first.
struct Builder<'a> {
    host: &'a Host,
    kinds: &'a [usize],
    first: usize,
    /// The host's index of each chosen queue.
    sources: Vec<usize>,
    position_by_queue: BTreeMap<usize, usize>,
    /// The kinds of the source and of the destination, for each chosen hop.
    hop_kinds: BTreeSet<(usize, usize)>,
}

impl Builder<'_> {
    /// Converts a chosen queue, and chooses its destinations.
    fn add(&mut self, source: usize) -> ExcerptQueue {
        let known = &self.host.queues[source];
        let hop = &self.host.paths[self.first][&source];
        let mut queue = ExcerptQueue {
            name: known.name.clone(),
            kind: known.kind,
            replicas: known.replicas,
            config: known.config.clone(),
            before_upgrade: known.before_upgrade.clone(),
            earlier: known.earlier.clone(),
            letter_exchange: known.text("x-dead-letter-exchange").map(str::to_owned),
            destinations: self.choose_destinations(source),
        };

        // The scenario gives the exchange its name, and a fanout exchange needs no key.
        queue.config.replace("dead-letter-exchange", &"".into());
        queue.config.remove("dead-letter-routing-key");

        let is_cut_off = queue.destinations.is_empty() && !hop.queues.is_empty() && hop.unfollowed.is_empty();
        if is_cut_off || known.kind == QueueKind::Stream {
            // The excerpt has no room for the rest of the path, so this queue keeps its messages.
            queue.remove_limits(u64::MAX);
            queue.config.remove("dead-letter-exchange");
            queue.letter_exchange = None;
        }
        queue
    }

    fn choose_destinations(&mut self, source: usize) -> BTreeSet<usize> {
        let path = &self.host.paths[self.first];
        let is_path_long = path.len() > QUEUES_MAX;
        let wanted: Vec<usize> = path[&source].queues.iter().map(|queue| self.skip_levels(source, *queue)).collect();

        let mut destinations = BTreeSet::new();
        for &queue in &wanted {
            // Further hops of a known kind only multiply the messages.
            let is_new_kind = self.hop_kinds.insert((self.kinds[source], self.kinds[queue]));
            let is_chosen = self.position_by_queue.contains_key(&queue);
            if is_new_kind || !is_chosen && !is_path_long {
                destinations.extend(self.choose(queue));
            }
        }

        if destinations.is_empty() {
            let chosen = wanted.iter().find_map(|queue| self.position_by_queue.get(queue).copied());
            destinations.extend(chosen.or_else(|| self.choose(*wanted.first()?)));
        }
        destinations
    }

    /// Returns the position of the queue in the excerpt, or `None` if there is no room for it.
    fn choose(&mut self, queue: usize) -> Option<usize> {
        if !self.position_by_queue.contains_key(&queue) && self.sources.len() < QUEUES_MAX {
            self.position_by_queue.insert(queue, self.sources.len());
            self.sources.push(queue);
        }
        self.position_by_queue.get(&queue).copied()
    }

    /// In a chain of delay queues, returns the last level in place of the next one.
    fn skip_levels(&self, source: usize, next: usize) -> usize {
        let levels = &self.host.delay_levels;
        if !levels.contains(&source) || !levels.contains(&next) {
            return next;
        }

        let path = &self.host.paths[self.first];
        let mut visited = BTreeSet::new();
        let mut level = next;
        while let Some(&following) = path[&level].queues.iter().find(|queue| levels.contains(queue)) {
            if !visited.insert(level) {
                // The levels form a cycle.
                return next;
            }
            level = following;
        }
        level
    }
}
