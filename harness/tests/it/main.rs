//! Ferret's integration tests, built as one binary.

mod availability;
mod banned_words;
mod chaos;
mod cli;
mod client_behavior;
mod combinations;
mod degrading_faults;
mod demo;
mod determinism;
mod disk;
mod end_to_end;
mod explain;
mod export;
mod faults;
mod fixture;
mod gate;
mod generated_docs;
mod growth;
mod installed;
mod judge;
mod lapin_lockstep;
mod live;
mod locks;
mod long_runs;
mod machine;
mod manual;
mod membership;
mod output_dir;
mod planted;
mod publisher_faults;
mod replay;
mod reproducer;
mod scenario_errors;
mod serve;
mod shells;
mod streams;
mod style;
mod swarm;
mod sweep;
mod triggers;
mod tutorials;
mod warnings;
mod watchdog;
mod workspace;

use std::{cell::RefCell, future::Future, rc::Rc, time::Duration};

use ferret::sim::{LocalBoxFuture, MachineId, SimPlatform, World, WorldConfig};
use warren::platform::NodeId;

/// Creates a world that discards observations.
fn world(config: WorldConfig) -> World {
    World::new(config, Rc::new(|_, _, _| {}))
}

/// Adds a machine whose process runs `main` at each start.
fn machine<F: Future<Output = ()> + 'static>(
    world: &World,
    name: &str,
    main: impl Fn(SimPlatform) -> F + 'static,
) -> MachineId {
    world.add_machine(name, NodeId(0), move |platform| -> LocalBoxFuture<'static, ()> { Box::pin(main(platform)) })
}

/// A shared list in which a simulated process records values for the test.
struct Recorded<T>(Rc<RefCell<Vec<T>>>);

impl<T> Clone for Recorded<T> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<T: Clone> Recorded<T> {
    fn new() -> Self {
        Self(Rc::default())
    }

    fn push(&self, value: T) {
        self.0.borrow_mut().push(value);
    }

    fn all(&self) -> Vec<T> {
        self.0.borrow().clone()
    }

    fn last(&self) -> Option<T> {
        self.0.borrow().last().cloned()
    }

    fn len(&self) -> usize {
        self.0.borrow().len()
    }
}

fn run(world: &World, duration: Duration) {
    world.run_for(duration).expect("no task panics");
}

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}
