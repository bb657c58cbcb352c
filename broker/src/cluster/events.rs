//! The ordered event stream of a client channel. Paged-out messages are read back from disk here.
//!
//! If a consumer stops reading its socket, its deliveries wait here. They would keep their messages in memory after the
//! queue has paged them out. So above a node-wide limit, a delivery is buffered without its message, which is fetched
//! from the queue just before sending.

use std::{future::Future, pin::Pin, rc::Rc};

use tokio::sync::mpsc;

use super::{ChannelEvent, Cluster, Inner};
use crate::{
    budget::{Budget, Charge},
    platform::{GroupId, Platform},
    queue::{ConsumerKey, DeadLetter, Delivery, Message, MessageLocation, Outcome},
    storage::Pages,
};

/// The events of one channel.
pub struct Events<P: Platform> {
    cluster: Cluster<P>,
    receiver: mpsc::UnboundedReceiver<Queued>,
    /// The next event, while it waits for the budget or the disk.
    next: Option<Loading>,
    /// The memory of messages on their way to the client. A delivery waits until this budget admits it.
    budget: Rc<Budget>,
}

/// Yields an event with its message, or `None` if the queue has revoked the delivery in the meantime.
type Loading = Pin<Box<dyn Future<Output = Option<ChannelEvent>>>>;

/// An event buffered for a channel.
pub(super) struct Queued {
    event: ChannelEvent,
    /// The size of the message, if it was omitted from the event and must be fetched from the queue.
    detached_bytes: Option<usize>,
    /// Charges the event's message to the memory budget until dropped.
    _charge: Option<Charge>,
}

impl From<ChannelEvent> for Queued {
    fn from(event: ChannelEvent) -> Self {
        Self { event, detached_bytes: None, _charge: None }
    }
}

impl<P: Platform> Events<P> {
    pub(super) fn new(cluster: Cluster<P>, receiver: mpsc::UnboundedReceiver<Queued>) -> Self {
        Self { cluster, receiver, next: None, budget: Budget::new(u64::MAX) }
    }

    /// Makes deliveries wait until `budget` admits them.
    pub(crate) fn limited_by(self, budget: Rc<Budget>) -> Self {
        Self { budget, ..self }
    }

    /// The next event; `None` after the channel was closed. Cancel-safe.
    pub async fn recv(&mut self) -> Option<ChannelEvent> {
        loop {
            let event = match &mut self.next {
                Some(loading) => {
                    let event = loading.await;
                    self.next = None;
                    event
                }
                None => {
                    let queued = self.receiver.recv().await?;
                    self.complete(queued)
                }
            };
            if event.is_some() {
                return event;
            }
        }
    }

    /// Returns the next event without waiting.
    ///
    /// # Errors
    /// Fails if no event is ready.
    pub(crate) fn try_recv(&mut self) -> Result<ChannelEvent, mpsc::error::TryRecvError> {
        if planted!(self.cluster.platform(), self.next.is_some(), ReadOvertaken => false) {
            return Err(mpsc::error::TryRecvError::Empty);
        }
        let queued = self.receiver.try_recv()?;
        self.complete(queued).ok_or(mpsc::error::TryRecvError::Empty)
    }

    /// Returns the event if its message is available. Otherwise starts loading the message and returns `None`.
    fn complete(&mut self, mut queued: Queued) -> Option<ChannelEvent> {
        let Some(delivery) = delivery_in(&mut queued.event) else { return Some(queued.event) };
        let attached_bytes = delivery.paged.as_ref().map_or(content_bytes(&delivery.message), MessageLocation::bytes);
        let bytes = queued.detached_bytes.unwrap_or(attached_bytes);
        if queued.detached_bytes.is_none() && self.budget.admits(bytes) {
            let Some(spot) = &delivery.paged else { return Some(queued.event) };
            if let Some(contents) = self.cluster.pages().look(spot.page()) {
                delivery.message = spot.message(&contents);
                delivery.paged = None;
                return Some(queued.event);
            }
        }
        self.next = Some(Box::pin(self.cluster.clone().load(queued, bytes, Rc::clone(&self.budget))));
        None
    }
}

impl<P: Platform> Inner<P> {
    /// Hands a delivery of a replicated queue to its channel.
    pub(super) fn queue_delivery(&self, group: GroupId, to: ConsumerKey, mut delivery: Delivery) {
        let budget = &self.resources.queued_deliveries;
        let bytes = content_bytes(&delivery.message);
        let detaches = bytes > 0
            && budget.is_exceeded()
            && self.queues.borrow().get(&group).is_some_and(|queue| queue.state.holder(delivery.number).is_some());
        if detaches {
            delivery.message = Message::default();
        }
        let event = ChannelEvent::Deliver { group, consumer: to.consumer, delivery };
        let charge = (!detaches).then(|| budget.charge(bytes));
        let queued = Queued { event, detached_bytes: detaches.then_some(bytes), _charge: charge };
        self.channels.borrow().send(to.channel.channel, queued);
    }
}

fn content_bytes(message: &Message) -> usize {
    message.properties.len() + message.body.len()
}

fn delivery_in(event: &mut ChannelEvent) -> Option<&mut Delivery> {
    match event {
        ChannelEvent::Deliver { delivery, .. }
        | ChannelEvent::Outcome { outcome: Outcome::Got { delivery: Some(delivery), .. }, .. } => Some(delivery),
        _ => None,
    }
}

impl<P: Platform> Cluster<P> {
    /// Enables paging of messages to `pages`.
    pub(crate) fn page_to(&self, pages: Pages<P::Disk>) {
        self.inner.pages.set(pages).ok().expect("a node has one set of pages");
    }

    fn pages(&self) -> &Pages<P::Disk> {
        self.inner.pages.get().expect("paging is enabled if a message was paged out")
    }

    /// Waits until `budget` admits a message of `bytes`, then fetches the message from its queue or from disk.
    async fn load(self, mut queued: Queued, bytes: usize, budget: Rc<Budget>) -> Option<ChannelEvent> {
        budget.admission(bytes).await;
        if queued.detached_bytes.is_some()
            && let ChannelEvent::Deliver { group, delivery, .. } = &mut queued.event
        {
            (delivery.message, delivery.paged) =
                self.inner.queues.borrow().get(group)?.state.held_message(delivery.number)?;
        }
        if let Some(delivery) = delivery_in(&mut queued.event)
            && let Some(spot) = delivery.paged.take()
        {
            let _page = budget.charge(spot.page().place().total() as usize);
            delivery.message = self.read_paged(&spot).await;
        }
        Some(queued.event)
    }

    /// Reads a message from disk. A read error stops the node.
    pub(crate) async fn read_paged(&self, spot: &MessageLocation) -> Message {
        match self.pages().read(spot.page()).await {
            Ok(contents) => spot.message(&contents),
            Err(error) => {
                self.inner.driver.disk_failed(error);
                std::future::pending().await
            }
        }
    }

    /// Loads the messages of any dead letters that are paged out.
    pub(crate) async fn load_dead_letters(&self, letters: &mut [DeadLetter]) {
        for letter in letters {
            if let Some(spot) = letter.paged.take() {
                letter.message = self.read_paged(&spot).await;
            }
        }
    }
}
