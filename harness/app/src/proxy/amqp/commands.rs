//! Splits a stream into commands: a method with its content, or any other single frame.
//!
//! The proxy holds, drops and inserts only whole commands, so that both peers always see valid AMQP.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Bytes, BytesMut};
use ferret_analysis::ledger::recording::Time;

use crate::proxy::tracker::{BODY, HEADER, METHOD, RawFrame, next_frame};

pub struct Command {
    /// Never empty.
    pub frames: Vec<Bytes>,
    /// When the proxy read the first frame. `None` for a command that the relay has made.
    pub sent: Option<Time>,
    /// Whether the command has waited for a fault, or behind another command that did.
    pub was_held: bool,
    /// Whether the interceptor has seen the command's events.
    pub is_counted: bool,
    /// Whether the relay has made a command of the broker agree with earlier faults.
    pub is_translated: bool,
}

impl Command {
    /// Returns the channel and the payload of the method.
    pub fn method(&self) -> Option<(u16, &[u8])> {
        let RawFrame { kind, channel, payload } = RawFrame::of(&self.frames[0]);
        (kind == METHOD).then_some((channel, payload))
    }
}

#[derive(Default)]
pub struct Commands {
    pub buffer: BytesMut,
    pub complete: VecDeque<Command>,
    /// By channel.
    partial: BTreeMap<u16, PartialMessage>,
}

#[derive(Default)]
struct PartialMessage {
    sent: Option<Time>,
    frames: Vec<Bytes>,
    /// The number of body bytes that have not arrived.
    missing: u64,
}

impl Commands {
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty() && self.complete.is_empty() && self.partial.is_empty()
    }

    /// Marks the commands that are still in the queue as held.
    pub fn hold(&mut self) {
        for command in self.complete.iter_mut().rev().take_while(|command| !command.was_held) {
            command.was_held = true;
        }
    }

    /// Moves the complete commands out of the buffer.
    pub fn split(&mut self, now: Time) {
        while let Some(length) = next_frame(&self.buffer).map(<[u8]>::len) {
            let frame = self.buffer.split_to(length).freeze();
            let RawFrame { kind, channel, payload } = RawFrame::of(&frame);
            let PartialMessage { sent, mut frames, missing } = self.partial.remove(&channel).unwrap_or_default();
            let sent = sent.or(Some(now));

            let missing = match (kind, frames.len(), payload) {
                // basic.publish, return, deliver and get-ok have content.
                (METHOD, 0, [0, 60, 0, 40 | 50 | 60 | 71, ..]) => u64::MAX,
                (HEADER, 1, [_, _, _, _, rest @ ..]) => rest.first_chunk().map_or(0, |size| u64::from_be_bytes(*size)),
                (BODY, 2.., _) => missing.saturating_sub(payload.len() as u64),
                // A malformed message is forwarded as it is, and the receiver reports it.
                _ => 0,
            };
            frames.push(frame);
            match missing {
                0 => self.complete.push_back(Command {
                    frames,
                    sent,
                    was_held: false,
                    is_counted: false,
                    is_translated: false,
                }),
                _ => _ = self.partial.insert(channel, PartialMessage { sent, frames, missing }),
            }
        }
    }
}
