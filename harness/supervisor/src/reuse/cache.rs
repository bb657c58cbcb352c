//! The recordings, snapshots and images that the runs of one invocation share.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    Bookmark, VARIABLE,
    exchange::{Exchange, Request},
    lru::Lru,
};
use crate::{
    Supervisor,
    kernel::PageStore,
    log::log_folder,
    supervisor::{Snapshot, SnapshotError, prelude::Start},
};

/// The memory for the pages of all snapshots and images.
const PAGE_BYTES_MAX: usize = 2 << 30;
/// Older snapshots are dropped until this much of it is free for a new one.
const PAGE_BYTES_FREE: usize = PAGE_BYTES_MAX / 2;
// These limits apply both to values that have been used and to those that have not.
const RECORDINGS_MAX: usize = 12;
const SNAPSHOTS_MAX: usize = 8;
const IMAGES_MAX: usize = 32;
/// After this many setbacks of an application, its runs take nothing over. A first one may have a passing cause.
const SETBACKS_MAX: u32 = 2;
/// While images are used this often on average, a start gets its image at once.
const STARTS_PER_USEFUL_IMAGE: u64 = 2;

/// It must not outlive a command, because the application's files may change afterwards.
pub struct Snapshots {
    pub(super) store: PageStore,
    is_enabled: bool,
    state: Mutex<State>,
}

struct State {
    applications: BTreeMap<String, Application>,
    recordings: Lru<Arc<Recording>>,
    snapshots: Lru<(Position, Arc<Snapshot>)>,
    images: Lru<ImageEntry>,
    reported: BTreeSet<String>,
    counts: Counts,
    last_id: u64,
}

/// How often work was saved and taken over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub snapshots: u64,
    /// The runs that continued from a snapshot.
    pub copies: u64,
    pub images: u64,
    /// The starts that continued from an image.
    pub image_starts: u64,
}

/// What earlier runs have shown about an application.
#[derive(Default)]
pub(super) struct Application {
    /// Names everything that is cached for it. A new id discards all of that.
    id: u64,
    runs: u64,
    setbacks: u32,
    /// Why runs have executed their start-up again.
    reason: Option<String>,
    original_snapshot_time: Duration,
    copy_snapshot_time: Duration,
    /// The number of attempts to take a snapshot that have failed.
    pub refusals: u32,
}

/// The point at which a run begins.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Root {
    application: u64,
    seed: u64,
    epoch: Duration,
}

/// A point of a run. It stands for all calls up to there, and their results.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Position {
    Root(Root),
    /// After the first `length` exchanges of a recording.
    Within {
        recording: u64,
        length: usize,
    },
}

/// Consecutive exchanges of one run.
pub(super) struct Recording {
    pub id: u64,
    start: Position,
    pub exchanges: Vec<Exchange>,
}

/// All exchanges from the start of a run to a point, and the snapshots on the way.
#[derive(Serialize, Deserialize)]
pub(super) struct Route<S> {
    application: String,
    seed: u64,
    epoch: Duration,
    exchanges: Vec<Exchange>,
    /// Each with the number of exchanges before it.
    snapshots: Vec<(usize, S)>,
}

impl<S> Route<S> {
    pub fn map<T>(self, mut change: impl FnMut(S) -> T) -> Route<T> {
        let Self { application, seed, epoch, exchanges, snapshots } = self;
        let snapshots = snapshots.into_iter().map(|(length, snapshot)| (length, change(snapshot))).collect();
        Route { application, seed, epoch, exchanges, snapshots }
    }
}

struct ImageEntry {
    root: Root,
    start: Start,
    state: ImageState,
}

enum ImageState {
    /// The start has happened once. An image costs more than a start, so it is not built for one that may not recur.
    Seen,
    /// The image is being built, or the prelude has none.
    Unavailable,
    Ready(Arc<Snapshot>),
}

/// The result of [`Snapshots::find_image`].
pub(super) enum ImageLookup {
    Found(Arc<Snapshot>),
    /// The caller builds the image, and adds it.
    Wanted,
    None,
}

impl Application {
    /// The real time that its last such snapshot took. That of a copy saves only the changed pages.
    pub fn snapshot_time(&mut self, is_copy: bool) -> &mut Duration {
        if is_copy { &mut self.copy_snapshot_time } else { &mut self.original_snapshot_time }
    }
}

impl Default for Snapshots {
    fn default() -> Self {
        Self::for_sessions_per_run(1)
    }
}

impl Snapshots {
    /// Returns an empty cache. It stays empty if `FERRET_NO_SNAPSHOTS` is set, or if runs write complete logs.
    pub fn for_sessions_per_run(sessions: usize) -> Self {
        let state = State {
            applications: BTreeMap::new(),
            recordings: Lru::new(RECORDINGS_MAX * sessions),
            snapshots: Lru::new(SNAPSHOTS_MAX * sessions),
            images: Lru::new(IMAGES_MAX),
            reported: BTreeSet::new(),
            counts: Counts::default(),
            last_id: 0,
        };
        let is_enabled = env::var_os(VARIABLE).is_none_or(|value| value.is_empty()) && log_folder().is_none();
        Self { store: PageStore::new(PAGE_BYTES_MAX), is_enabled, state: Mutex::new(state) }
    }

    /// Returns the reasons why applications with several runs were started again for each one. Each comes once.
    pub fn take_reasons(&self) -> Vec<String> {
        let State { applications, reported, .. } = &mut *self.lock();
        let repeated = applications.values().filter(|application| application.runs > 1);
        let reasons = repeated.filter_map(|application| application.reason.clone());
        reasons.filter(|reason| reported.insert(reason.clone())).collect()
    }

    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub fn counts(&self) -> Counts {
        self.lock().counts
    }

    pub(super) fn count(&self, counter: impl FnOnce(&mut Counts) -> &mut u64) {
        *counter(&mut self.lock().counts) += 1;
    }

    /// Counts a run. Returns `None` if it can take nothing over.
    pub(super) fn begin_run(&self, name: &str, seed: u64, epoch: Duration) -> Option<Root> {
        let mut state = self.lock();
        let application = state.application(name);
        application.runs += 1;
        (self.is_enabled && application.setbacks < SETBACKS_MAX).then_some(Root {
            application: application.id,
            seed,
            epoch,
        })
    }

    pub(super) fn with_application<T>(&self, name: &str, access: impl FnOnce(&mut Application) -> T) -> T {
        access(self.lock().application(name))
    }

    /// Records why a run could not use a snapshot.
    pub(super) fn note_setback(&self, name: &str, reason: String) {
        self.with_application(name, |application| {
            application.setbacks += 1;
            if application.setbacks == SETBACKS_MAX || application.runs <= 2 {
                application.reason = Some(reason);
            }
        });
    }

    /// Discards everything of an application.
    pub(super) fn discard(&self, name: &str) {
        let id = self.lock().next_id();
        self.with_application(name, |application| application.id = id);
    }

    /// Makes all further runs of an application start cold.
    pub fn switch_off(&self, name: &str, reason: String) {
        self.discard(name);
        self.with_application(name, |application| {
            application.setbacks = application.setbacks.max(SETBACKS_MAX);
            application.reason = Some(reason);
        });
    }

    /// Finds a recording that continues from `position` with `request`.
    pub(super) fn find_recording(&self, position: Position, request: &Request) -> Option<Arc<Recording>> {
        let continues = |it: &Arc<Recording>| it.start == position && it.exchanges[0].request == *request;
        self.lock().recordings.find(continues).cloned()
    }

    /// Adds at least one exchange, and returns the position after the last.
    pub(super) fn add_recording(&self, start: Position, exchanges: Vec<Exchange>) -> Position {
        assert!(!exchanges.is_empty(), "a recording is found by its first request");
        let mut state = self.lock();
        let id = state.next_id();
        let end = Position::Within { recording: id, length: exchanges.len() };
        state.recordings.insert(Arc::new(Recording { id, start, exchanges }));
        end
    }

    /// Finds the last snapshot within the first `length` exchanges of a recording, and the number of those before it.
    pub(super) fn find_snapshot(&self, recording: u64, length: usize) -> Option<(usize, Arc<Snapshot>)> {
        let mut state = self.lock();
        let lengths = state.snapshots.iter().filter_map(|(position, _)| match *position {
            Position::Within { recording: other, length: before } if other == recording => Some(before),
            _ => None,
        });
        let length = lengths.filter(|before| *before <= length).max()?;
        let (_, snapshot) =
            state.snapshots.find(|(position, _)| *position == Position::Within { recording, length })?;
        Some((length, Arc::clone(snapshot)))
    }

    /// Returns `None` if a recording on the way, or the snapshot at the bookmark, has left the cache.
    pub(super) fn route_to(&self, bookmark: &Bookmark) -> Option<Route<Arc<Snapshot>>> {
        let state = self.lock();
        let snapshot_at =
            |position| state.snapshots.iter().find(|(at, _)| *at == position).map(|(_, it)| Arc::clone(it));
        snapshot_at(bookmark.position)?;

        let mut parts = Vec::new();
        let mut position = bookmark.position;
        let Root { seed, epoch, .. } = loop {
            match position {
                Position::Root(root) => break root,
                Position::Within { recording, length } => {
                    let recording = state.recordings.iter().find(|it| it.id == recording)?;
                    parts.push((recording, length));
                    position = recording.start;
                }
            }
        };

        let application = bookmark.application.clone();
        let mut route = Route { application, seed, epoch, exchanges: Vec::new(), snapshots: Vec::new() };
        for (recording, length) in parts.into_iter().rev() {
            for (length, exchange) in (1..).zip(&recording.exchanges[..length]) {
                route.exchanges.push(exchange.clone());
                let snapshot = snapshot_at(Position::Within { recording: recording.id, length });
                route.snapshots.extend(snapshot.map(|snapshot| (route.exchanges.len(), snapshot)));
            }
        }
        Some(route)
    }

    /// Adds the parts of a route that the cache lacks.
    pub(super) fn add_route(&self, route: Route<Arc<Snapshot>>) {
        let Route { application, seed, epoch, mut exchanges, snapshots } = route;
        let application = self.with_application(&application, |application| application.id);

        // The position after each number of exchanges. The known ones come first, as in a run that replays them.
        let mut positions = vec![Position::Root(Root { application, seed, epoch })];
        let mut known = 0;
        while let Some(next) = exchanges.get(known)
            && let Some(recording) = self.find_recording(positions[known], &next.request)
        {
            let pairs = recording.exchanges.iter().zip(&exchanges[known..]);
            let equal = pairs.take_while(|(old, new)| old.request == new.request).count();
            positions.extend((1..=equal).map(|length| Position::Within { recording: recording.id, length }));
            known += equal;
        }
        if known < exchanges.len()
            && let Position::Within { recording, length } =
                self.add_recording(positions[known], exchanges.split_off(known))
        {
            positions.extend((1..=length).map(|length| Position::Within { recording, length }));
        }

        let mut state = self.lock();
        for (length, snapshot) in snapshots {
            if state.snapshots.iter().all(|(at, _)| *at != positions[length]) {
                state.snapshots.insert((positions[length], snapshot));
            }
        }
    }

    /// Takes a snapshot of a supervisor that is at `position`.
    pub(super) fn save(&self, name: &str, position: Position, supervisor: &Supervisor) -> Result<(), SnapshotError> {
        self.make_room();
        let snapshot = Arc::new(supervisor.snapshot(&self.store)?);
        self.lock().snapshots.insert((position, snapshot));
        self.count(|counts| &mut counts.snapshots);
        self.with_application(name, |application| {
            if application.setbacks < SETBACKS_MAX {
                application.reason = None;
            }
        });
        Ok(())
    }

    pub(super) fn find_image(&self, root: Root, start: &Start) -> ImageLookup {
        let mut state = self.lock();
        let Counts { images, image_starts, .. } = state.counts;
        let is_likely_to_recur = images > 0 && image_starts >= STARTS_PER_USEFUL_IMAGE * images;
        let Some(entry) = state.images.find(|entry| entry.root == root && entry.start == *start) else {
            let first = if is_likely_to_recur { ImageState::Unavailable } else { ImageState::Seen };
            state.images.insert(ImageEntry { root, start: start.clone(), state: first });
            return if is_likely_to_recur { ImageLookup::Wanted } else { ImageLookup::None };
        };
        match &entry.state {
            ImageState::Ready(image) => ImageLookup::Found(Arc::clone(image)),
            ImageState::Unavailable => ImageLookup::None,
            ImageState::Seen => {
                entry.state = ImageState::Unavailable;
                ImageLookup::Wanted
            }
        }
    }

    pub(super) fn add_image(&self, root: Root, start: &Start, image: Arc<Snapshot>) {
        self.count(|counts| &mut counts.images);
        if let Some(entry) = self.lock().images.find(|entry| entry.root == root && entry.start == *start) {
            entry.state = ImageState::Ready(image);
        }
    }

    /// Frees the pages of dropped snapshots, and drops more if too few are free.
    pub(super) fn make_room(&self) {
        while self.store.collect() > PAGE_BYTES_MAX - PAGE_BYTES_FREE {
            let mut state = self.lock();
            let keeps_one_snapshot = state.snapshots.iter().count() <= 1;
            let has_evicted = if keeps_one_snapshot { state.evict_image() } else { state.snapshots.evict() };
            if !has_evicted {
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn application(&mut self, name: &str) -> &mut Application {
        let id = self.next_id();
        self.applications.entry(name.to_owned()).or_insert(Application { id, ..Application::default() })
    }

    /// Drops the image that is least likely to be needed, for good. Returns false if there is none.
    fn evict_image(&mut self) -> bool {
        let entry = self.images.iter_mut().find(|entry| matches!(entry.state, ImageState::Ready(_)));
        entry.map(|entry| entry.state = ImageState::Unavailable).is_some()
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}
