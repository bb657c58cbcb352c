//! Graceful shutdown: the node transfers its leaderships, sends outstanding publisher confirms and closes client
//! connections.

use std::{rc::Rc, time::Duration};

use super::Server;
use crate::platform::Platform;

/// The time limit for the whole graceful shutdown.
const PATIENCE: Duration = Duration::from_secs(15);

const POLL: Duration = Duration::from_millis(10);

/// The close reason sent to clients, the same as RabbitMQ's.
const REASON: &str = "broker forced connection closure with reason 'shutdown'";

impl<P: Platform> Server<P> {
    /// Transfers leaderships and closes all client connections, waiting at most `SHUTDOWN_TIMEOUT`. The process may
    /// exit afterwards.
    pub(crate) async fn say_farewell(self: &Rc<Self>) {
        self.open.set(false);
        self.cluster.set_leaving(true);
        let platform = self.cluster.platform().clone();
        let all = async {
            self.cluster.hand_over().await;
            self.cluster.clients().close_all(REASON);
            // Do not wait for connections in the handshake: they have no state here and may never send anything.
            while self.seats.taken() > self.greeting.get() {
                platform.sleep(POLL).await;
            }
        };
        tokio::select! {
            biased;
            () = all => {}
            () = platform.sleep(PATIENCE) => {
                tracing::warn!("{} clients did not disconnect within {} s", self.seats.taken(), PATIENCE.as_secs());
            }
        }
    }
}
