//! Graceful shutdown: the node transfers its leaderships, sends outstanding publisher confirms and closes client
//! connections.

use std::{rc::Rc, time::Duration};

use super::Server;
use crate::platform::Platform;

/// The time limit for the whole graceful shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The close reason sent to clients, the same as RabbitMQ's.
const CLOSE_REASON: &str = "broker forced connection closure with reason 'shutdown'";

impl<P: Platform> Server<P> {
    /// Transfers leaderships and closes all client connections, waiting at most `SHUTDOWN_TIMEOUT`. The process may
    /// exit afterwards.
    pub(crate) async fn shut_down(self: &Rc<Self>) {
        self.open.set(false);
        self.cluster.set_leaving(true);
        let platform = self.cluster.platform().clone();
        let all = async {
            planted!(platform, self.cluster.hand_over().await, StopKeepsLeadership => {});
            planted!(platform, self.cluster.clients().close_all(CLOSE_REASON), StopCutsClients => return);
            // Do not wait for connections in the handshake: they have no state here and may never send anything.
            while self.connection_slots.taken() > self.handshaking.get() {
                platform.sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = all => {}
            () = platform.sleep(SHUTDOWN_TIMEOUT) => {
                tracing::warn!("{} clients did not disconnect within {} s", self.connection_slots.taken(), SHUTDOWN_TIMEOUT.as_secs());
            }
        }
    }
}
