//! Builds and runs small worlds for tests.

use std::{future::Future, rc::Rc, time::Duration};

use ferret_sim::{LocalBoxFuture, MachineId, SimPlatform, World, WorldConfig};
use warren_platform::NodeId;

/// Creates a world that discards observations.
pub fn world(config: WorldConfig) -> World {
    World::new(config, Rc::new(|_, _, _| {}))
}

/// Adds a machine whose process runs `main` at each start.
pub fn machine<F: Future<Output = ()> + 'static>(
    world: &World,
    name: &str,
    main: impl Fn(SimPlatform) -> F + 'static,
) -> MachineId {
    world.add_machine(name, NodeId(0), move |platform| -> LocalBoxFuture<'static, ()> { Box::pin(main(platform)) })
}

pub fn run(world: &World, duration: Duration) {
    world.run_for(duration).expect("no task panics");
}

pub const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

pub const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}
