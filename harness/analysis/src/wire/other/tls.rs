//! The records of TLS. Their headers distinguish the handshake and the closing alert from the application's requests.

use super::{end_all_replies, labelled_request, unnamed_request};
use crate::wire::{
    RequestKind,
    chunk::{ClientChunk, ServerChunk},
    decoder::Opaque,
    framing::{Extent, Frames},
};

const HEADER_BYTES: usize = 5;
const CHANGE_CIPHER_SPEC: u8 = 20;
const HANDSHAKE: u8 = 22;
const APPLICATION_DATA: u8 = 23;
const CLIENT_HELLO: u8 = 1;
/// TLS 1.3 sends an alert as application data: two bytes, the real type, and a tag of 16 bytes.
const ENCRYPTED_ALERT_BYTES: u64 = 19;

#[derive(Default)]
pub(super) struct Tls {
    records: Frames,
    previous_type: Option<u8>,
    /// Whether the client has sent `Finished`, the last message of its handshake.
    has_finished: bool,
    awaits_reply: bool,
}

impl Tls {
    pub fn begins(bytes: &[u8]) -> bool {
        matches!(bytes, [HANDSHAKE, 3, _, _, _, CLIENT_HELLO, ..])
    }

    pub fn client_sent(&mut self, chunk: &mut ClientChunk) -> Result<(), Opaque> {
        while let Some(record) = self.records.read(&mut chunk.input, HEADER_BYTES, extent)? {
            let record_type = record.header[0];
            match (self.previous_type.replace(record_type), record_type) {
                (None, _) => chunk.announce(labelled_request("TLS handshake", RequestKind::Session)),
                // These are the forms of `Finished` in TLS 1.2 and in TLS 1.3.
                (Some(CHANGE_CIPHER_SPEC), HANDSHAKE) | (_, APPLICATION_DATA) if !self.has_finished => {
                    self.has_finished = true;
                    chunk.pass();
                }
                (_, APPLICATION_DATA) if !self.awaits_reply && record.length != ENCRYPTED_ALERT_BYTES => {
                    self.awaits_reply = true;
                    chunk.announce(unnamed_request(record.length));
                }
                _ => chunk.pass(),
            }
        }
        Ok(())
    }

    pub fn server_sent(&mut self, chunk: &mut ServerChunk) {
        self.awaits_reply = false;
        end_all_replies(chunk);
    }
}

fn extent(header: &[u8]) -> Result<Extent, Opaque> {
    let &[CHANGE_CIPHER_SPEC..=APPLICATION_DATA, 3, _, high, low] = header else { return Err(Opaque) };
    Ok(Extent { length: u16::from_be_bytes([high, low]).into(), kept: 0 })
}
