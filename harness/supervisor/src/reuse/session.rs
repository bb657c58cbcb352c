//! Replays the calls of a run while they are recorded ones, and then executes and records them.
//!
//! A snapshot is taken before a load starts, when the timeline begins, and after recorded calls that took longer to
//! execute than a snapshot takes. No recording continues past a contact with a server outside.
//!
//! A file outside the layer is not restored, and a start-up may exist to reset it. So after a change to such a file,
//! every run starts cold. The file of a Unix socket does not count, because a copy binds the same path again.

use std::{
    mem,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use super::{
    Bookmark, Reuse, Snapshots,
    cache::{ImageLookup, Position, Recording, Root},
    exchange::{Exchange, Reply, Request},
};
use crate::{
    Error, Supervisor,
    guest::sys,
    image,
    kernel::Obstacle,
    programs::Program,
    supervisor::{Setup, SnapshotError},
};

/// A longer recording ends early. The rest of the run is then never replayed. A node of RabbitMQ that reports its steps
/// needs about 0.3 MiB for each virtual second, and an exploration branches from all of its run.
const RECORDING_BYTES_MAX: usize = 64 << 20;
/// A snapshot is not taken to save less work than this.
const SAVING_MIN: Duration = Duration::from_millis(25);
/// If a snapshot has been refused, one is also attempted this many steps before the end of a catch-up.
const EARLIER_ATTEMPTS: [usize; 5] = [256, 64, 16, 4, 1];
/// After this many refusals, only a run that has found no snapshot attempts one.
const REFUSALS_MAX: u32 = 32;

/// A [`Supervisor`] that takes over the work of earlier runs. Its methods are those of the supervisor.
pub struct Session {
    setup: Setup,
    /// `None` while the run is replayed.
    pub(super) supervisor: Option<Supervisor>,
    /// `None` if the run neither takes over nor records anything more.
    sharing: Option<Sharing>,
    /// Reports the run's first change of a file of the machine, even if the run shares nothing. It is then `None`.
    report_outside_change: Option<ReportChange>,
    /// Why the session cannot continue.
    pub(super) failure: Option<Error>,
    pub(super) must_repeat: bool,
    /// Whether the run has taken over any work of another.
    pub(super) has_reused: bool,
    /// The real CPU time of building images.
    pub(super) image_cpu_time: Duration,
}

type ReportChange = Box<dyn FnOnce(Obstacle)>;

struct Sharing {
    cache: Arc<Snapshots>,
    application: String,
    root: Root,
    reuse: Reuse,
    /// The parts of recordings that the run has replayed.
    replayed: Vec<Replayed>,
    /// The position before the exchanges in `recorded`.
    position: Position,
    recorded: Vec<Exchange>,
    recorded_bytes: usize,
    is_recording: bool,
    /// The real time of the calls since the last snapshot, which a new one would save.
    unsaved_work: Duration,
    /// Whether the run has come from a snapshot or has taken one.
    has_snapshot: bool,
    is_copy: bool,
    /// Whether later runs are likely to branch from this one after its start-up.
    expects_branches: bool,
    /// Why the last snapshot was refused.
    refusal: Option<SnapshotError>,
}

/// The first `length` exchanges of a recording.
#[derive(Clone)]
struct Replayed {
    recording: Arc<Recording>,
    length: usize,
}

impl Session {
    /// Begins a run. Runs with the same `application` share their work through `cache`.
    pub fn new(setup: Setup, cache: &Arc<Snapshots>, application: &str, reuse: Reuse) -> Self {
        let root = (reuse != Reuse::Nothing).then(|| cache.begin_run(application, setup.start_seed, setup.epoch));
        let sharing = root.flatten().map(|root| Sharing {
            cache: Arc::clone(cache),
            application: application.to_owned(),
            root,
            reuse,
            replayed: Vec::new(),
            position: Position::Root(root),
            recorded: Vec::new(),
            recorded_bytes: 0,
            is_recording: reuse == Reuse::Everything,
            unsaved_work: Duration::ZERO,
            has_snapshot: false,
            is_copy: false,
            expects_branches: true,
            refusal: None,
        });
        let report_outside_change: ReportChange = {
            let cache = Arc::clone(cache);
            let application = application.to_owned();
            // The start-up of a later run may then differ from the recorded one.
            Box::new(move |obstacle| cache.switch_off(&application, obstacle.to_string()))
        };
        Self {
            setup,
            supervisor: None,
            sharing,
            report_outside_change: Some(report_outside_change),
            failure: None,
            must_repeat: false,
            has_reused: false,
            image_cpu_time: Duration::ZERO,
        }
    }

    pub(super) fn call(&mut self, request: Request) -> Reply {
        if self.supervisor.is_none() && self.failure.is_none() {
            if let Some(reply) = self.sharing.as_mut().and_then(|sharing| sharing.replay(&request)) {
                self.has_reused = true;
                return reply;
            }
            self.failure = self.catch_up().err();
        }
        if let Some(error) = &self.failure {
            return Reply::Failed(error.clone());
        }
        // Runs with other seeds branch here.
        if matches!(request, Request::Reseed(_) | Request::Branch(_)) {
            self.save();
        }
        let reply = self.execute(&request);
        if let Some(sharing) = self.sharing.as_mut().filter(|sharing| sharing.is_recording) {
            sharing.record(Exchange { request, reply: reply.clone() });
        }
        reply
    }

    /// Makes a run that comes from a snapshot take no further one.
    pub fn expect_no_branches(&mut self) {
        self.sharing.iter_mut().for_each(|sharing| sharing.expects_branches = false);
    }

    /// Takes a snapshot for later runs that will branch here. This does not change the run.
    pub fn save(&mut self) {
        self.publish();
        self.save_if_it_pays();
    }

    /// Returns the point of the last [`Self::save`] or branch, unless the run has stopped sharing its work.
    pub fn bookmark(&self) -> Option<Bookmark> {
        let Sharing { application, position, .. } = self.sharing.as_ref()?;
        Some(Bookmark { application: application.clone(), position: *position })
    }

    /// Returns the programs in their present state, for a use that ruins them. Nothing more is recorded.
    pub(super) fn leave_cache(&mut self) -> Option<&mut Supervisor> {
        if self.supervisor.is_none() && self.failure.is_none() {
            self.failure = self.catch_up().err();
        }
        self.publish();
        self.sharing = None;
        self.supervisor.as_mut().filter(|_| self.failure.is_none())
    }

    /// Creates the supervisor, in the state that follows the replayed calls.
    fn catch_up(&mut self) -> Result<(), Error> {
        let replayed = self.sharing.as_mut().map(|sharing| mem::take(&mut sharing.replayed)).unwrap_or_default();
        let skipped = match self.copy_nearest_snapshot(&replayed) {
            Some(skipped) => skipped,
            None => {
                self.supervisor = Some(Supervisor::with_own_data(&self.setup)?);
                0
            }
        };
        let exchanges: Vec<_> = replayed.iter().flat_map(Replayed::exchanges).skip(skipped).collect();
        let is_step = |exchange: &Exchange| matches!(exchange.request, Request::Step(_));
        let mut steps_left = exchanges.iter().filter(|(exchange, _)| is_step(exchange)).count();
        for (exchange, position) in exchanges {
            let reply = self.execute(&exchange.request);
            if reply != exchange.reply {
                let command = reply.differing_command(&exchange.reply).zip(self.supervisor.as_ref());
                let name = command.map_or("a program", |(command, supervisor)| supervisor.name_of(command));
                return Err(self.abandon(format!("{name} behaved differently in two runs with the same inputs")));
            }
            steps_left -= usize::from(is_step(exchange));
            let Some(sharing) = &mut self.sharing else { continue };
            sharing.position = position;
            if is_step(exchange) && EARLIER_ATTEMPTS.contains(&steps_left) && sharing.refusals() > 0 {
                self.save_if_it_pays();
            }
        }
        self.save_if_it_pays();
        if let Some(sharing) =
            self.sharing.as_mut().filter(|sharing| !sharing.has_snapshot && !self.setup.stop.load(Relaxed))
            && let Some(refusal) = sharing.refusal.take()
        {
            sharing.cache.note_setback(&sharing.application, refusal.to_string());
        }
        Ok(())
    }

    /// Returns the number of exchanges before the snapshot, or `None` if no copy was made.
    fn copy_nearest_snapshot(&mut self, replayed: &[Replayed]) -> Option<usize> {
        let sharing = self.sharing.as_mut()?;
        let find = |(index, part): (usize, &Replayed)| {
            Some((index, sharing.cache.find_snapshot(part.recording.id, part.length)?))
        };
        let (index, (length, snapshot)) = replayed.iter().enumerate().rev().find_map(find)?;
        // Another run can take the path of a socket outside the data folder for a moment.
        let copy = || Supervisor::from_snapshot(&self.setup, &snapshot);
        match copy().or_else(|_| copy()) {
            Ok(supervisor) => self.supervisor = Some(supervisor),
            // The cause is not in the application, so the snapshots of a new start will work.
            Err(_) if snapshot.has_other_mounts() => {
                sharing.cache.discard(&sharing.application);
                self.sharing = None;
                return None;
            }
            Err(error) => {
                self.distrust_cache(format!("a snapshot could not be restored: {error}"));
                return None;
            }
        }
        sharing.has_snapshot = true;
        sharing.is_copy = true;
        sharing.cache.count(|counts| &mut counts.copies);
        Some(replayed[..index].iter().map(|part| part.length).sum::<usize>() + length)
    }

    /// Gives up a run whose programs are not in the state that the caller has seen.
    fn abandon(&mut self, reason: String) -> Error {
        if self.is_stopped() {
            return Error::Stopped;
        }
        self.distrust_cache(reason.clone());
        self.must_repeat = true;
        Error::Unavailable(reason)
    }

    /// Gives up a run whose snapshot lacks something. The other runs of the application would need it too.
    fn give_up_copies(&mut self, obstacle: &Obstacle) -> Reply {
        if let Some(Sharing { cache, application, .. }) = self.sharing.take() {
            cache.switch_off(&application, obstacle.to_string());
        }
        let error = self.abandon(obstacle.to_string());
        Reply::Failed(self.failure.insert(error).clone())
    }

    /// Discards what the cache has of the application, unless an interruption explains the failure.
    fn distrust_cache(&mut self, reason: String) {
        if let Some(sharing) = self.sharing.take().filter(|_| !self.is_stopped()) {
            sharing.cache.discard(&sharing.application);
            sharing.cache.note_setback(&sharing.application, reason);
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.setup.stop.load(Relaxed)
    }

    fn execute(&mut self, request: &Request) -> Reply {
        let began = sys::real_time();
        let from_image = match request {
            Request::SpawnWithPrelude(program, time) => self.start_from_image(program, *time),
            _ => None,
        };
        let supervisor = self.supervisor.as_mut().expect("the session has caught up");
        let reply = from_image.unwrap_or_else(|| request.apply(supervisor));
        if let Err(obstacle) = supervisor.check_complete() {
            return self.give_up_copies(&obstacle);
        }
        if supervisor.outside_change().is_some()
            && let Err(obstacle) = supervisor.check_self_contained()
            && let Some(report) = self.report_outside_change.take()
        {
            report(obstacle);
        }
        let Some(sharing) = &mut self.sharing else { return reply };
        // An interruption or a limit of real time may have cut the call short.
        sharing.is_recording &= !self.setup.stop.load(Relaxed) && !matches!(reply, Reply::Failed(_));
        sharing.unsaved_work += sys::real_time() - began;
        if let Err(obstacle) = supervisor.check_self_contained() {
            self.stop_sharing(&obstacle);
        }
        reply
    }

    /// From here on, the run depends on more than its calls.
    fn stop_sharing(&mut self, obstacle: &Obstacle) {
        self.publish();
        let Some(Sharing { cache, application, has_snapshot, .. }) = self.sharing.take() else { return };
        if !has_snapshot && !matches!(obstacle, Obstacle::OutsideChange(_)) {
            cache.note_setback(&application, obstacle.to_string());
        }
    }

    /// Returns `None` if the start has no image.
    fn start_from_image(&mut self, program: &Program, time: Duration) -> Option<Reply> {
        let Sharing { cache, root, .. } = self.sharing.as_ref().filter(|it| it.reuse == Reuse::Everything)?;
        let supervisor = self.supervisor.as_mut()?;
        let start = supervisor.plan_start(program, time);
        let image = match cache.find_image(*root, &start) {
            ImageLookup::Found(image) => image,
            ImageLookup::None => return None,
            ImageLookup::Wanted => {
                cache.make_room();
                let built = image::build(&self.setup, &start, &cache.store);
                self.image_cpu_time += built.cpu_time;
                let image = Arc::new(built.image?);
                cache.add_image(*root, &start, Arc::clone(&image));
                image
            }
        };
        cache.count(|counts| &mut counts.image_starts);
        self.has_reused = true;
        Some(match supervisor.run_start(&start, Some(&image), &mut |_, _| {}) {
            Ok(command) => Reply::Process(command),
            Err(error) => {
                let error =
                    self.abandon(format!("the saved start of `{}` could not be restored: {error}", program.name));
                Reply::Failed(self.failure.insert(error).clone())
            }
        })
    }

    /// Takes a snapshot if that is cheaper than executing the calls since the last one again.
    fn save_if_it_pays(&mut self) {
        let Some(sharing) = self.sharing.as_mut().filter(|sharing| sharing.is_recording) else { return };
        let Some(supervisor) = &self.supervisor else { return };
        let Sharing { cache, application, .. } = &*sharing;
        let is_copy = sharing.is_copy;
        let cost = cache.with_application(application, |it| *it.snapshot_time(is_copy)).max(SAVING_MIN);
        let is_hopeless = sharing.has_snapshot && sharing.refusals() >= REFUSALS_MAX;
        if sharing.unsaved_work < cost || is_hopeless || (is_copy && !sharing.expects_branches) {
            return;
        }
        let began = sys::real_time();
        match cache.save(application, sharing.position, supervisor) {
            Ok(()) => {
                cache.with_application(application, |it| *it.snapshot_time(is_copy) = sys::real_time() - began);
                sharing.unsaved_work = Duration::ZERO;
                sharing.has_snapshot = true;
            }
            Err(refusal) => {
                cache.with_application(application, |it| it.refusals += 1);
                sharing.refusal = Some(refusal);
            }
        }
    }

    /// Gives the recorded exchanges to the cache.
    fn publish(&mut self) {
        if let Some(sharing) = self.sharing.as_mut().filter(|sharing| !sharing.recorded.is_empty()) {
            sharing.position = sharing.cache.add_recording(sharing.position, mem::take(&mut sharing.recorded));
            sharing.recorded_bytes = 0;
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.publish();
    }
}

impl Sharing {
    /// Returns the recorded result of `request`, if an earlier run has made it at this point.
    fn replay(&mut self, request: &Request) -> Option<Reply> {
        if self.reuse == Reuse::StartUp && matches!(request, Request::Reseed(_)) {
            return None;
        }
        let next = self.replayed.last().and_then(|last| last.recording.exchanges.get(last.length));
        if next.is_none_or(|next| next.request != *request) {
            self.replayed.push(Replayed { recording: self.cache.find_recording(self.position, request)?, length: 0 });
        }
        let Replayed { recording, length } = self.replayed.last_mut()?;
        *length += 1;
        self.position = Position::Within { recording: recording.id, length: *length };
        Some(recording.exchanges[*length - 1].reply.clone())
    }

    fn record(&mut self, exchange: Exchange) {
        self.recorded_bytes += exchange.bytes();
        self.is_recording = self.recorded_bytes <= RECORDING_BYTES_MAX;
        if self.is_recording {
            self.recorded.push(exchange);
        }
    }

    fn refusals(&self) -> u32 {
        self.cache.with_application(&self.application, |application| application.refusals)
    }
}

impl Replayed {
    /// Returns each exchange with the position after it.
    fn exchanges(&self) -> impl Iterator<Item = (&Exchange, Position)> {
        let positions = (1..).map(|length| Position::Within { recording: self.recording.id, length });
        self.recording.exchanges[..self.length].iter().zip(positions)
    }
}
