//! The released signature of `Proxy::relay`.

use std::rc::Rc;

use ferret_ledger::recording::Process;
use warren_platform::NodeId;

use super::Proxy;
use crate::machine::{Network, Stream};

impl Proxy {
    /// Relays a client's connection to `node` until it ends. `find_process` is used if Ferret did not start the client.
    pub async fn serve(
        self,
        client: impl Stream,
        (network, node): (Rc<dyn Network>, NodeId),
        find_process: impl Fn() -> Option<Process> + 'static,
    ) {
        self.relay(client, network, node, find_process).await;
    }
}
