//! The memory that HTTP request bodies and fetched messages may take, over all requests together.

use std::sync::Arc;

use hyper::body::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::response::ApiResponse;

/// The budget is `--memory`, kept within these bounds.
const BYTES_MIN: u64 = 8 << 20;
const BYTES_MAX: u64 = 1 << 30;

/// Estimated memory of parsed JSON: for each byte of text, each value or key, and each object.
const BYTE_COST: usize = 3;
const VALUE_COST: usize = 64;
const OBJECT_COST: usize = 640;

#[derive(Clone)]
pub(super) struct Budget {
    free: Arc<Semaphore>,
    total: usize,
}

/// A part of the budget. It is returned on drop.
pub(super) struct Reservation {
    budget: Budget,
    held: OwnedSemaphorePermit,
}

impl Budget {
    pub(super) fn new(memory: u64) -> Self {
        let total = memory.clamp(BYTES_MIN, BYTES_MAX) as usize;
        Self { free: Arc::new(Semaphore::new(total)), total }
    }

    pub(super) fn reservation(&self) -> Reservation {
        let held = Arc::clone(&self.free).try_acquire_many_owned(0).expect("the semaphore is never closed");
        Reservation { budget: self.clone(), held }
    }
}

impl Reservation {
    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// 413 if the request exceeds the whole budget; 503 if other requests are using the memory.
    pub(super) fn grow(&mut self, bytes: usize) -> Result<(), ApiResponse> {
        if self.held.num_permits() + bytes > self.budget.total {
            let limit = self.budget.total >> 20;
            let text = format!("the request needs more than {limit} MiB of memory: split it, or raise --memory");
            return Err(ApiResponse::too_large(&text));
        }
        let more = Arc::clone(&self.budget.free).try_acquire_many_owned(bytes as u32);
        self.held.merge(
            more.map_err(|_| {
                ApiResponse::unavailable("other HTTP requests are using the available memory: try again")
            })?,
        );
        Ok(())
    }

    /// Releases all reserved memory.
    pub(super) fn clear(&mut self) {
        *self = self.budget.reservation();
    }

    /// A response body that keeps the reservation until the client has read it.
    pub(super) fn attach(self, bytes: Vec<u8>) -> Bytes {
        struct Reserved {
            bytes: Vec<u8>,
            _reservation: Reservation,
        }
        impl AsRef<[u8]> for Reserved {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }
        Bytes::from_owner(Reserved { bytes, _reservation: self })
    }
}

/// Estimates the memory that JSON takes once parsed, from its text in chunks.
#[derive(Default)]
pub(super) struct JsonCost {
    in_string: bool,
    escaped: bool,
}

impl JsonCost {
    pub(super) fn of(&mut self, chunk: &[u8]) -> usize {
        let mut cost = BYTE_COST * chunk.len();
        for byte in chunk {
            match byte {
                _ if self.escaped => self.escaped = false,
                b'"' => self.in_string = !self.in_string,
                b'\\' => self.escaped = true,
                _ if self.in_string => {}
                b'{' => cost += OBJECT_COST,
                b'[' => cost += 2 * VALUE_COST,
                b',' | b':' => cost += VALUE_COST,
                _ => {}
            }
        }
        cost
    }
}
