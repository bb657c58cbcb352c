//! The packets of a MySQL server.

use super::{
    COMPRESS, CURSOR_EXISTS, DEADLOCK, DEPRECATE_EOF, IN_TRANSACTION, MORE_RESULTS, Prepared, Session,
    ZSTD_COMPRESSION,
    packet::{PACKET_BYTES_MAX, Packets, integer},
};
use crate::wire::{
    Reply, RequestKind,
    Transaction::{Committed, Open, RolledBack},
    chunk::ServerChunk,
    decoder::Opaque,
    framing::{Fields, Frame},
    sql::{Outline, Query, remember},
};

const OK: u8 = 0x00;
const LOCAL_FILE: u8 = 0xfb;
const EOF: u8 = 0xfe;
const ERROR: u8 = 0xff;
/// MariaDB reports progress in error packets with this code.
const PROGRESS: u64 = 0xffff;
/// Enough for the greeting, and for the numbers in any other packet.
const BODY_BYTES_MAX: usize = 256;

/// The next packet of a reply.
pub(super) enum Expected {
    Authentication,
    /// OK, or the number of columns of a result set.
    Result,
    /// This many column definitions.
    Columns(u64),
    /// The EOF packet after the column definitions.
    ColumnsEnd,
    Rows,
    /// The id of this statement, and its numbers of columns and parameters.
    Prepared(Box<Query>),
    /// This many packets without interest, which end the reply.
    Definitions(u64),
}

#[derive(Default)]
pub(super) struct Replies {
    packets: Packets,
    /// Whether the current packet answers a request. This is decided at its first byte.
    is_reply: bool,
    results: Results,
}

/// The packets of the current reply so far.
#[derive(Default)]
struct Results {
    completed_statements: usize,
    rows: u64,
    /// The result of the most significant statement.
    main: Option<Reply>,
}

impl Replies {
    pub fn read(&mut self, chunk: &mut ServerChunk, session: &mut Session) -> Result<(), Opaque> {
        while chunk.input.peek().is_some() {
            if self.packets.is_between_packets() {
                self.is_reply = !session.unanswered.is_empty();
            }
            let packet = self.packets.read(&mut chunk.input, BODY_BYTES_MAX)?;
            chunk.pass(self.is_reply);
            let Some(packet) = packet else { break };
            if session.capabilities.is_none() {
                session.capabilities = Some(offered_capabilities(Fields(&packet.body)).ok_or(Opaque)?);
            } else if self.is_reply
                && let Some(reply) = self.packet(&packet, session)?
            {
                self.results = Results::default();
                let answered = session.unanswered.pop_front().map(|request| request.expected);
                session.is_authenticating &= !matches!(answered, Some(Expected::Authentication));
                chunk.end_reply(reply);
                if session.has(COMPRESS | ZSTD_COMPRESSION) {
                    return Err(Opaque);
                }
            } else if session.is_sending_file {
                chunk.mark_interim();
            }
        }
        Ok(())
    }

    /// Returns the reply if this packet ends it.
    fn packet(&mut self, packet: &Frame, session: &mut Session) -> Result<Option<Reply>, Opaque> {
        let has_eof = !session.has(DEPRECATE_EOF);
        let after_columns = if has_eof { Expected::ColumnsEnd } else { Expected::Rows };
        let request = session.unanswered.front_mut().ok_or(Opaque)?;
        let outline = request.outline;
        let [first, rest @ ..] = &packet.body[..] else { return Err(Opaque) };
        let mut fields = Fields(rest);
        let success = || Reply::success("OK", if session.status & IN_TRANSACTION == 0 { Committed } else { Open });
        request.expected = match (&request.expected, *first) {
            (_, ERROR) if packet.length < PACKET_BYTES_MAX => {
                let code = fields.little_endian(2).ok_or(Opaque)?;
                return Ok((code != PROGRESS).then(|| self.error(code, outline, session)));
            }
            (Expected::Authentication | Expected::Result, OK) => {
                let ok = OkPacket::parse(fields).ok_or(Opaque)?;
                let mut result = Reply::success("OK", Open);
                if outline.kind.is_write() {
                    result = Reply::with_rows(ok.affected_rows, Open);
                    result.status.insert_str(0, "OK, ");
                }
                return Ok(self.complete(result, ok.status, outline, session));
            }
            (Expected::Authentication, _) => return Ok(None),
            (Expected::Result, LOCAL_FILE) => {
                session.is_sending_file = true;
                return Ok(None);
            }
            (Expected::Result, EOF) | (Expected::Definitions(..=1), _) => return Ok(Some(success())),
            (Expected::Result, _) => {
                let mut fields = Fields(&packet.body);
                let columns = integer(&mut fields).ok_or(Opaque)?;
                let omits_definitions = fields.0 == [0];
                if omits_definitions { after_columns } else { Expected::Columns(columns) }
            }
            (Expected::Columns(..=1), _) => after_columns,
            (Expected::Columns(remaining), _) => Expected::Columns(remaining - 1),
            (Expected::Definitions(remaining), _) => Expected::Definitions(remaining - 1),
            (Expected::ColumnsEnd | Expected::Rows, EOF) if packet.length < PACKET_BYTES_MAX => {
                let status = if has_eof { eof_status(fields) } else { OkPacket::parse(fields).map(|ok| ok.status) };
                let status = status.ok_or(Opaque)?;
                if matches!(request.expected, Expected::Rows) || status & CURSOR_EXISTS != 0 {
                    request.expected = Expected::Result;
                    let result = Reply::with_rows(std::mem::take(&mut self.results.rows), Open);
                    return Ok(self.complete(result, status, outline, session));
                }
                Expected::Rows
            }
            (Expected::Rows, _) => {
                self.results.rows += 1;
                Expected::Rows
            }
            (Expected::Prepared(query), OK) => {
                let id = fields.little_endian(4).ok_or(Opaque)?;
                let columns = fields.little_endian(2).ok_or(Opaque)?;
                let parameters = fields.little_endian(2).ok_or(Opaque)?;
                let query = Query::clone(query);
                let statement = Prepared {
                    query,
                    parameter_count: parameters as usize,
                    types: Vec::new(),
                    long_parameters: Vec::new(),
                };
                remember(&mut session.statements, id, statement);
                match [columns, parameters].map(|count| count + u64::from(has_eof && count > 0)).iter().sum() {
                    0 => return Ok(Some(success())),
                    packets => Expected::Definitions(packets),
                }
            }
            (Expected::ColumnsEnd | Expected::Prepared(_), _) => return Err(Opaque),
        };
        Ok(None)
    }

    /// Records the result of one statement, and returns the reply if it was the last one.
    fn complete(&mut self, result: Reply, status: u64, outline: Outline, session: &mut Session) -> Option<Reply> {
        let was_in_transaction = std::mem::replace(&mut session.status, status) & IN_TRANSACTION != 0;
        if self.results.completed_statements <= outline.main_statement {
            self.results.main = Some(result);
        }
        self.results.completed_statements += 1;
        if status & MORE_RESULTS != 0 {
            return None;
        }
        // Only the ROLLBACK of a refusal ends a transaction in place of such a statement.
        let has_no_rows = self.results.main.as_ref()?.rows.unwrap_or(0) == 0;
        if outline.is_row_access && has_no_rows && was_in_transaction && status & IN_TRANSACTION == 0 {
            return Some(Reply::error(&DEADLOCK.to_string(), RolledBack));
        }
        let commits_implicitly = outline.kind == RequestKind::Begin && was_in_transaction;
        let is_committed = status & IN_TRANSACTION == 0 || commits_implicitly;
        let transaction = outline.ending.unwrap_or(if is_committed { Committed } else { Open });
        Some(Reply { transaction, ..self.results.main.take()? })
    }

    /// An error packet has no status flags. Most errors undo only their statement.
    fn error(&self, code: u64, outline: Outline, session: &mut Session) -> Reply {
        let transaction = if code == u64::from(DEADLOCK) || outline.kind == RequestKind::Commit {
            session.status &= !IN_TRANSACTION;
            RolledBack
        } else if session.status & IN_TRANSACTION != 0 {
            Open
        } else if self.results.completed_statements > outline.main_statement {
            Committed
        } else {
            RolledBack
        };
        Reply::error(&code.to_string(), transaction)
    }
}

struct OkPacket {
    affected_rows: u64,
    status: u64,
}

impl OkPacket {
    fn parse(mut fields: Fields) -> Option<Self> {
        let affected_rows = integer(&mut fields)?;
        let _last_insert_id = integer(&mut fields)?;
        Some(Self { affected_rows, status: fields.little_endian(2)? })
    }
}

fn eof_status(mut fields: Fields) -> Option<u64> {
    let _warnings = fields.bytes(2)?;
    fields.little_endian(2)
}

fn offered_capabilities(mut greeting: Fields) -> Option<u64> {
    let _versions = greeting.string();
    let _connection_id_and_scramble = greeting.bytes(13)?;
    let lower = greeting.little_endian(2)?;
    let _character_set_and_status = greeting.bytes(3)?;
    Some(greeting.little_endian(2)? << 16 | lower)
}
