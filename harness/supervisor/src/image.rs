//! An *image* is a snapshot of one program near the end of its [prelude](crate::supervisor::prelude).
//! It is unrelated to the image of a [container](crate::container).
//!
//! A prelude is a function of its [`Start`], which includes the time. So an image replaces exactly the work that a
//! start would do, in every run that makes the same start.
//!
//! An image is built when a start recurs. To make times recur, a prelude's clock starts at the last multiple of 100 ms.
//! That time must lie after the last exit of a process, and for a check also after the last traffic. Otherwise the
//! clock starts at the exact time. The failure points of one handler therefore share images, but swarm seeds rarely do.
//!
//! An image that ended at the first read of a clock would serve all times. It would save nothing, because Python and
//! Node read a clock before they load any module.

use std::{thread, time::Duration};

use crate::{
    Supervisor,
    guest::sys,
    kernel::PageStore,
    supervisor::{
        Setup, Snapshot,
        prelude::{Pause, Start},
    },
};

/// A shorter prelude is cheaper to execute than to restore.
const CALLS_MIN: u64 = 300;
/// Before the end, a snapshot is taken only if the prelude has grown by this part since the last one.
const GROWTH_DIVISOR: u64 = 2;

/// The result of [`build`].
#[derive(Default)]
pub(crate) struct Built {
    pub image: Option<Snapshot>,
    /// The real CPU time that it took.
    pub cpu_time: Duration,
}

/// Runs a prelude apart from any run, and saves it.
pub(crate) fn build(setup: &Setup, start: &Start, store: &PageStore) -> Built {
    // A supervisor reaps any child of its thread.
    thread::scope(|scope| {
        match thread::Builder::new().name("image".into()).spawn_scoped(scope, || run_alone(setup, start, store)) {
            Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            Err(_) => Built::default(),
        }
    })
}

fn run_alone(setup: &Setup, start: &Start, store: &PageStore) -> Built {
    let Some(ids) = &start.ids else { return Built::default() };
    let Ok(mut supervisor) = Supervisor::with_own_data(setup) else { return Built::default() };
    supervisor.imitate_run(start);
    let mut image = None;
    let mut saved_calls = 0;
    let mut observe = |supervisor: &Supervisor, Pause { calls, is_last }| {
        let has_grown = calls - saved_calls > saved_calls / GROWTH_DIVISOR;
        let gains_enough = calls - saved_calls >= CALLS_MIN && (has_grown || is_last);
        if !gains_enough {
            return;
        }
        // A socket has a port of the run.
        let fits_any_run = |it: &Snapshot| !it.kernel().has_sockets() && ids.contains(&it.kernel().next_id());
        if let Some(mut snapshot) = supervisor.snapshot(store).ok().filter(fits_any_run) {
            snapshot.keep_temporary_files();
            image = Some(snapshot);
            saved_calls = calls;
        }
    };
    // The run's own start reports any error.
    let _ = supervisor.run_start(start, None, &mut observe);
    Built {
        image,
        cpu_time: supervisor.end().iter().map(|cost| cost.cpu_time).sum::<Duration>() + sys::thread_cpu_time(),
    }
}
