//! The client/server protocol of MySQL and MariaDB, from version 4.1.

mod commands;
mod packet;
mod replies;

use std::collections::{BTreeMap, VecDeque};

use self::{
    commands::Commands,
    packet::{ParameterType, encode},
    replies::{Expected, Replies},
};
use crate::wire::{
    Protocol, Refusal, ServerError,
    chunk::{ClientChunk, ServerChunk},
    decoder::{Decoder, Opaque},
    sql::{Outline, Query},
};

// Capability flags.
const COMPRESS: u64 = 1 << 5;
const PROTOCOL_41: u64 = 1 << 9;
const SSL: u64 = 1 << 11;
const DEPRECATE_EOF: u64 = 1 << 24;
const ZSTD_COMPRESSION: u64 = 1 << 26;
const QUERY_ATTRIBUTES: u64 = 1 << 27;

// Status flags.
const IN_TRANSACTION: u64 = 1;
const MORE_RESULTS: u64 = 1 << 3;
const CURSOR_EXISTS: u64 = 1 << 6;
const NO_BACKSLASH_ESCAPES: u64 = 1 << 9;

const DEADLOCK: u16 = 1213;
const SHUTDOWN: u16 = 1053;

#[derive(Default)]
pub(crate) struct MySql {
    commands: Commands,
    replies: Replies,
    session: Session,
}

/// The state that both directions use.
#[derive(Default)]
struct Session {
    /// The server's capabilities after its greeting, and those of both sides after the client's answer.
    capabilities: Option<u64>,
    /// The server's latest status flags.
    status: u64,
    /// Until the server accepts or rejects the client, the client's packets are not even kept.
    is_authenticating: bool,
    /// The client is sending a file for LOAD DATA LOCAL, up to an empty packet.
    is_sending_file: bool,
    unanswered: VecDeque<Unanswered>,
    /// The prepared statements by their id.
    statements: BTreeMap<u64, Prepared>,
}

struct Unanswered {
    outline: Outline,
    expected: Expected,
}

struct Prepared {
    query: Query,
    parameter_count: usize,
    types: Vec<ParameterType>,
    /// The parameters of the next execution that COM_STMT_SEND_LONG_DATA has sent.
    long_parameters: Vec<u64>,
}

impl Session {
    fn has(&self, capability: u64) -> bool {
        self.capabilities.is_some_and(|capabilities| capabilities & capability != 0)
    }
}

impl Decoder for MySql {
    fn protocol(&self) -> Protocol {
        Protocol::MySql
    }

    fn client_sent(&mut self, chunk: &mut ClientChunk) -> Result<(), Opaque> {
        self.commands.read(chunk, &mut self.session)
    }

    fn server_sent(&mut self, chunk: &mut ServerChunk) -> Result<(), Opaque> {
        self.replies.read(chunk, &mut self.session)
    }

    fn refusal(&self, error: ServerError) -> Option<Refusal> {
        match error {
            ServerError::Deadlock => {
                let no_attributes: &[u8] = if self.session.has(QUERY_ATTRIBUTES) { &[0, 1] } else { &[] };
                let request =
                    encode(0, &[&[commands::QUERY], no_attributes, b"ROLLBACK AND NO CHAIN NO RELEASE"].concat());
                let message = "#40001Deadlock found when trying to get lock; try restarting transaction";
                Some(Refusal::Replace { request, reply: Some(error_packet(DEADLOCK, message)) })
            }
            ServerError::Shutdown => {
                Some(Refusal::Close { reply: error_packet(SHUTDOWN, "#08S01Server shutdown in progress") })
            }
            _ => None,
        }
    }
}

fn error_packet(code: u16, state_and_message: &str) -> Vec<u8> {
    encode(1, &[&[0xff][..], &code.to_le_bytes(), state_and_message.as_bytes()].concat())
}
