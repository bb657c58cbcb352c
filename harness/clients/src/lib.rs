//! The workload clients: publishers, consumers, getters, lockers, subscribers and the final drain.
//!
//! Each client is a simulated machine with one AMQP connection and, by default, one channel. It records its operations
//! and their results in the history. An outcome that the client cannot know is recorded as unknown.

pub mod admin;
pub mod body;
pub mod consumer;
mod dead_letters;
mod declaration;
pub mod drain;
pub mod getter;
pub mod lapin;
mod lapin_link;
pub mod link;
mod link_error;
pub mod lock;
pub mod model;
pub mod native;
mod policy;
pub mod publisher;
pub mod publisher_faults;
mod stream;
pub mod subscriber;
mod tenant_client;

use std::{rc::Rc, time::Duration};

use ferret_engine::clients::RECONNECT_DELAY;
pub use ferret_engine::clients::{Phase, WorkloadState};
use ferret_events::{
    Change, ChangeId, ChangeOutcome, ChannelId, ClientId, CloseReason, Delivery, EventKind, QueueId, conditions::Broker,
};
use ferret_scenario::ClientKind;
use tokio::sync::oneshot;
use warren_platform::{NodeId, Platform};

use self::link::{Link, LinkEvent, LinkSetup};

pub use crate::{
    declaration::declared_arguments,
    link_error::LinkError,
    model::{
        client::{ModelClient, run_client as run_model_client},
        connection::table as field_table,
        draws::Draws,
    },
    native::frames::{FRAME_BYTES_MAX, FrameReader, encode as encode_frame, encode_content},
    policy::{MIRRORED, definitions, policies, policy_definitions},
    tenant_client::{add_tenant_definitions, run_client as run_tenant_client},
};

/// If a channel does not open within this time, the client drops the connection.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a client checks whether the run's phase has changed.
const PHASE_POLL: Duration = Duration::from_millis(50);

/// Counts a client in [`WorkloadState::busy`] until it is dropped, at the latest when the client's process ends.
struct BusyGuard(Rc<WorkloadState>);

impl BusyGuard {
    fn new(workload: &Rc<WorkloadState>) -> Self {
        workload.busy.set(workload.busy.get() + 1);
        Self(Rc::clone(workload))
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.0.busy.set(self.0.busy.get() - 1);
    }
}

/// A client's identity, queue and connection settings.
#[derive(Clone)]
pub struct ClientConfig {
    pub client: ClientId,
    pub queue: QueueId,
    pub setup: LinkSetup,
    pub kind: ClientKind,
    /// Whether the client depends on topology that another client declares.
    pub relies: bool,
    /// When the client stops, measured from the start of the load. With `None`, it stops in the usual phase for its
    /// client type.
    pub until: Option<Duration>,
    /// Returns the node and address for the given connection attempt (0, 1, 2, …). The address is empty while the
    /// client's target does not exist.
    pub choose: Rc<dyn Fn(usize) -> (NodeId, String)>,
}

impl ClientConfig {
    /// Tries one node after another until a connection succeeds. Returns `None` once the run reaches phase `until`.
    async fn connect<P: Platform>(
        &self,
        platform: &P,
        workload: &WorkloadState,
        attempt: &mut usize,
        until: Phase,
    ) -> Option<(Link, ChannelId, NodeId)> {
        while workload.phase.get() < until && !workload.is_past(self.until) {
            if self.relies && !workload.prepared.get() {
                platform.sleep(PHASE_POLL).await;
                continue;
            }
            let (node, address) = (self.choose)(*attempt);
            if address.is_empty() {
                platform.sleep(PHASE_POLL).await;
                continue;
            }
            *attempt += 1;
            match self.open(platform, workload, &address).await {
                Ok(link) => return Some((link, workload.recorder.channel_opened(self.client, node), node)),
                Err(error) => {
                    tracing::debug!(client = self.client.0, node = node.0, %error, "could not connect");
                    platform.sleep(RECONNECT_DELAY).await;
                }
            }
        }
        None
    }

    async fn open<P: Platform>(
        &self,
        platform: &P,
        workload: &WorkloadState,
        address: &str,
    ) -> Result<Link, LinkError> {
        let declaring = self.record_declare_request(workload);
        let link = Link::connect(self.kind, platform, address, &self.setup).await;
        record_declare_outcome(workload, declaring, link.is_ok());
        if self.setup.declare {
            match &link {
                Ok(_) => workload.accept_declaration(self.queue),
                Err(error) if error.is_refusal() => workload.refuse_declaration(self.queue, error.to_string()),
                Err(_) => {}
            }
        }

        if let Ok(Link::Native(link)) = &link {
            workload.recorder.update_conditions(|conditions| conditions.broker = Broker::from_product(link.product()));
        }
        link
    }

    /// Records that the client is about to declare its queue. Returns `None` if it declares no queue or changes are not
    /// recorded.
    fn record_declare_request(&self, workload: &WorkloadState) -> Option<ChangeId> {
        let change = Change::DeclareQueue { queue: self.queue };
        (workload.records_changes && self.setup.declare).then(|| workload.recorder.change_asked(self.client, change))
    }

    /// Opens more channels on `link`'s connection, one at a time, until there are `count` including the first.
    async fn open_extra_channels<P: Platform>(
        &self,
        platform: &P,
        workload: &WorkloadState,
        link: &Link,
        node: NodeId,
        count: u32,
    ) -> Vec<(Link, ChannelId)> {
        let mut siblings = Vec::new();
        for _ in 1..count {
            let declaring = self.record_declare_request(workload);
            let mut sibling = link.sibling(&self.setup);
            let ready = wait_for_channel(platform, &mut sibling).await;
            record_declare_outcome(workload, declaring, ready);
            if !ready {
                break;
            }
            siblings.push((sibling, workload.recorder.channel_reopened(self.client, node)));
        }
        siblings
    }
}

/// Waits for a requested channel to open. Returns `false` on timeout or if the connection closes.
async fn wait_for_channel<P: Platform>(platform: &P, link: &mut Link) -> bool {
    let timeout = platform.sleep(REOPEN_TIMEOUT);
    tokio::pin!(timeout);
    loop {
        tokio::select! {
            biased;
            event = link.next() => match event {
                LinkEvent::Reopened => return true,
                LinkEvent::Closed(_) => return false,
                _ => {}
            },
            () = &mut timeout => return false,
        }
    }
}

/// Spawns `task`, and returns a receiver that completes when the task ends.
fn spawn_joinable<P: Platform>(platform: &P, task: impl Future<Output = ()> + 'static) -> oneshot::Receiver<()> {
    let (done, end) = oneshot::channel();
    platform.spawn("client channel", async move {
        task.await;
        // The receiver may have been dropped.
        let _ = done.send(());
    });
    end
}

/// Records the outcome of a queue declaration: done, or otherwise unknown.
fn record_declare_outcome(workload: &WorkloadState, declaring: Option<ChangeId>, done: bool) {
    if let Some(id) = declaring {
        let outcome = if done { ChangeOutcome::Done } else { ChangeOutcome::Unknown };
        workload.recorder.record(EventKind::ChangeAnswered { id, outcome });
    }
}

/// A guard that records the end of a channel, either through [`Self::record_lost`] or on drop if the client crashes.
struct OpenChannel {
    workload: Rc<WorkloadState>,
    id: ChannelId,
    is_lost: bool,
}

impl OpenChannel {
    fn new(workload: &Rc<WorkloadState>, id: ChannelId) -> Self {
        Self { workload: Rc::clone(workload), id, is_lost: false }
    }

    fn record_lost(mut self, reason: String) {
        self.is_lost = true;
        self.workload.recorder.record(EventKind::ChannelLost { channel: self.id, reason });
    }
}

impl Drop for OpenChannel {
    fn drop(&mut self) {
        if !self.is_lost {
            let reason = CloseReason::ClientCrashed.to_string();
            self.workload.recorder.record(EventKind::ChannelLost { channel: self.id, reason });
        }
    }
}

/// Converts a received message to its history record.
fn delivery(incoming: &link::Incoming) -> Delivery {
    Delivery {
        message: body::decode(&incoming.body)
            .filter(|_| body::has_expected_properties(&incoming.body, &incoming.properties)),
        redelivered: incoming.redelivered,
        delivery_count: incoming.delivery_count,
        tag: incoming.tag,
    }
}
