//! Bounds the memory of requests that connections have read and channels have not handled yet.
//!
//! A connection stops reading its socket (TCP backpressure) while that memory can be released without its client.
//! Unfinished bodies can only be completed by their clients, so stopping all of them would deadlock. Once they exceed
//! `--memory`, connections take turns: one at a time completes its message. A client is refused only if that does not
//! keep the total within `--memory` plus the largest message size.

use std::{pin::pin, rc::Rc, sync::Arc, time::Duration};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{
    AmqpConfig,
    blocked_notifier::BlockedNotifier,
    content::Request,
    error::{AmqpError, ReplyCode},
    publish::LOW_ON_MEMORY,
};
use crate::{
    budget::{Budget, Charge},
    platform::Platform,
};

/// The memory limit for methods queued on all channels of one connection, in bytes.
const METHOD_BYTES_MAX: u64 = 4 << 20;

/// How long a connection may hold the exclusive permit to complete a message under memory pressure.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection that has waited this long for memory gets `connection.blocked`.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);

/// The limits that all connections of a node share.
#[derive(Clone)]
pub(super) struct IntakeLimits {
    /// The memory budget for partly received message bodies.
    unfinished: Rc<Budget>,
    /// The memory budget for open transactions. It is separate, so that long transactions cannot starve other
    /// publishers.
    pub(super) transactions: Rc<Budget>,
    /// The memory budget for complete requests that their channel has not handled yet.
    waiting: Rc<Budget>,
    turn: Arc<Semaphore>,
    /// Connections take turns while `unfinished` is above this.
    turns_from_bytes: u64,
    /// Bytes of unfinished bodies that a connection may always hold, so that small messages are never locked out.
    exempt_bytes: usize,
}

impl IntakeLimits {
    pub(super) fn new(config: &AmqpConfig) -> Self {
        Self {
            // One message of the largest size always fits.
            unfinished: Budget::new(config.contents_max.saturating_add(config.message_size_max)),
            transactions: Budget::new(config.contents_max.saturating_add(config.message_size_max)),
            waiting: Budget::new(config.contents_max),
            turn: Arc::new(Semaphore::new(1)),
            turns_from_bytes: config.contents_max,
            exempt_bytes: config.frame_max as usize,
        }
    }
}

/// One connection's use of the limits.
pub(super) struct Intake {
    limits: IntakeLimits,
    bodies: Rc<Budget>,
    methods: Rc<Budget>,
    /// The exclusive permit to complete a message under memory pressure, and its expiry time.
    turn: Option<(OwnedSemaphorePermit, Duration)>,
    /// The connection has had a turn for its unfinished bodies.
    had_turn: bool,
}

/// Why a connection must not read its next frame yet.
#[derive(Clone, Copy)]
pub(super) enum Pause {
    /// Too many complete requests wait on this node.
    Messages,
    /// Too many methods wait for this connection's channels.
    Methods,
    /// Too many bodies are unfinished on this node.
    Turn,
}

impl Intake {
    pub(super) fn new(limits: &IntakeLimits) -> Self {
        let bodies = limits.unfinished.nested(u64::MAX);
        let methods = limits.waiting.nested(METHOD_BYTES_MAX);
        Self { limits: limits.clone(), bodies, methods, turn: None, had_turn: false }
    }

    /// An empty charge for the unfinished body of a channel.
    pub(super) fn body_charge(&self) -> Charge {
        self.bodies.charge(0)
    }

    /// Checks the limits after a frame that left a body unfinished.
    ///
    /// # Errors
    /// 506 beyond the limit for unfinished bodies.
    pub(super) fn check_unfinished(&self) -> Result<Option<Pause>, AmqpError> {
        let IntakeLimits { unfinished, waiting, turns_from_bytes, exempt_bytes, .. } = &self.limits;
        let needs_turn = unfinished.used() > *turns_from_bytes && self.bodies.used() > *exempt_bytes as u64;
        let is_over_limit = self.had_turn && unfinished.is_exceeded();
        if needs_turn && is_over_limit {
            let text = format!(
                "unfinished messages exceed this node's limit of {} bytes: send fewer large \
                 messages at once, or raise --memory",
                unfinished.limit()
            );
            return Err(AmqpError::new(ReplyCode::ResourceError, text));
        }
        if needs_turn && self.turn.is_none() {
            return Ok(Some(Pause::Turn));
        }
        Ok(waiting.is_exceeded().then_some(Pause::Messages))
    }

    /// Counts a complete request until its channel has handled it.
    pub(super) fn charge(&mut self, request: &mut Request) -> Option<Pause> {
        if self.bodies.used() == 0 {
            self.turn = None;
            self.had_turn = false;
        }
        let weight = request.memory_bytes();
        match request {
            Request::Publish(_, content) => {
                content.charge = Some(self.limits.waiting.charge(weight));
                self.limits.waiting.is_exceeded().then_some(Pause::Messages)
            }
            Request::Method(_, charge) => {
                *charge = Some(self.methods.charge(weight));
                (!self.methods.admits(0)).then_some(Pause::Methods)
            }
            Request::TooLarge { .. } | Request::ConnectionEnds => None,
        }
    }

    /// Waits until the connection may read again.
    pub(super) async fn wait<P: Platform>(&mut self, pause: Pause, platform: &P, blocked_notifier: &BlockedNotifier) {
        match pause {
            Pause::Methods => {
                self.end_turn();
                return self.methods.admission(0).await;
            }
            Pause::Turn => {
                let permit = Arc::clone(&self.limits.turn).acquire_owned().await;
                self.turn = Some((permit.expect("the semaphore is never closed"), platform.now() + TURN_TIMEOUT));
                self.had_turn = true;
            }
            Pause::Messages => {}
        }
        let mut room = pin!(self.limits.waiting.wait_until_within_limit());
        let since = platform.now();
        tokio::select! {
            biased;
            () = &mut room => {}
            () = platform.sleep(BLOCKED_AFTER) => {
                blocked_notifier.block(LOW_ON_MEMORY);
                room.await;
                blocked_notifier.unblock();
            }
        }
        // Other connections could not have used the turn meanwhile.
        if let Some((_, end)) = &mut self.turn {
            *end += platform.now().saturating_sub(since);
        }
    }

    /// Waits until this connection's turn to finish a message under memory pressure has expired. Waits forever if it
    /// has no turn. Cancel-safe.
    pub(super) async fn turn_expired<P: Platform>(&self, platform: &P) {
        let Some((_, end)) = &self.turn else { return std::future::pending().await };
        if *end > platform.now() {
            platform.sleep(end.saturating_sub(platform.now())).await;
        }
    }

    pub(super) fn end_turn(&mut self) {
        self.turn = None;
    }
}
