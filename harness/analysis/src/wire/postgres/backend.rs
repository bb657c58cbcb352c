//! The messages of a PostgreSQL server.

use super::{ReplyEnd, Session, body_length};
use crate::wire::{
    Reply,
    Transaction::{self, Committed, Open, RolledBack},
    chunk::ServerChunk,
    decoder::Opaque,
    framing::{Extent, Fields, Frame, Frames},
};

const TAGS: &[u8] = b"123ACcDdEGHIKNnRSsTtVvZ";
/// Enough for a command tag, and for the severity and the code of an error.
const BODY_BYTES_MAX: usize = 128;

#[derive(Default)]
pub(super) struct Backend {
    frames: Frames,
    /// Whether the current message answers a request. This is decided at its first byte.
    is_reply: bool,
    /// After an error in the extended protocol, the server discards messages until a Sync.
    is_skipping: bool,
    results: Results,
}

/// The messages of the current reply so far.
#[derive(Default)]
struct Results {
    completed_statements: usize,
    rows: u64,
    /// The result of the most significant statement, or an error.
    main: Option<Reply>,
    /// The outcome that the latest COMMIT or ROLLBACK tag reported, unless a write followed it.
    ending: Option<Transaction>,
}

impl Backend {
    pub fn read(&mut self, chunk: &mut ServerChunk, session: &mut Session) -> Result<(), Opaque> {
        while let Some(first) = chunk.input.peek() {
            if std::mem::take(&mut session.awaits_encryption_answer) {
                if first != b'N' {
                    return Err(Opaque);
                }
                chunk.input.take(&mut 1);
                chunk.pass(true);
                continue;
            }
            if self.frames.is_between_frames() {
                if !TAGS.contains(&first) {
                    return Err(Opaque);
                }
                self.end_skipped(chunk, session);
                let is_notification = first == b'A';
                self.is_reply = !is_notification && !session.unanswered.is_empty();
            }
            let frame = self.frames.read(&mut chunk.input, 5, |header| {
                let kept = if b"CEZ".contains(&header[0]) { BODY_BYTES_MAX } else { 0 };
                Ok(Extent { length: body_length(&header[1..])?, kept })
            })?;
            chunk.pass(self.is_reply);
            let Some(frame) = frame else { break };
            if !self.is_reply {
                // A Parse or a Bind can fail before the rest of its request was sent.
                self.is_skipping |= frame.header[0] == b'E';
                session.is_aborted |= self.is_skipping;
            } else if let Some(reply) = self.message(&frame, session)? {
                session.unanswered.pop_front();
                chunk.end_reply(reply);
            } else if frame.header[0] == b'G' {
                chunk.mark_interim();
            }
            self.end_skipped(chunk, session);
        }
        Ok(())
    }

    fn end_skipped(&mut self, chunk: &mut ServerChunk, session: &mut Session) {
        while self.is_skipping && session.unanswered.pop_front_if(|request| request.end != ReplyEnd::Sync).is_some() {
            chunk.end_reply(skipped());
        }
    }

    /// Returns the reply if this message ends it.
    fn message(&mut self, frame: &Frame, session: &mut Session) -> Result<Option<Reply>, Opaque> {
        let request = session.unanswered.front_mut().ok_or(Opaque)?;
        let outline = request.outline;
        let mut is_last = false;
        let mut block_status = None;
        match frame.header[0] {
            b'D' => self.results.rows += 1,
            b'1' | b'2' | b'3' | b'T' | b'n' => {
                if let ReplyEnd::Answers(remaining) = &mut request.end {
                    *remaining -= 1;
                    is_last = *remaining == 0;
                }
            }
            // During COPY FROM, the server ignores the Sync that came with the Execute.
            b'G' if request.end == ReplyEnd::Sync => request.end = ReplyEnd::Result,
            tag @ (b'C' | b'I' | b's') => {
                is_last = request.end == ReplyEnd::Result;
                let command = String::from_utf8_lossy(Fields(&frame.body).string());
                let result = if tag == b's' { Reply::with_rows(self.results.rows, Open) } else { completion(&command) };
                match command.split(' ').next().unwrap_or_default() {
                    "BEGIN" | "START" => session.is_in_block = true,
                    "COMMIT" => self.results.ending = Some(Committed),
                    // ROLLBACK TO SAVEPOINT has this tag too, and so has the COMMIT of an aborted transaction.
                    "ROLLBACK" if outline.ending.is_some() => self.results.ending = Some(RolledBack),
                    "INSERT" | "UPDATE" | "DELETE" | "MERGE" => self.results.ending = None,
                    _ => {}
                }
                session.is_in_block &= self.results.ending.is_none();
                if self.results.completed_statements <= outline.main_statement {
                    self.results.main = Some(result);
                }
                self.results.completed_statements += 1;
            }
            b'E' => {
                let field = |tag: u8| frame.body.split(|&byte| byte == 0).find_map(|field| field.strip_prefix(&[tag]));
                let code = field(b'C').filter(|code| code.len() == 5).unwrap_or_default();
                let is_fatal = matches!(field(b'V').or(field(b'S')), Some(b"FATAL" | b"PANIC"));
                self.results.main = Some(Reply::error(&String::from_utf8_lossy(code), Open));
                self.is_skipping = request.end != ReplyEnd::Ready && !is_fatal;
                session.is_aborted = true;
                is_last = is_fatal || !request.end.is_ready_for_query();
                block_status = is_fatal.then_some(b'I');
            }
            b'Z' if request.end.is_ready_for_query() => {
                is_last = true;
                block_status = frame.body.first().copied();
                if std::mem::take(&mut self.is_skipping) {
                    self.results.main.get_or_insert_with(skipped);
                }
                session.is_in_block = block_status != Some(b'I');
                session.is_aborted = block_status == Some(b'E');
            }
            b'Z' => return Err(Opaque),
            _ => {}
        }
        Ok(is_last.then(|| std::mem::take(&mut self.results).into_reply(block_status == Some(b'I'))))
    }
}

impl Results {
    /// `is_idle` means that no transaction is in progress any more.
    fn into_reply(self, is_idle: bool) -> Reply {
        let reply = self.main.unwrap_or_else(|| Reply::success("OK", Open));
        let transaction = match self.ending {
            Some(ending) => ending,
            None if !is_idle => Open,
            None if reply.is_error => RolledBack,
            None => Committed,
        };
        Reply { transaction, ..reply }
    }
}

/// Interprets a command tag such as `INSERT 0 1`.
fn completion(command: &str) -> Reply {
    let verb = command.split(' ').next().unwrap_or_default();
    match command.rsplit(' ').next().and_then(|count| count.parse().ok()) {
        Some(count) if matches!(verb, "SELECT" | "FETCH") => Reply::with_rows(count, Open),
        Some(count) => Reply { status: format!("{verb} {count}"), ..Reply::with_rows(count, Open) },
        None => Reply::success(if command.is_empty() { "OK" } else { command }, Open),
    }
}

fn skipped() -> Reply {
    Reply { is_error: true, ..Reply::success("skipped", Open) }
}
