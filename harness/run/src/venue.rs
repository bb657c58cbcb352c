//! Where clients work: on machines of a simulated world, or in this process beside a real cluster.

use std::rc::Rc;

use ferret_sim::{LocalBoxFuture, MachineId, SimPlatform, World};
use warren_platform::{NodeId, Platform};

/// The port on which simulated nodes take clients.
pub(super) const CLIENT_PORT: u16 = 5672;

/// A place for clients. Each is told of its platform when it starts.
pub trait Venue {
    type Platform: Platform;

    /// Adds a client, and starts it.
    fn add(&self, name: &str, boot: impl Fn(Self::Platform) -> LocalBoxFuture<'static, ()> + 'static) -> MachineId;

    /// Where each node takes clients, `host:port`, as the client with this number knows it.
    fn client_addresses(&self, client: u32) -> Rc<dyn Fn(NodeId) -> String>;

    /// Pulls the cable of a client: its connections stay, and nothing passes over them any more.
    fn unplug(client: &Self::Platform);
}

impl Venue for World {
    type Platform = SimPlatform;

    fn add(&self, name: &str, boot: impl Fn(SimPlatform) -> LocalBoxFuture<'static, ()> + 'static) -> MachineId {
        self.add_client(name, boot)
    }

    fn client_addresses(&self, _client: u32) -> Rc<dyn Fn(NodeId) -> String> {
        Rc::new(|node| format!("{node}:{CLIENT_PORT}"))
    }

    fn unplug(client: &SimPlatform) {
        client.unplug();
    }
}
