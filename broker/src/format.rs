//! Versions of what a node stores as a state machine's snapshot.
//!
//! Format 1 had no version: a snapshot began with the length of a list. Later ones begin with a length that no list
//! has, and their version. What each version looked like stays readable; `broker/README.md` lists them.

use crate::level;

/// The first one with users, permissions and policies.
pub(crate) const RULED: u8 = 4;

/// The first one where a queue may have messages in pages.
pub(crate) const PAGED: u8 = 5;

/// What this program writes as long as there is nothing that needs more.
pub(crate) const CURRENT: u8 = PAGED;

/// The first one where passwords may be stored as Argon2.
pub(crate) const ARGON2: u8 = 6;

/// The first one where the log of a queue may have messages back that no client has seen.
pub(crate) const UNSEEN: u8 = 7;

/// The first one where the log of a queue may hold consumers back.
pub(crate) const HELD: u8 = 8;

/// The first one where a policy may be for one type of queue, or set priorities or a single active consumer.
pub(crate) const WIDER_POLICIES: u8 = 9;

/// The first one where the folder has a manifest.
pub(crate) const MANIFEST: u8 = 10;

/// The first one where the metadata may have default queue types, an operator policy with `overflow`, or quorum queues
/// with the defaults of RabbitMQ 4.
pub(crate) const DEFAULT_QUEUE_TYPE: u8 = MANIFEST;

/// The first one that only later programs know.
pub(crate) const UNKNOWN: u8 = MANIFEST + 1;

/// As the length of a list: 2³² - 1.
const MARK: [u8; 5] = [0xff, 0xff, 0xff, 0xff, 0x0f];

/// That of metadata with users or policies of this [`level`].
pub(crate) fn of_metadata(level: u32) -> u8 {
    match level {
        level::DEFAULT_QUEUE_TYPE.. => DEFAULT_QUEUE_TYPE,
        level::WIDER_POLICIES.. => WIDER_POLICIES,
        level::ARGON2.. => ARGON2,
        _ => RULED,
    }
}

/// What a snapshot of `version` begins with. Format 1 has no such beginning.
pub(crate) fn begin(version: u8) -> Vec<u8> {
    let mut bytes = MARK.to_vec();
    bytes.push(version);
    bytes
}

/// A snapshot's version, and the rest of it.
pub(crate) fn version(snapshot: &[u8]) -> (u8, &[u8]) {
    match snapshot.strip_prefix(&MARK) {
        Some([version, rest @ ..]) => (*version, rest),
        _ => (1, snapshot),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_without_a_mark_is_of_format_1() {
        let mut bytes = begin(7);
        bytes.extend([1, 2]);
        assert_eq!(version(&bytes), (7, [1, 2].as_slice()));
        assert_eq!(version(&[3, 0, 0]), (1, [3, 0, 0].as_slice()));
        assert_eq!(version(&[]), (1, [].as_slice()));
    }
}
