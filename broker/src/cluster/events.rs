//! What a client channel hears, in order, with messages that are on disk read back.

use std::{future::Future, pin::Pin};

use tokio::sync::mpsc;

use super::{ChannelEvent, Cluster};
use crate::{
    platform::{Platform, Sabotage},
    queue::{DeadLetter, Delivery, Message, Outcome, Spot},
    storage::Pages,
};

/// The events of one channel.
pub struct Events<P: Platform> {
    cluster: Cluster<P>,
    receiver: mpsc::UnboundedReceiver<ChannelEvent>,
    /// The next one, as long as its message is being read.
    next: Option<(ChannelEvent, Reading)>,
}

/// A message on its way from the disk.
type Reading = Pin<Box<dyn Future<Output = Message>>>;

impl<P: Platform> Events<P> {
    pub(super) fn new(cluster: Cluster<P>, receiver: mpsc::UnboundedReceiver<ChannelEvent>) -> Self {
        Self { cluster, receiver, next: None }
    }

    /// The next event; `None` after the channel was closed. Cancel-safe.
    pub async fn recv(&mut self) -> Option<ChannelEvent> {
        if self.next.is_none() {
            let event = self.receiver.recv().await?;
            if let Some(event) = self.complete(event) {
                return Some(event);
            }
        }
        let (_, reading) = self.next.as_mut()?;
        let message = reading.await;
        let (mut event, _) = self.next.take()?;
        if let Some(delivery) = delivery_in(&mut event) {
            (delivery.message, delivery.paged) = (message, None);
        }
        Some(event)
    }

    /// The next event, if there is one that waits for nothing.
    ///
    /// # Errors
    /// If there is none.
    pub fn try_recv(&mut self) -> Result<ChannelEvent, mpsc::error::TryRecvError> {
        if self.next.is_some() && !self.cluster.platform().sabotaged(Sabotage::ReadOvertaken) {
            return Err(mpsc::error::TryRecvError::Empty);
        }
        let event = self.receiver.try_recv()?;
        self.complete(event).ok_or(mpsc::error::TryRecvError::Empty)
    }

    /// The event with its message; `None` if that has to be read first.
    fn complete(&mut self, mut event: ChannelEvent) -> Option<ChannelEvent> {
        let Some(delivery) = delivery_in(&mut event) else { return Some(event) };
        let Some(spot) = delivery.paged.clone() else { return Some(event) };
        let pages = self.cluster.pages();
        if let Some(contents) = pages.look(spot.page()) {
            (delivery.message, delivery.paged) = (spot.message(&contents), None);
            return Some(event);
        }
        let cluster = self.cluster.clone();
        self.next = Some((event, Box::pin(async move { cluster.read(&spot).await })));
        None
    }
}

fn delivery_in(event: &mut ChannelEvent) -> Option<&mut Delivery> {
    match event {
        ChannelEvent::Deliver { delivery, .. }
        | ChannelEvent::Outcome { outcome: Outcome::Got { delivery: Some(delivery), .. }, .. } => Some(delivery),
        _ => None,
    }
}

impl<P: Platform> Cluster<P> {
    /// From now on queues may move messages to `pages`.
    pub fn page_to(&self, pages: Pages<P::Disk>) {
        self.inner.pages.set(pages).ok().expect("a node has one set of pages");
    }

    fn pages(&self) -> &Pages<P::Disk> {
        self.inner.pages.get().expect("only what went to a page is read from there")
    }

    /// Reads a message from disk. If that fails the node ends.
    async fn read(&self, spot: &Spot) -> Message {
        match self.pages().read(spot.page()).await {
            Ok(contents) => spot.message(&contents),
            Err(error) => {
                self.inner.driver.disk_failed(error);
                std::future::pending().await
            }
        }
    }

    /// Reads those of the messages that are on disk.
    pub(crate) async fn read_letters(&self, letters: &mut [DeadLetter]) {
        for letter in letters {
            if let Some(spot) = letter.paged.take() {
                letter.message = self.read(&spot).await;
            }
        }
    }
}
