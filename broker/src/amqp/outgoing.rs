//! The bounded output buffer of a connection, and the task that writes it to the socket.
//!
//! Callers append whole frames, and all frames of a message at once, so messages are never interleaved. A channel
//! awaits [`Outgoing::wait_for_space`] before taking new work. A client that does not read therefore pauses its own
//! channels and uses at most [`LIMIT`] plus one message.
//!
//! The buffers of all connections share a budget. While it is exceeded, large deliveries wait, and a connection whose
//! client has stopped reading is closed if it keeps another client waiting.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use amq_protocol::protocol::AMQPClass;
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    sync::Notify,
};

use super::codec;
use crate::{
    budget::{Budget, Charge, GUARANTEED_BYTES},
    platform::Platform,
};

/// A connection's channels pause when this many bytes are waiting to be written.
pub(super) const LIMIT: usize = 1 << 20;

/// The largest write buffer that is reused, in bytes. It is limited because an idle connection keeps the allocation.
const REUSED_BYTES_MAX: usize = 16 << 10;

/// How long a closing connection may take to write its remaining output.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a socket may accept nothing while other connections wait for the memory of its buffer.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A handle on a connection's output buffer.
#[derive(Clone)]
pub(super) struct Outgoing {
    shared: Rc<Shared>,
}

struct Shared {
    buffer: RefCell<Vec<u8>>,
    /// Bytes taken from the buffer that the socket has not accepted yet.
    in_flight: Cell<usize>,
    /// No more will be appended: flush and close.
    finished: Cell<bool>,
    /// The socket failed, so further output is discarded.
    broken: Cell<bool>,
    filled: Notify,
    drained: Notify,
    frame_max: u32,
    budget: Rc<Budget>,
    /// The memory charge for `buffer` and `in_flight`.
    charge: RefCell<Charge>,
    /// How many writes the socket has accepted.
    writes: Cell<u64>,
}

impl Outgoing {
    /// Creates an output buffer that counts against `node_budget`. `frame_max` is in bytes; 0 is unlimited.
    pub(super) fn new(frame_max: u32, node_budget: &Rc<Budget>) -> Self {
        let budget = node_budget.nested(LIMIT as u64);
        let shared = Shared {
            buffer: RefCell::default(),
            in_flight: Cell::new(0),
            finished: Cell::new(false),
            broken: Cell::new(false),
            filled: Notify::new(),
            drained: Notify::new(),
            frame_max,
            charge: RefCell::new(budget.charge(0)),
            budget,
            writes: Cell::new(0),
        };
        Self { shared: Rc::new(shared) }
    }

    pub(super) fn method(&self, channel: u16, method: &AMQPClass) {
        self.append(|buffer| codec::put_method(buffer, channel, method));
    }

    /// Appends a method and its content frames contiguously.
    pub(super) fn content(&self, channel: u16, method: &AMQPClass, properties: &[u8], body: &[u8]) {
        let frame_max = self.shared.frame_max;
        self.append(|buffer| {
            codec::put_method(buffer, channel, method);
            // Growing frame by frame would allocate up to twice the size. The margin covers the frame headers.
            buffer.reserve(properties.len() + body.len() + body.len() / 256 + 64);
            codec::put_content(buffer, channel, properties, body, frame_max);
        });
    }

    /// The budget that must admit a message before it is appended.
    pub(super) fn budget(&self) -> Rc<Budget> {
        Rc::clone(&self.shared.budget)
    }

    pub(super) fn has_space(&self) -> bool {
        self.pending_bytes() < LIMIT
    }

    /// Returns the number of bytes that the socket has not accepted yet.
    pub(super) fn pending_bytes(&self) -> usize {
        self.shared.buffer.borrow().len() + self.shared.in_flight.get()
    }

    /// Waits until fewer than [`LIMIT`] bytes are pending.
    pub(super) async fn wait_for_space(&self) {
        loop {
            // Create the future before the check, so that no wake-up is lost in between.
            let drained = self.shared.drained.notified();
            if self.has_space() {
                return;
            }
            drained.await;
        }
    }

    /// Signals the writer to flush the buffer, close the stream and exit.
    pub(super) fn finish(&self) {
        self.shared.finished.set(true);
        self.shared.filled.notify_one();
    }

    fn append(&self, write: impl FnOnce(&mut Vec<u8>)) {
        if self.shared.broken.get() {
            return;
        }
        write(&mut self.shared.buffer.borrow_mut());
        self.update_charge();
        self.shared.filled.notify_one();
    }

    fn update_charge(&self) {
        self.shared.charge.borrow_mut().resize(self.pending_bytes());
    }

    /// Runs the writer task, which writes and flushes the buffer in batches. Sends a heartbeat after half of
    /// `heartbeat` without output (never if zero). Returns when the stream fails or after [`Self::finish`].
    pub(super) async fn write_to<P: Platform>(
        self,
        platform: P,
        mut stream: impl AsyncWrite + Unpin,
        heartbeat: Duration,
    ) {
        let shared = &*self.shared;
        loop {
            if shared.buffer.borrow().is_empty() {
                if shared.finished.get() {
                    break;
                }
                if heartbeat.is_zero() {
                    shared.filled.notified().await;
                } else {
                    tokio::select! {
                        biased;
                        () = shared.filled.notified() => {}
                        () = platform.sleep(heartbeat / 2) => {
                            planted!(
                                platform,
                                codec::put_heartbeat(&mut shared.buffer.borrow_mut()),
                                HeartbeatUnsent => {}
                            );
                        }
                    }
                }
                continue;
            }
            let mut batch = shared.buffer.take();
            shared.in_flight.set(batch.len());
            let written = tokio::select! {
                biased;
                written = self.write_batch(&mut stream, &batch) => written,
                () = self.stalls_others(&platform) => false,
                () = self.final_flush_timeout(&platform) => false,
            };
            if shared.buffer.borrow().is_empty() && batch.capacity() <= REUSED_BYTES_MAX {
                batch.clear();
                shared.buffer.replace(batch);
            }
            shared.in_flight.set(0);
            if !written {
                shared.broken.set(true);
                shared.buffer.take();
            }
            self.update_charge();
            shared.drained.notify_waiters();
            if !written {
                break;
            }
        }
        tokio::select! {
            biased;
            _ = stream.shutdown() => {}
            () = platform.sleep(FINAL_FLUSH_TIMEOUT) => {}
        }
    }

    /// Writes and flushes `bytes`. Returns false if the stream fails.
    async fn write_batch(&self, stream: &mut (impl AsyncWrite + Unpin), mut bytes: &[u8]) -> bool {
        while !bytes.is_empty() {
            let Ok(written @ 1..) = stream.write(bytes).await else { return false };
            bytes = &bytes[written..];
            self.shared.writes.update(|writes| writes + 1);
        }
        stream.flush().await.is_ok()
    }

    /// Ends when the client has read nothing for [`STALL_TIMEOUT`] and another client waits for the memory.
    async fn stalls_others<P: Platform>(&self, platform: &P) {
        let shared = &*self.shared;
        loop {
            let writes = shared.writes.get();
            platform.sleep(STALL_TIMEOUT).await;
            let bytes = self.pending_bytes();
            let is_stalled = shared.writes.get() == writes;
            let starves_others = bytes as u64 > GUARANTEED_BYTES && shared.budget.starves_others();
            if is_stalled && starves_others {
                tracing::warn!(
                    "closing a connection that has not read {bytes} bytes for {} s while other consumers wait for \
                     memory: set a prefetch limit in its client, or raise --memory",
                    STALL_TIMEOUT.as_secs()
                );
                return;
            }
        }
    }

    /// Completes `FINAL_FLUSH_TIMEOUT` after the connection ends, so that a client that does not read cannot keep the
    /// writer alive.
    async fn final_flush_timeout<P: Platform>(&self, platform: &P) {
        while !self.shared.finished.get() {
            self.shared.filled.notified().await;
        }
        platform.sleep(FINAL_FLUSH_TIMEOUT).await;
    }
}
