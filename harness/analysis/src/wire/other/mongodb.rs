//! The messages of MongoDB. Only the name of a command and its collection are read, and no reply is.

use super::{Unanswered, labelled_request, unnamed_request};
use crate::wire::{
    Request, RequestKind,
    chunk::{ClientChunk, ServerChunk},
    decoder::Opaque,
    framing::{Extent, Fields, Frame, Frames, STATEMENT_BYTES_MAX},
    values::Values,
};

const HEADER_BYTES: usize = 16;
// The offsets of the header's fields.
const LENGTH: usize = 0;
const REQUEST_ID: usize = 4;
const RESPONSE_TO: usize = 8;
const OPCODE: usize = 12;

/// Current drivers use this only for their first `hello`.
const OP_QUERY: u64 = 2004;
const OP_MSG: u64 = 2013;
const BODY_SECTION: u64 = 0;
const BSON_STRING: u64 = 2;

#[derive(Default)]
pub(super) struct MongoDb {
    requests: Frames,
    replies: Frames,
    unanswered: Unanswered,
}

impl MongoDb {
    pub fn begins(bytes: &[u8]) -> bool {
        field(bytes, RESPONSE_TO) == Some(0) && matches!(field(bytes, OPCODE), Some(OP_QUERY | OP_MSG))
    }

    pub fn client_sent(&mut self, chunk: &mut ClientChunk) -> Result<(), Opaque> {
        while let Some(message) =
            self.requests.read(&mut chunk.input, HEADER_BYTES, |header| extent(header, STATEMENT_BYTES_MAX))?
        {
            self.unanswered.push(field(&message.header, REQUEST_ID).ok_or(Opaque)?)?;
            chunk.announce(describe(&message).unwrap_or_else(|| unnamed_request(message.length)));
        }
        Ok(())
    }

    pub fn server_sent(&mut self, chunk: &mut ServerChunk) -> Result<(), Opaque> {
        while let Some(message) = self.replies.read(&mut chunk.input, HEADER_BYTES, |header| extent(header, 0))? {
            self.unanswered.answer(field(&message.header, RESPONSE_TO).ok_or(Opaque)?, chunk);
        }
        Ok(())
    }
}

/// Returns `None` for a compressed or malformed message.
fn describe(message: &Frame) -> Option<Request> {
    let mut fields = Fields(&message.body);
    let _flags = fields.bytes(4)?;
    match field(&message.header, OPCODE)? {
        OP_QUERY if fields.string().ends_with(b".$cmd") => {
            let _skip_and_limit = fields.bytes(8)?;
        }
        OP_MSG => {
            while fields.little_endian(1)? != BODY_SECTION {
                let length = fields.little_endian(4)?.checked_sub(4)?;
                fields.bytes_up_to(length);
            }
        }
        _ => return None,
    }

    // The first element of the document has the command as its name, and the collection as its value.
    let _document_length = fields.bytes(4)?;
    let element_type = fields.little_endian(1)?;
    let command = str::from_utf8(fields.string()).ok()?;
    let kind = match command {
        "hello" | "isMaster" | "ismaster" | "ping" => RequestKind::Health,
        "saslStart" | "saslContinue" | "authenticate" | "buildInfo" | "buildinfo" | "endSessions" | "killCursors" => {
            RequestKind::Session
        }
        "find" | "getMore" | "count" | "distinct" | "listCollections" | "listIndexes" => RequestKind::Read,
        _ => RequestKind::Unknown,
    };

    let may_have_password = kind == RequestKind::Session || matches!(command, "createUser" | "updateUser");
    if element_type != BSON_STRING || may_have_password {
        return Some(labelled_request(command, kind));
    }

    let _string_length = fields.bytes(4)?;
    let collection = str::from_utf8(fields.string()).ok()?;
    Some(Request {
        values: strings(&message.body).take_new(),
        ..labelled_request(&format!("{command} {collection}"), kind)
    })
}

/// Collects the strings at any depth. In BSON, each has its length in front and ends with a zero byte.
fn strings(body: &[u8]) -> Values {
    let mut values = Values::default();
    let mut start: usize = 0;
    for text in body.split(|byte| *byte == 0) {
        let length = start.checked_sub(4).and_then(|offset| field(body, offset));
        if length == Some(text.len() as u64 + 1) {
            values.add(text);
        }
        start += text.len() + 1;
    }
    values
}

fn extent(header: &[u8], kept: usize) -> Result<Extent, Opaque> {
    let length = field(header, LENGTH).and_then(|length| length.checked_sub(HEADER_BYTES as u64));
    Ok(Extent { length: length.ok_or(Opaque)?, kept })
}

fn field(bytes: &[u8], offset: usize) -> Option<u64> {
    Fields(bytes.get(offset..)?).little_endian(4)
}
