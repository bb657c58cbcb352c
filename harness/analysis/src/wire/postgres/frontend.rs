//! The messages of a PostgreSQL client.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use super::{ReplyEnd, Session, Unanswered, body_length};
use crate::wire::{
    Request, RequestKind, ServerError,
    chunk::ClientChunk,
    decoder::{Opaque, enqueue},
    framing::{Extent, Fields, Frame, Frames, STATEMENT_BYTES_MAX, signed},
    sql::{Dialect, Query, remember},
    values::Values,
};

const CANCEL_REQUEST: u64 = 80_877_102;
const SSL_REQUEST: u64 = 80_877_103;
const GSS_REQUEST: u64 = 80_877_104;

#[derive(Default)]
pub(super) struct Frontend {
    frames: Frames,
    has_announced_connect: bool,
    /// The StartupMessage was sent, so each message has a tag.
    has_started: bool,
    /// Prepared statements and portals, by the hash of their name.
    statements: BTreeMap<u64, Query>,
    portals: BTreeMap<u64, Query>,
    /// The number of Parse, Bind, Describe and Close messages since the latest request.
    preparations: u64,
    /// The request that those messages make if no Execute follows.
    preparation: Option<Query>,
    batch: Batch,
    held: Option<Held>,
    /// The values of the latest request, to which COPY data adds.
    latest_values: Values,
}

/// The messages since the latest Sync.
#[derive(Default)]
struct Batch {
    has_execute: bool,
    has_write: bool,
    /// The server will not send the reply to the latest request until it gets a Flush or a Sync.
    needs_flush: bool,
}

/// A request of the current chunk that is not announced yet, because a Sync may still join its part.
struct Held {
    request: Request,
    end: usize,
    may_deadlock_with_sync: bool,
}

impl Frontend {
    pub fn read(&mut self, chunk: &mut ClientChunk, session: &mut Session) -> Result<(), Opaque> {
        let result = self.read_messages(chunk, session);
        self.announce_held(chunk);
        result
    }

    fn read_messages(&mut self, chunk: &mut ClientChunk, session: &mut Session) -> Result<(), Opaque> {
        while !self.has_started {
            let extent = |header: &[u8]| Ok(Extent { length: body_length(header)?, kept: 4 });
            let Some(frame) = self.frames.read(&mut chunk.input, 4, extent)? else { return Ok(()) };
            self.start_up(&frame, chunk, session)?;
        }
        while let Some(frame) = self.frames.read(&mut chunk.input, 5, tagged_extent)? {
            self.message(&frame, chunk, session)?;
        }
        Ok(())
    }

    fn start_up(&mut self, frame: &Frame, chunk: &mut ClientChunk, session: &mut Session) -> Result<(), Opaque> {
        let code = Fields(&frame.body).big_endian(4).ok_or(Opaque)?;
        match code {
            SSL_REQUEST | GSS_REQUEST => session.awaits_encryption_answer = true,
            CANCEL_REQUEST => {}
            _ if code >> 16 == 3 => self.has_started = true,
            _ => return Err(Opaque),
        }
        if self.has_announced_connect || code == CANCEL_REQUEST {
            chunk.pass();
            return Ok(());
        }
        self.has_announced_connect = true;
        let mut connect = Query::named("connect", RequestKind::Session);
        enqueue(&mut session.unanswered, Unanswered { outline: connect.outline, end: ReplyEnd::Ready })?;
        chunk.announce(connect.request());
        Ok(())
    }

    fn message(&mut self, frame: &Frame, chunk: &mut ClientChunk, session: &mut Session) -> Result<(), Opaque> {
        let mut fields = Fields(&frame.body);
        match frame.header[0] {
            b'Q' => self.begin(Query::parse(fields.string(), Dialect::Postgres), ReplyEnd::Ready, chunk, session)?,
            b'F' => self.begin(Query::named("function call", RequestKind::Unknown), ReplyEnd::Ready, chunk, session)?,
            b'E' => {
                // A further Execute of a suspended portal only fetches rows.
                let fetch = Query::named("FETCH", RequestKind::Read);
                let portal = self.portals.get_mut(&xxh3_64(fields.string()));
                let query = portal.map_or(fetch.clone(), |portal| std::mem::replace(portal, fetch));
                self.begin(query, ReplyEnd::Result, chunk, session)?;
            }
            b'S' => self.sync(chunk, session)?,
            b'H' => self.flush(chunk, session)?,
            tag @ (b'P' | b'B' | b'D' | b'C') => self.prepare(tag, fields),
            tag => {
                self.announce_held(chunk);
                if tag == b'd' {
                    self.latest_values.add(&frame.body);
                }
                chunk.continue_request(self.latest_values.take_new());
            }
        }
        Ok(())
    }

    fn prepare(&mut self, tag: u8, mut fields: Fields) {
        self.preparations += 1;
        match tag {
            b'P' => {
                let name = xxh3_64(fields.string());
                let query = Query::parse(fields.string(), Dialect::Postgres);
                self.preparation = Some(query.preparation());
                remember(&mut self.statements, name, query);
            }
            b'B' => {
                let portal = xxh3_64(fields.string());
                let mut query =
                    self.statements.get(&xxh3_64(fields.string())).cloned().unwrap_or_else(Query::forgotten);
                add_parameters(&mut query.values, fields);
                remember(&mut self.portals, portal, query);
            }
            b'C' => {
                let closed = if fields.bytes(1) == Some(b"S") { &mut self.statements } else { &mut self.portals };
                closed.remove(&xxh3_64(fields.string()));
            }
            _ => {}
        }
    }

    fn flush(&mut self, chunk: &mut ClientChunk, session: &mut Session) -> Result<(), Opaque> {
        if self.preparations > 0 {
            let query = self.preparation.take().unwrap_or_else(|| Query::named("FLUSH", RequestKind::Session));
            self.begin(query, ReplyEnd::Answers(self.preparations), chunk, session)?;
        } else if let Some(held) = &mut self.held {
            held.end = chunk.input.position();
        } else {
            chunk.pass();
        }
        self.batch.needs_flush = false;
        Ok(())
    }

    fn sync(&mut self, chunk: &mut ClientChunk, session: &mut Session) -> Result<(), Opaque> {
        let Some(latest) = session.unanswered.back_mut().filter(|latest| !latest.end.is_ready_for_query()) else {
            let commits = self.batch.has_write && !session.is_in_block && !session.is_aborted;
            let query = match self.preparation.take() {
                _ if commits => Query::named("COMMIT", RequestKind::Commit),
                Some(preparation) => preparation,
                None => Query::named("SYNC", RequestKind::Session),
            };
            return self.begin(query, ReplyEnd::Sync, chunk, session);
        };
        latest.end = ReplyEnd::Sync;
        match self.held.take() {
            Some(mut held) => {
                held.request.errors.extend(held.may_deadlock_with_sync.then_some(ServerError::Deadlock));
                chunk.announce(held.request);
            }
            None => chunk.pass(),
        }
        self.batch = Batch::default();
        self.preparations = 0;
        self.preparation = None;
        Ok(())
    }

    fn begin(
        &mut self,
        mut query: Query,
        end: ReplyEnd,
        chunk: &mut ClientChunk,
        session: &mut Session,
    ) -> Result<(), Opaque> {
        self.announce_held(chunk);
        let starts_batch =
            !self.batch.has_execute && session.unanswered.back().is_none_or(|last| last.end.is_ready_for_query());
        let may_deadlock = query.may_deadlock && starts_batch && chunk.has_request_start() && !session.is_aborted;
        enqueue(&mut session.unanswered, Unanswered { outline: query.outline, end })?;
        let mut request = query.request();
        self.latest_values = query.values;
        self.preparations = 0;
        self.preparation = None;
        // Closing here would wait forever for the earlier replies.
        if !self.batch.needs_flush {
            request.errors.push(ServerError::Shutdown);
        }
        if end.is_ready_for_query() {
            self.batch = Batch::default();
            request.errors.extend(may_deadlock.then_some(ServerError::Deadlock));
            chunk.announce(request);
        } else {
            self.batch.has_execute |= end == ReplyEnd::Result;
            self.batch.has_write = query.outline.ending.is_none() && (self.batch.has_write || request.kind.is_write());
            self.batch.needs_flush = true;
            self.held = Some(Held { request, end: chunk.input.position(), may_deadlock_with_sync: may_deadlock });
        }
        Ok(())
    }

    fn announce_held(&mut self, chunk: &mut ClientChunk) {
        if let Some(held) = self.held.take() {
            chunk.announce_until(held.end, held.request);
        }
    }
}

fn tagged_extent(header: &[u8]) -> Result<Extent, Opaque> {
    let kept = match header[0] {
        b'Q' | b'P' | b'B' | b'E' | b'C' | b'd' => STATEMENT_BYTES_MAX,
        // `p` has a password or a step of its exchange.
        b'D' | b'S' | b'H' | b'F' | b'X' | b'c' | b'f' | b'p' => 0,
        _ => return Err(Opaque),
    };
    Ok(Extent { length: body_length(&header[1..])?, kept })
}

/// Adds the parameters of a Bind message, as far as they were kept.
fn add_parameters(values: &mut Values, mut fields: Fields) -> Option<()> {
    let format_count = fields.big_endian(2)? as usize;
    let formats = fields.bytes(2 * format_count)?;
    for index in 0..fields.big_endian(2)? as usize {
        let Ok(length) = u64::try_from(signed(fields.big_endian(4)?, 4)) else { continue };
        let value = fields.bytes_up_to(length);
        let is_binary = formats.get(if format_count == 1 { 1 } else { 2 * index + 1 }) == Some(&1);
        if is_binary && matches!(value.len(), 2 | 4 | 8) {
            // Bind does not have the types, so a value counts as everything that it could be.
            values.add(signed(Fields(value).big_endian(value.len())?, value.len()).to_string().as_bytes());
        }
        if is_binary {
            values.add_binary(value);
        } else {
            values.add(value);
        }
    }
    Some(())
}
