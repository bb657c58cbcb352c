//! Empties the application's queues at the end of a run, to distinguish lost messages from messages that are still
//! queued.
//!
//! Messages of other producers are requeued.

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use amq_protocol::protocol::{
    AMQPClass,
    basic::{self, AMQPMethod as Basic},
    queue,
};
use ferret_analysis::ledger::{
    Evidence, Ledger, Outcome,
    intervals::Disturbances,
    login::Login,
    recording::{DIRECT_REPLY, Drained, Recorder, Seen, Time},
    topology::Exports,
};
use ferret_events::{EventKind, QueueId};
use warren_platform::NodeId;

use crate::proxy::{
    amqp,
    client::{Client, ClientError, Received},
    machine::Network,
    tracker::{Origin, Tracker},
};

const PAUSE: Duration = Duration::from_millis(200);
const NOT_FOUND: u16 = 404;
const LOCKED: u16 = 405;
/// The codes with which queues refuse `basic.get`.
const NO_GET: [u16; 2] = [LOCKED, 540];

/// Why a queue could not be emptied. The history stores these texts.
#[derive(Debug, thiserror::Error)]
pub enum DrainError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("the broker did not answer `queue.declare`")]
    UnexpectedReply,
    #[error("it is exclusive. Close its connection before the verdict")]
    Exclusive,
    #[error("it has consumers that Ferret does not see. Stop them, or connect them through AMQP_URL")]
    UnseenConsumers,
    #[error("messages keep arriving. Stop its producers before the verdict")]
    StillFilling,
    #[error("another consumer is its active one. Stop that one before the verdict")]
    OtherActiveConsumer,
}

/// The queues that the next pass of the drain can read.
struct Candidates {
    /// The queues that have not been drained yet.
    undrained: BTreeSet<QueueId>,
    /// The queues on the path of a missing message.
    with_missing: BTreeSet<QueueId>,
}

/// A client that the drain reuses for the next queue.
struct OpenClient {
    login: Login,
    client: Client,
}

pub struct Drain {
    pub recorder: Rc<Recorder>,
    pub node: NodeId,
    pub network: Rc<dyn Network>,
    /// The login that the drain tries first in every virtual host. If it fails, the drain tries the application's
    /// logins.
    pub login: Login,
}

impl Drain {
    /// Drains the queues, and repeats that for up to `grace` while messages are missing. They can be on their way back
    /// from a consumer, or between two queues.
    pub async fn run(&self, exports: &Exports, disturbances: &Disturbances, grace: Time) {
        let is_phase = |seen: &Seen| matches!(seen, Seen::Event(EventKind::DrainBegan | EventKind::DrainEnded { .. }));
        self.recorder.write().remove_events(is_phase);
        self.recorder.write().drained.clear();
        self.recorder.write().record(self.recorder.now(), EventKind::DrainBegan);
        let mut deadline = None;
        let mut pause = PAUSE;
        loop {
            let Candidates { undrained: mut queues, with_missing } = self.candidates(exports, disturbances);
            if queues.is_empty() {
                let now = self.recorder.now();
                if with_missing.is_empty() || now >= *deadline.get_or_insert(now + grace) {
                    break;
                }
                self.network.sleep(pause).await;
                queues = with_missing;
                pause = (2 * pause).min(10 * PAUSE);
            }
            self.drain_all(queues).await;
        }
        let failure = self.recorder.read().drained.values().find_map(|it| it.error.as_ref().map(ToString::to_string));
        let ended = EventKind::DrainEnded { complete: failure.is_none(), reason: failure.unwrap_or_default() };
        self.recorder.write().record(self.recorder.now(), ended);
    }

    fn candidates(&self, exports: &Exports, disturbances: &Disturbances) -> Candidates {
        let recording = &*self.recorder.read();
        let evidence = Evidence::new(recording, exports, disturbances);
        let ledger = Ledger::of(&evidence);
        let rules = |queue: &QueueId| evidence.topology.rules(*queue, self.recorder.now());
        let is_readable = |queue: &QueueId| !rules(queue).is_stream() && &*recording.queue(*queue).name != DIRECT_REPLY;
        let is_unseen = |outcome: &Outcome| matches!(outcome, Outcome::Lost(_) | Outcome::Unchecked(_));
        let missing = ledger
            .with(is_unseen)
            .into_iter()
            .flat_map(|(account, _)| &account.entries)
            .filter_map(|entry| entry.queue);
        let with_missing = missing.filter(is_readable).collect::<BTreeSet<_>>();
        let routed = ledger.entries().filter_map(|(_, entry)| entry.queue);
        let named = recording.requests.iter().filter_map(|request| request.change.as_ref()?.declared_queue());
        let consumed =
            recording.consumers.iter().map(|consumer| consumer.queue).chain(recording.gets.iter().map(|get| get.queue));
        // Only their owners can read exclusive queues, and a run can have thousands.
        let used = routed.chain(named).chain(consumed).filter(|queue| is_readable(queue) && !rules(queue).exclusive);
        let undrained = used.chain(with_missing.iter().copied()).filter(|queue| !recording.drained.contains_key(queue));
        Candidates { undrained: undrained.collect::<BTreeSet<_>>(), with_missing }
    }

    async fn drain_all(&self, queues: BTreeSet<QueueId>) {
        let mut open: Option<OpenClient> = None;
        for queue in queues {
            let vhost = self.recorder.read().queue(queue).vhost.to_string();
            let of_application = |vhost: &str| -> BTreeSet<Login> {
                let recording = self.recorder.read();
                recording
                    .connections
                    .iter()
                    .map(|connection| &connection.login)
                    .filter(|login| login.vhost == vhost)
                    .cloned()
                    .collect::<BTreeSet<_>>()
            };
            let mut result = self.drain(&mut open, &Login { vhost: vhost.clone(), ..self.login.clone() }, queue).await;
            for login in if result.is_err() { of_application(&vhost) } else { BTreeSet::new() } {
                if login.response != self.login.response && self.drain(&mut open, &login, queue).await.is_ok() {
                    result = Ok(());
                    break;
                }
            }
            let drained = Drained { at: self.recorder.now(), error: result.err().map(Into::into) };
            self.recorder.write().drained.insert(queue, drained);
        }
        if let Some(OpenClient { client, .. }) = open {
            // The messages were seen, whether or not their acks arrive.
            let _ = client.close().await;
        }
    }

    /// Drains one queue. Reuses the `open` client if it has this login, and leaves a usable client there.
    async fn drain(&self, open: &mut Option<OpenClient>, login: &Login, queue: QueueId) -> Result<(), DrainError> {
        let name = Rc::clone(&self.recorder.read().queue(queue).name);
        let mut client = match open.take() {
            Some(open) if open.login == *login => open.client,
            other => {
                if let Some(OpenClient { client, .. }) = other {
                    let _ = client.close().await;
                }
                self.connect(login).await?
            }
        };
        let consumers = match inspect(&mut client, &name).await {
            // RabbitMQ uses the same code for a queue whose node or process is down.
            Err(DrainError::Client(ClientError::Refused { code: NOT_FOUND, text })) if text.contains("no queue") => {
                return Ok(());
            }
            Err(DrainError::Client(ClientError::Refused { code: LOCKED, .. })) => return Err(DrainError::Exclusive),
            status => status?.consumer_count as usize,
        };
        let own = self
            .recorder
            .read()
            .consumers
            .iter()
            .filter(|consumer| consumer.queue == queue && consumer.end.is_none())
            .count();
        match self.get_all(&mut client, &name).await {
            Err(DrainError::Client(ClientError::Refused { code, .. })) if NO_GET.contains(&code) => {
                let mut client = self.connect(login).await?;
                self.consume_all(&mut client, &name).await?;
                client.close().await?;
            }
            Err(error) => return Err(error),
            Ok(()) => *open = Some(OpenClient { login: login.clone(), client }),
        }
        if consumers > own { Err(DrainError::UnseenConsumers) } else { Ok(()) }
    }

    async fn connect(&self, login: &Login) -> Result<Client, ClientError> {
        let stream = amqp::connect(Tracker::new(&self.recorder, self.node, Origin::Drain), &self.network);
        Client::open(stream, Rc::clone(&self.network), login, "drain").await
    }

    async fn get_all(&self, client: &mut Client, queue: &str) -> Result<(), DrainError> {
        // Gets are pipelined once the queue has shown that it holds messages.
        const BATCH_MAX: usize = 50;
        // Another producer can keep the queue from ever becoming empty.
        let mut left = u64::from(inspect(client, queue).await?.message_count) + 100 * BATCH_MAX as u64;
        let mut batch = 1;
        while left > 0 {
            for _ in 0..batch {
                client.send(AMQPClass::Basic(Basic::Get(basic::Get { queue: queue.into(), no_ack: false }))).await?;
            }
            for _ in 0..batch {
                client.reply().await?;
            }
            if self.ack_own(client).await? < batch {
                return Ok(());
            }
            left = left.saturating_sub(batch as u64);
            batch = BATCH_MAX.min(2 * batch);
        }
        Err(DrainError::StillFilling)
    }

    async fn consume_all(&self, client: &mut Client, queue: &str) -> Result<(), DrainError> {
        client
            .call(AMQPClass::Basic(Basic::Consume(basic::Consume { queue: queue.into(), ..basic::Consume::default() })))
            .await?;
        loop {
            self.network.sleep(2 * PAUSE).await;
            match (inspect(client, queue).await?.message_count, self.ack_own(client).await?) {
                (0, 0) => return Ok(()),
                (_, 0) => return Err(DrainError::OtherActiveConsumer),
                _ => {}
            }
        }
    }

    /// Acks the received messages of this run. Returns the number of all received messages.
    async fn ack_own(&self, client: &mut Client) -> Result<usize, DrainError> {
        let received = std::mem::take(&mut client.received);
        for Received { tag, properties } in &received {
            if self.recorder.publish_marked_in(properties).is_some() {
                client.send(AMQPClass::Basic(Basic::Ack(basic::Ack { delivery_tag: *tag, multiple: false }))).await?;
            }
        }
        Ok(received.len())
    }
}

async fn inspect(client: &mut Client, name: &str) -> Result<queue::DeclareOk, DrainError> {
    let declare = queue::Declare { queue: name.into(), passive: true, ..queue::Declare::default() };
    match client.call(AMQPClass::Queue(queue::AMQPMethod::Declare(declare))).await? {
        AMQPClass::Queue(queue::AMQPMethod::DeclareOk(status)) => Ok(status),
        _ => Err(DrainError::UnexpectedReply),
    }
}
