//! A workload link that uses the unmodified `lapin` crate, for scenarios that test a real client library.
//!
//! One task executes commands in order, as an application would. Separate tasks report confirms, deliveries and the end
//! of the connection. lapin's automatic recovery is disabled.

use std::{rc::Rc, time::Duration};

use ::lapin::{
    Channel, Confirmation,
    message::{BasicReturnMessage, Delivery},
    options::{
        BasicAckOptions, BasicConsumeOptions, BasicGetOptions, BasicNackOptions, BasicPublishOptions, BasicQosOptions,
        BasicRejectOptions, ConfirmSelectOptions, QueueDeclareOptions,
    },
    types::FieldTable,
};
use amq_protocol::protocol::BasicProperties;
use ferret_events::{CloseReason, PublishOutcome, Settle};
use tokio::{sync::mpsc, task::AbortHandle};
use warren_platform::Platform;

use super::{
    lapin::{self, Connection, Options},
    link::{Incoming, LinkEvent, LinkSetup, Route},
    link_error::LinkError,
    native,
};

const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How often lapin is polled for its own background work. Our calls are all watched and need no polling.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// The maximum frame size in bytes. It is small because lapin buffers 32 frames per connection. Larger bodies span
/// several frames.
const FRAME_MAX: u32 = 32 * 1024;

/// A lapin connection with one channel.
pub struct LapinLink {
    commands: mpsc::UnboundedSender<Command>,
    events: mpsc::UnboundedReceiver<LinkEvent>,
    tag_last: u64,
    /// Keeps the connection, and with it lapin's thread, alive as long as the link.
    _connection: Rc<Connection>,
    worker: AbortHandle,
}

enum Command {
    Publish { tag: u64, route: Route, properties: Box<BasicProperties>, body: Vec<u8> },
    Consume { queue: String, no_ack: bool },
    Get { queue: String, no_ack: bool },
    Settle { tag: u64, settle: Settle },
    Close,
}

impl LapinLink {
    /// Connects and prepares the channel.
    ///
    /// # Errors
    /// The error from lapin or the platform.
    pub async fn connect<P: Platform>(platform: &P, address: &str, setup: &LinkSetup) -> Result<Self, LinkError> {
        let opening = async {
            let login = crate::native::Login::parse(address)?;
            let stream = platform.connect(&login.address).await.map_err(LinkError::Connect)?;
            let mut options = Options { poll_every: Some(POLL_EVERY), ..Options::default() };
            login.apply_to(&mut options.uri);
            options.uri.query.frame_max = Some(FRAME_MAX);
            let connection = lapin::connect(platform, stream, options).await.map_err(LinkError::Lapin)?;
            let prepared = connection.watch(prepare(&connection, setup)).await;
            let channel = prepared.map_err(LinkError::Lapin)?;
            Ok::<_, LinkError>((connection, channel))
        };
        let (connection, channel) = tokio::select! {
            biased;
            opened = opening => opened?,
            () = platform.sleep(OPEN_TIMEOUT) => return Err(LinkError::Ended(CloseReason::OpenTimeout)),
        };
        let connection = Rc::new(connection);
        let (commands, queue) = mpsc::unbounded_channel();
        let (sink, events) = mpsc::unbounded_channel();
        let worker = Worker { platform: platform.clone(), channel, connection: connection.clone(), sink: sink.clone() };
        let worker = platform.spawn("lapin commands", connection.watch(worker.run(queue)));
        Ok(Self { commands, events, tag_last: 0, _connection: connection, worker })
    }

    pub fn publish(&mut self, route: Route, properties: BasicProperties, body: Vec<u8>) -> u64 {
        self.tag_last += 1;
        self.send(Command::Publish { tag: self.tag_last, route, properties: Box::new(properties), body });
        self.tag_last
    }

    pub fn consume(&mut self, queue: &str, no_ack: bool) {
        self.send(Command::Consume { queue: queue.into(), no_ack });
    }

    pub fn get(&mut self, queue: &str, no_ack: bool) {
        self.send(Command::Get { queue: queue.into(), no_ack });
    }

    pub fn settle(&mut self, tag: u64, settle: Settle) {
        self.send(Command::Settle { tag, settle });
    }

    pub async fn next(&mut self) -> LinkEvent {
        self.events.recv().await.unwrap_or_else(|| LinkEvent::Closed("connection lost".into()))
    }

    pub async fn close(&mut self) -> bool {
        self.send(Command::Close);
        loop {
            if let LinkEvent::Closed(reason) = self.next().await {
                return CloseReason::parse(&reason) == CloseReason::ConnectionCloseOk;
            }
        }
    }

    /// Sends a command to the worker. Errors are ignored, because a worker that has exited has already emitted
    /// `Closed`.
    fn send(&self, command: Command) {
        let _ = self.commands.send(command);
    }
}

impl Drop for LapinLink {
    fn drop(&mut self) {
        self.worker.abort();
    }
}

async fn prepare(connection: &Connection, setup: &LinkSetup) -> Result<Channel, ::lapin::Error> {
    let channel = connection.create_channel().await?;
    let durable = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
    if setup.declare {
        channel.queue_declare(setup.queue.as_str().into(), durable, native::queue_arguments(setup)).await?;
    }
    if setup.confirms {
        channel.confirm_select(ConfirmSelectOptions::default()).await?;
    }
    channel.basic_qos(setup.prefetch, BasicQosOptions::default()).await?;
    Ok(channel)
}

struct Worker<P: Platform> {
    platform: P,
    channel: Channel,
    connection: Rc<Connection>,
    sink: mpsc::UnboundedSender<LinkEvent>,
}

impl<P: Platform> Worker<P> {
    async fn run(self, mut commands: mpsc::UnboundedReceiver<Command>) {
        while let Some(command) = commands.recv().await {
            let last = matches!(command, Command::Close);
            if let Err(error) = self.execute(command).await {
                self.emit(LinkEvent::Closed(error.to_string()));
                return;
            }
            if last {
                self.emit(LinkEvent::Closed(CloseReason::ConnectionCloseOk.to_string()));
                return;
            }
        }
    }

    async fn execute(&self, command: Command) -> Result<(), ::lapin::Error> {
        match command {
            Command::Publish { tag, route: Route { exchange, key, mandatory }, properties, body } => {
                let options = BasicPublishOptions { mandatory, immediate: false };
                let confirm =
                    self.channel.basic_publish(exchange.into(), key.into(), options, &body, *properties).await?;
                let sink = self.sink.clone();
                self.platform.spawn("lapin confirm", async move {
                    let event = match confirm.await {
                        Ok(Confirmation::Ack(returned)) => {
                            report_return(returned, &sink).await;
                            LinkEvent::Outcome { tag, outcome: PublishOutcome::Confirmed }
                        }
                        Ok(Confirmation::Nack(returned)) => {
                            report_return(returned, &sink).await;
                            LinkEvent::Outcome { tag, outcome: PublishOutcome::Nacked }
                        }
                        Ok(Confirmation::NotRequested) => return,
                        Err(error) => LinkEvent::Closed(error.to_string()),
                    };
                    let _ = sink.send(event);
                });
            }
            Command::Consume { queue, no_ack } => {
                let options = BasicConsumeOptions { no_ack, ..BasicConsumeOptions::default() };
                let consumer =
                    self.channel.basic_consume(queue.into(), "ferret".into(), options, FieldTable::default()).await?;
                self.platform.spawn("lapin consumer", forward(consumer, self.channel.clone(), self.sink.clone()));
            }
            Command::Get { queue, no_ack } => {
                let got = self.channel.basic_get(queue.into(), BasicGetOptions { no_ack }).await?;
                self.emit(LinkEvent::Got(got.map(|got| incoming(got.delivery))));
            }
            Command::Settle { tag, settle } => match settle {
                Settle::Ack { multiple } => self.channel.basic_ack(tag, BasicAckOptions { multiple }).await?,
                Settle::Reject { requeue } => self.channel.basic_reject(tag, BasicRejectOptions { requeue }).await?,
                Settle::Nack { requeue, multiple } => {
                    self.channel.basic_nack(tag, BasicNackOptions { multiple, requeue }).await?;
                }
            },
            Command::Close => self.connection.close(200, "done".into()).await?,
        }
        Ok(())
    }

    fn emit(&self, event: LinkEvent) {
        let _ = self.sink.send(event);
    }
}

/// lapin attaches a returned message to the next confirm that it completes, which may be that of another publish. So
/// the publisher must identify the message by its body.
async fn report_return(returned: Option<BasicReturnMessage>, sink: &mpsc::UnboundedSender<LinkEvent>) {
    let Some(returned) = returned else { return };
    let _ = sink.send(LinkEvent::Returned(returned.delivery.data));

    // Another confirm of the same `basic.ack` may have the return of this task's own publish.
    tokio::task::yield_now().await;
}

/// Forwards a consumer's deliveries to `sink` until the consumer ends.
async fn forward(mut consumer: ::lapin::Consumer, channel: Channel, sink: mpsc::UnboundedSender<LinkEvent>) {
    loop {
        let event = match lapin::next(&mut consumer).await {
            Some(Ok(delivery)) => LinkEvent::Delivered(incoming(delivery)),
            Some(Err(error)) => LinkEvent::Closed(error.to_string()),
            None if !channel.status().connected() => LinkEvent::Closed("the consumer ended".into()),
            // On an open channel, only the broker's `basic.cancel` ends the stream.
            None => {
                let _ = sink.send(LinkEvent::Cancelled(0));
                LinkEvent::Closed(CloseReason::ConsumerCancelled.to_string())
            }
        };
        let closed = matches!(event, LinkEvent::Closed(_));
        if sink.send(event).is_err() || closed {
            return;
        }
    }
}

fn incoming(delivery: Delivery) -> Incoming {
    Incoming {
        consumer: 0,
        tag: delivery.delivery_tag,
        redelivered: delivery.redelivered,
        delivery_count: delivery.properties.headers().as_ref().and_then(native::delivery_count),
        properties: delivery.properties,
        body: delivery.data,
    }
}
