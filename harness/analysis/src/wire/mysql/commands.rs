//! The packets of a MySQL client.

use super::{
    NO_BACKSLASH_ESCAPES, PROTOCOL_41, QUERY_ATTRIBUTES, SSL, Session, Unanswered,
    packet::{PACKET_BYTES_MAX, Packets, Parameters, integer},
    replies::Expected,
};
use crate::wire::{
    RequestKind, ServerError, Transaction,
    chunk::ClientChunk,
    decoder::{Opaque, enqueue},
    framing::{Fields, Frame, STATEMENT_BYTES_MAX},
    sql::{Dialect, Query},
    values::Values,
};

const QUIT: u8 = 0x01;
const INIT_DB: u8 = 0x02;
pub(super) const QUERY: u8 = 0x03;
const FIELD_LIST: u8 = 0x04;
const STATISTICS: u8 = 0x09;
const PROCESS_KILL: u8 = 0x0c;
const PING: u8 = 0x0e;
const CHANGE_USER: u8 = 0x11;
const STMT_PREPARE: u8 = 0x16;
const STMT_EXECUTE: u8 = 0x17;
const STMT_SEND_LONG_DATA: u8 = 0x18;
const STMT_CLOSE: u8 = 0x19;
const STMT_RESET: u8 = 0x1a;
const SET_OPTION: u8 = 0x1b;
const STMT_FETCH: u8 = 0x1c;
const RESET_CONNECTION: u8 = 0x1f;
const STMT_BULK_EXECUTE: u8 = 0xfa;

/// MariaDB's id for the statement that was prepared last.
const LATEST_STATEMENT: u64 = 0xffff_ffff;
const PARAMETER_COUNT_AVAILABLE: u64 = 0x08;
const LONG_PARAMETERS_MAX: usize = 64;
/// The clients, by their connection attribute, that send the types of the parameters with each execution.
const CLIENTS_THAT_RESEND_TYPES: [&[u8]; 2] = [b"Node-MySQL-2", b"Go-MySQL-Driver"];

#[derive(Default)]
pub(super) struct Commands {
    packets: Packets,
    has_connected: bool,
    resends_types: bool,
    latest_prepared: Option<Query>,
}

impl Commands {
    pub fn read(&mut self, chunk: &mut ClientChunk, session: &mut Session) -> Result<(), Opaque> {
        loop {
            let is_exchange = session.is_authenticating || session.is_sending_file;
            let kept = if is_exchange { 0 } else { STATEMENT_BYTES_MAX };
            let Some(packet) = self.packets.read(&mut chunk.input, kept)? else { return Ok(()) };
            let is_pipelined_command = session.is_authenticating && packet.header[3] == 0;
            if is_pipelined_command {
                return Err(Opaque);
            } else if is_exchange {
                session.is_sending_file &= packet.length > 0;
                chunk.pass();
            } else if self.has_connected {
                self.command(&packet, chunk, session)?;
            } else {
                self.connect(&packet.body, chunk, session)?;
            }
        }
    }

    fn connect(&mut self, body: &[u8], chunk: &mut ClientChunk, session: &mut Session) -> Result<(), Opaque> {
        let offered = session.capabilities.ok_or(Opaque)?;
        session.capabilities = Some(offered & Fields(body).little_endian(4).ok_or(Opaque)?);
        if session.has(SSL) || !session.has(PROTOCOL_41) {
            return Err(Opaque);
        }
        let names_client = |name: &&[u8]| body.windows(name.len()).any(|window| window == *name);
        self.resends_types = CLIENTS_THAT_RESEND_TYPES.iter().any(names_client);
        self.has_connected = true;
        session.is_authenticating = true;
        let mut query = Query::named("connect", RequestKind::Session);
        enqueue(&mut session.unanswered, Unanswered { outline: query.outline, expected: Expected::Authentication })?;
        chunk.announce(query.request());
        Ok(())
    }

    fn command(&mut self, packet: &Frame, chunk: &mut ClientChunk, session: &mut Session) -> Result<(), Opaque> {
        let ([command, body @ ..], 0) = (&packet.body[..], packet.header[3]) else { return Err(Opaque) };
        let mut fields = Fields(body);
        let dialect = Dialect::MySql { has_backslash_escapes: session.status & NO_BACKSLASH_ESCAPES == 0 };
        let mut expected = Expected::Result;
        let mut query = match *command {
            QUERY => {
                if session.has(QUERY_ATTRIBUTES) {
                    skip_attributes(&mut fields).ok_or(Opaque)?;
                }
                Query::parse(fields.0, dialect)
            }
            STMT_PREPARE => {
                let query = self.latest_prepared.insert(Query::parse(body, dialect));
                expected = Expected::Prepared(Box::new(query.clone()));
                query.preparation()
            }
            STMT_EXECUTE | STMT_BULK_EXECUTE => self.execution(*command, fields, session).ok_or(Opaque)?,
            QUIT | STMT_CLOSE | STMT_SEND_LONG_DATA => {
                without_reply(*command, fields, session);
                chunk.pass();
                return Ok(());
            }
            STMT_FETCH | FIELD_LIST => {
                expected = Expected::Rows;
                Query::named("FETCH", RequestKind::Read)
            }
            STATISTICS => {
                expected = Expected::Definitions(1);
                Query::named("STATISTICS", RequestKind::Session)
            }
            CHANGE_USER | RESET_CONNECTION => {
                session.statements.clear();
                if *command == CHANGE_USER {
                    session.is_authenticating = true;
                    expected = Expected::Authentication;
                }
                let mut query = Query::named("RESET CONNECTION", RequestKind::Session);
                query.outline.ending = Some(Transaction::RolledBack);
                query
            }
            STMT_RESET => {
                if let Some(statement) = fields.little_endian(4).and_then(|id| session.statements.get_mut(&id)) {
                    statement.long_parameters.clear();
                }
                Query::named("RESET", RequestKind::Session)
            }
            PING => Query::named("PING", RequestKind::Health),
            INIT_DB => Query::named("USE", RequestKind::Session),
            SET_OPTION => Query::named("SET", RequestKind::Session),
            PROCESS_KILL => Query::named("KILL", RequestKind::Unknown),
            _ => return Err(Opaque),
        };
        enqueue(&mut session.unanswered, Unanswered { outline: query.outline, expected })?;
        let mut request = query.request();
        // A refusal has sequence number 1, which is only correct after a command of one packet.
        if packet.length < PACKET_BYTES_MAX {
            request.errors.push(ServerError::Shutdown);
            request.errors.extend((query.may_deadlock && chunk.has_request_start()).then_some(ServerError::Deadlock));
        }
        chunk.announce(request);
        Ok(())
    }

    fn execution(&self, command: u8, mut fields: Fields, session: &mut Session) -> Option<Query> {
        let has_names = session.has(QUERY_ATTRIBUTES);
        let id = fields.little_endian(4)?;
        let Some(statement) = session.statements.get_mut(&id) else {
            let mut query =
                self.latest_prepared.clone().filter(|_| id == LATEST_STATEMENT).unwrap_or_else(Query::forgotten);
            query.may_deadlock = false;
            return Some(query);
        };
        let mut query = statement.query.clone();
        if command == STMT_BULK_EXECUTE {
            query.may_deadlock = false;
            return Some(query);
        }
        let flags = fields.little_endian(1)?;
        let _iterations = fields.bytes(4)?;
        let has_count = has_names && (statement.parameter_count > 0 || flags & PARAMETER_COUNT_AVAILABLE != 0);
        let count =
            if has_count { usize::from(u16::try_from(integer(&mut fields)?).ok()?) } else { statement.parameter_count };
        let earlier_types = statement.types.clone();
        let sent_earlier = &std::mem::take(&mut statement.long_parameters);
        Parameters { count, has_names, types: &mut statement.types, sent_earlier }.read(&mut fields, &mut query.values);
        // A replaced execution neither gives the server its new types nor consumes its long data.
        query.may_deadlock &= sent_earlier.is_empty() && (self.resends_types || earlier_types == statement.types);
        Some(query)
    }
}

fn skip_attributes(fields: &mut Fields) -> Option<()> {
    let count = usize::try_from(integer(fields)?).ok()?;
    let _sets = integer(fields)?;
    Parameters { count, has_names: true, types: &mut Vec::new(), sent_earlier: &[] }
        .read(fields, &mut Values::default())
}

fn without_reply(command: u8, mut fields: Fields, session: &mut Session) -> Option<()> {
    let id = fields.little_endian(4)?;
    if command == STMT_CLOSE {
        return session.statements.remove(&id).map(drop);
    }
    let index = fields.little_endian(2)?;
    let parameters = &mut session.statements.get_mut(&id)?.long_parameters;
    if !parameters.contains(&index) && parameters.len() < LONG_PARAMETERS_MAX {
        parameters.push(index);
    }
    Some(())
}
