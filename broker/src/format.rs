//! Format versions of state machine snapshots and of the data folder.
//!
//! A format 1 snapshot has no version header and starts with a list length. Later snapshots start with an impossible
//! list length, followed by their version. All older formats stay readable; `docs/warren/operate.md` lists them.

use crate::level;

/// The first format with users, permissions and policies.
pub(crate) const USERS_AND_POLICIES: u8 = 4;

/// The first format in which a queue's messages can be paged out to disk.
pub(crate) const PAGED: u8 = 5;

/// The format that this build writes unless a feature in use requires a newer format.
pub(crate) const CURRENT: u8 = PAGED;

/// The first format with Argon2 password hashes.
pub(crate) const ARGON2: u8 = 6;

/// The first format in which a queue's log can requeue a message that was never sent to the client.
pub(crate) const UNSEEN: u8 = 7;

/// The first format in which a queue's log can pause a consumer.
pub(crate) const HELD: u8 = 8;

/// The first format in which a policy can target one queue type, or set priorities or a single active consumer.
pub(crate) const WIDER_POLICIES: u8 = 9;

/// The first format in which the data folder has a manifest.
pub(crate) const MANIFEST: u8 = 10;

/// The first format in which the metadata can have default queue types, an operator policy with `overflow`, or quorum
/// queues with the defaults of RabbitMQ 4.
pub(crate) const DEFAULT_QUEUE_TYPE: u8 = MANIFEST;

/// The lowest format version that this build cannot read.
pub(crate) const UNKNOWN: u8 = MANIFEST + 1;

/// The prefix of a versioned snapshot. It is the varint 2³² - 1, which cannot be a list length in format 1.
const VERSION_MARKER: [u8; 5] = [0xff, 0xff, 0xff, 0xff, 0x0f];

/// Returns the snapshot format needed for metadata that uses features of this [`level`].
pub(crate) fn for_metadata(level: u32) -> u8 {
    match level {
        level::DEFAULT_QUEUE_TYPE.. => DEFAULT_QUEUE_TYPE,
        level::WIDER_POLICIES.. => WIDER_POLICIES,
        level::ARGON2.. => ARGON2,
        _ => USERS_AND_POLICIES,
    }
}

/// Returns the header of a snapshot in format `version`. Format 1 has no header.
pub(crate) fn header(version: u8) -> Vec<u8> {
    let mut bytes = VERSION_MARKER.to_vec();
    bytes.push(version);
    bytes
}

/// Splits a snapshot into its format version and its payload.
pub(crate) fn version(snapshot: &[u8]) -> (u8, &[u8]) {
    match snapshot.strip_prefix(&VERSION_MARKER) {
        Some([version, rest @ ..]) => (*version, rest),
        _ => (1, snapshot),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_without_a_mark_is_of_format_1() {
        let mut bytes = header(7);
        bytes.extend([1, 2]);
        assert_eq!(version(&bytes), (7, [1, 2].as_slice()));
        assert_eq!(version(&[3, 0, 0]), (1, [3, 0, 0].as_slice()));
        assert_eq!(version(&[]), (1, [].as_slice()));
    }
}
