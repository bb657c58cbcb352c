//! A client for MongoDB's OP_MSG. It logs in with SCRAM-SHA-256.

use std::io::{Read, Write};

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use bson::{Document, doc};
use ring::{digest, hmac, pbkdf2};
use serde_json::Value;

use super::json;
use crate::services::dump::{
    ReadError,
    logins::Login,
    server::{Stream, read_bytes},
    text::plain,
};

const OP_MSG: u32 = 2013;
/// The length, two ids, the operation, the flags, and one byte for the kind of the section.
const HEADER_BYTES: u32 = 21;
/// A random nonce protects the client from a false server, which is no concern here.
const NONCE: &str = "ferret-dump";

pub(crate) struct Client(pub(super) Stream);

impl Client {
    pub(crate) fn over(socket: impl Read + Write + 'static) -> Self {
        Self(Stream::new(Box::new(socket)))
    }

    pub(crate) fn call(&mut self, database: &str, mut command: Document) -> Result<Value, ReadError> {
        // After a restart, a member of a replica set has its data before it is elected.
        command.extend(doc! { "$db": database, "$readPreference": { "mode": "primaryPreferred" } });
        let body = command.to_vec().map_err(|_| ReadError::Malformed)?;
        let header = [HEADER_BYTES + body.len() as u32, 1, 0, OP_MSG, 0].map(u32::to_le_bytes);
        self.0.get_mut().write_all(&[header.as_flattened(), &[0], &body].concat())?;

        let mut length = [0; 4];
        self.0.read_exact(&mut length)?;
        self.0.read_exact(&mut [0; HEADER_BYTES as usize - 4])?;
        let length = u32::from_le_bytes(length).checked_sub(HEADER_BYTES).ok_or(ReadError::Malformed)?;
        let reply = json::decode(&read_bytes(&mut self.0, length.into())?)?;
        if reply["ok"] == 1 {
            return Ok(reply);
        }

        let message = plain(&reply["errmsg"]);
        Err(match reply["codeName"].as_str().unwrap_or_default() {
            "Unauthorized" | "AuthenticationFailed" => ReadError::Login,
            "NotPrimaryOrSecondary" | "NotYetInitialized" | "InterruptedDueToReplStateChange" => {
                ReadError::NotReady(message)
            }
            _ => ReadError::Query(message),
        })
    }

    /// Runs a command that opens a cursor, and returns all of its documents.
    pub(crate) fn documents(&mut self, database: &str, command: Document) -> Result<Vec<Value>, ReadError> {
        let mut documents = Vec::new();
        self.for_each_document(database, command, |document| documents.push(document.clone()))?;
        Ok(documents)
    }

    pub(crate) fn for_each_document(
        &mut self,
        database: &str,
        command: Document,
        mut visit: impl FnMut(&Value),
    ) -> Result<(), ReadError> {
        let mut reply = self.call(database, command)?;
        loop {
            let cursor = &reply["cursor"];
            let batch = cursor["firstBatch"].as_array().or(cursor["nextBatch"].as_array());
            batch.ok_or(ReadError::Malformed)?.iter().for_each(&mut visit);
            if cursor["id"] == 0 {
                return Ok(());
            }

            let namespace = plain(&cursor["ns"]);
            let (_, collection) = namespace.split_once('.').ok_or(ReadError::Malformed)?;
            reply = self.call(database, doc! { "getMore": cursor["id"].as_i64(), "collection": collection })?;
        }
    }

    /// Follows RFC 5802. `database` is the one that has the account.
    pub(super) fn log_in(&mut self, database: &str, login: &Login) -> Result<(), ReadError> {
        let first = format!("n={},r={NONCE}", login.user.replace('=', "=3D").replace(',', "=2C"));
        let start = doc! {
            "saslStart": 1,
            "mechanism": "SCRAM-SHA-256",
            "payload": BASE64.encode(format!("n,,{first}")),
            "options": { "skipEmptyExchange": true },
        };
        let reply = self.call(database, start)?;

        // The server answers a payload in Base64 in the same form.
        let challenge = BASE64.decode(plain(&reply["payload"])).map_err(|_| ReadError::Malformed)?;
        let last = prove(&login.password, &first, &String::from_utf8_lossy(&challenge)).ok_or(ReadError::Malformed)?;
        let conversation = reply["conversationId"].as_i64().and_then(|id| i32::try_from(id).ok());
        let finish = doc! { "saslContinue": 1, "conversationId": conversation, "payload": BASE64.encode(last) };
        self.call(database, finish).map(drop)
    }
}

/// Returns the client's final message.
fn prove(password: &str, first: &str, challenge: &str) -> Option<String> {
    let mut attributes = challenge.split(',');
    let nonce = attributes.next()?.strip_prefix("r=")?;
    let salt = BASE64.decode(attributes.next()?.strip_prefix("s=")?).ok()?;
    let iterations = attributes.next()?.strip_prefix("i=")?.parse().ok()?;

    let mut salted = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, &salt, password.as_bytes(), &mut salted);
    let client_key = sign(&salted, "Client Key");
    let stored_key = digest::digest(&digest::SHA256, client_key.as_ref());

    let last = format!("c=biws,r={nonce}");
    let signature = sign(stored_key.as_ref(), &format!("{first},{challenge},{last}"));
    let proof = Vec::from_iter(client_key.as_ref().iter().zip(signature.as_ref()).map(|(left, right)| left ^ right));
    Some(format!("{last},p={}", BASE64.encode(proof)))
}

fn sign(key: &[u8], text: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
}
