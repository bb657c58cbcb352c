//! The requests to the management API that may explain a missing message. The proxy does not see their effect.

use crate::ledger::{
    intervals::TRANSIT_TIME_MAX,
    recording::{NEVER, Time},
};

#[derive(Default)]
pub struct UnseenChanges {
    /// The messages that were published before this time may be affected.
    affect_before: Time,
}

impl UnseenChanges {
    /// `bytes` are from one read of an HTTP connection. A client waits for each response, so a request begins a read.
    pub fn note(&mut self, bytes: &[u8], now: Time) {
        let mut words = bytes.split(|byte| *byte == b' ');
        let Some((method, path)) = words.next().zip(words.next()) else { return };
        let until = match method {
            b"POST" if path.ends_with(b"/publish") => return,
            // Unlike a purge, the deletion of a queue or a binding also affects later messages.
            b"DELETE" if !path.ends_with(b"/contents") => NEVER,
            b"DELETE" | b"POST" | b"PUT" => now + TRANSIT_TIME_MAX,
            _ => return,
        };
        self.affect_before = self.affect_before.max(until);
    }

    pub(crate) fn may_affect(&self, published: Time) -> bool {
        published < self.affect_before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::recording::SECOND;

    #[test]
    fn a_read_explains_no_message_and_a_purge_only_earlier_ones() {
        for (request, earlier, later) in [
            ("GET /api/overview HTTP/1.1", false, false),
            ("POST /api/exchanges/%2F/e/publish HTTP/1.1", false, false),
            ("DELETE /api/queues/%2F/q/contents HTTP/1.1", true, false),
            ("DELETE /api/queues/%2F/q HTTP/1.1", true, true),
        ] {
            let mut changes = UnseenChanges::default();
            changes.note(request.as_bytes(), SECOND);
            assert_eq!([changes.may_affect(0), changes.may_affect(9 * SECOND)], [earlier, later], "{request}");
        }
    }
}
