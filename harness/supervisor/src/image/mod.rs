//! An *image* is a snapshot of one program in its [prelude](crate::supervisor::prelude), for a start at any time.
//!
//! A prelude depends on the time only through the clocks that it reads. To find the words that hold such values, the
//! prelude runs twice, at times that are hours apart. The two snapshots must be equal except for words that differ by
//! exactly that interval, in one of the [usual representations](shift). A start then adds its own time to those words.
//!
//! If the program has stored the time in any other way, such as in a formatted date, the image is taken earlier, before
//! that read. The rest of the prelude is then executed at each start.

mod shift;

use std::{sync::Arc, thread, time::Duration};

use self::shift::Shift;
use crate::{
    Supervisor,
    clock::{Nanos, PRELUDE_FRACTION_MAX, SECOND},
    guest::sys,
    kernel::PageStore,
    supervisor::{
        Setup, Snapshot,
        prelude::{Pause, Start},
    },
};

/// The time of the second prelude, and the latest for which an image is valid. The first is at zero. Every unit up to
/// hours differs, and a clock in milliseconds keeps its floating-point exponent.
const SECOND_TIME: Nanos = ((13 * 60 + 7) * 60 + 11) * SECOND + PRELUDE_FRACTION_MAX;
/// A shorter prelude is cheaper to execute than to restore.
const CALLS_MIN: u64 = 300;
/// A snapshot is taken only if the prelude has grown by this part since the last one.
const GROWTH_DIVISOR: u64 = 8;
const WORD_BYTES: usize = size_of::<u64>();

pub(crate) struct Image {
    /// The prelude that began at time zero.
    snapshot: Snapshot,
    /// By index into [`Snapshot::numbers_mut`].
    numbers: Vec<Patch>,
    /// By the index of a word in [`Snapshot::pages_mut`].
    words: Vec<Patch>,
}

struct Patch {
    index: usize,
    shift: Shift,
}

/// The result of [`Image::build`].
pub(crate) struct Built {
    pub image: Option<Image>,
    /// The real CPU time that it took.
    pub cpu_time: Duration,
}

/// A snapshot, and the number of calls before it.
struct Candidate {
    calls: u64,
    snapshot: Snapshot,
}

impl Image {
    /// Runs the prelude twice, apart from any run.
    pub fn build(setup: &Setup, start: &Start, store: &PageStore) -> Built {
        let build = || {
            let mut cpu_time = Duration::ZERO;
            let first = run_alone(setup, start, 0, store, &mut cpu_time);
            let second =
                if first.is_empty() { Vec::new() } else { run_alone(setup, start, SECOND_TIME, store, &mut cpu_time) };
            let mut pairs = first.into_iter().zip(second).rev().filter(|(first, second)| first.calls == second.calls);
            let image = pairs.find_map(|(first, second)| Self::compare(first.snapshot, second.snapshot));
            Built { image, cpu_time: cpu_time + sys::thread_cpu_time() }
        };
        // A supervisor reaps any child of its thread.
        thread::scope(|scope| match thread::Builder::new().name("image".into()).spawn_scoped(scope, build) {
            Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            Err(_) => Built { image: None, cpu_time: Duration::ZERO },
        })
    }

    /// Returns the snapshot of the prelude that begins at `time`.
    pub fn at(&self, time: Nanos) -> Option<Snapshot> {
        if time > SECOND_TIME {
            return None;
        }
        let mut snapshot = self.snapshot.clone();
        let mut numbers = snapshot.numbers_mut();
        for Patch { index, shift } in &self.numbers {
            *numbers[*index] = shift.apply(*numbers[*index], time)?;
        }
        let mut pages = snapshot.pages_mut();
        for Patch { index, shift } in &self.words {
            let words_per_page = pages[0].len() / WORD_BYTES;
            let (words, _) = Arc::make_mut(pages[index / words_per_page]).as_chunks_mut();
            let word = &mut words[index % words_per_page];
            *word = shift.apply(u64::from_ne_bytes(*word), time)?.to_ne_bytes();
        }
        Some(snapshot)
    }

    /// Returns an image if the interval between two preludes explains each difference of their snapshots.
    fn compare(mut first: Snapshot, mut second: Snapshot) -> Option<Self> {
        if !first.kernel().has_same_layout(second.kernel()) || first.numbers_mut().len() != second.numbers_mut().len() {
            return None;
        }
        let mut numbers = Vec::new();
        for (index, (one, other)) in first.numbers_mut().into_iter().zip(second.numbers_mut()).enumerate() {
            explain(index, *one, *other, &mut numbers)?;
        }
        let mut words = Vec::new();
        let unused_stack = first.kernel().unused_stack();
        let pages = first.pages_mut().into_iter().zip(second.pages_mut()).enumerate();
        for (page, (one, other)) in pages.filter(|(_, (one, other))| !Arc::ptr_eq(one, other)) {
            let (one, _) = one.as_chunks::<WORD_BYTES>();
            let (other, _) = other.as_chunks::<WORD_BYTES>();
            for (index, (one, other)) in (page * one.len()..).zip(one.iter().zip(other)) {
                if !unused_stack.contains(&index) {
                    explain(index, u64::from_ne_bytes(*one), u64::from_ne_bytes(*other), &mut words)?;
                }
            }
        }
        first.forget_tree();
        Some(Self { snapshot: first, numbers, words })
    }
}

/// Adds the patch that turns `first` into `second`, if they differ. Returns `None` if there is no such patch.
fn explain(index: usize, first: u64, second: u64, patches: &mut Vec<Patch>) -> Option<()> {
    if first != second {
        patches.push(Patch { index, shift: Shift::between(first, second, SECOND_TIME)? });
    }
    Some(())
}

/// Runs a prelude at `time` in a supervisor of its own, and returns its snapshots. Adds to `cpu_time`.
fn run_alone(setup: &Setup, start: &Start, time: Nanos, store: &PageStore, cpu_time: &mut Duration) -> Vec<Candidate> {
    let Some(ids) = &start.ids else { return Vec::new() };
    let Ok(mut supervisor) = Supervisor::with_own_data(setup) else { return Vec::new() };
    let mut candidates: Vec<Candidate> = Vec::new();
    let mut observe = |supervisor: &Supervisor, Pause { calls, is_last }| {
        let previous = candidates.last().map_or(0, |last| last.calls);
        let has_grown = calls - previous > previous / GROWTH_DIVISOR;
        if calls < CALLS_MIN || !(has_grown || is_last) {
            return;
        }
        // A socket has a port of the run.
        let fits_any_run = |it: &Snapshot| !it.kernel().has_sockets() && ids.contains(&it.kernel().next_id());
        let snapshot = supervisor.snapshot(store).ok().filter(fits_any_run);
        candidates.extend(snapshot.map(|snapshot| Candidate { calls, snapshot }));
    };
    // The run's own start reports any error.
    let _ = supervisor.run_start(start, Duration::from_nanos(time), None, &mut observe);
    *cpu_time += supervisor.end();
    candidates
}
