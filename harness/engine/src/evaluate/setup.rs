//! Finds a run whose broker has refused its initial topology. The clients that wait for that topology never start.

use ferret_events::{ChangeOutcome, ClientId, EventKind, History};

use crate::initial_history::SETUP_CLIENT;

/// The client retries a refused request, so only the end of its last channel counts.
pub(super) fn find_refusal(history: &History) -> Option<String> {
    let setup = ClientId(history.clients.iter().position(|name| name == SETUP_CLIENT)?.try_into().ok()?);
    let mut open = None;
    let mut is_refused = false;
    let mut refusal = None;
    for event in &history.events {
        match &event.kind {
            EventKind::ChannelOpened { client, channel, .. } if *client == setup => open = Some(*channel),
            EventKind::ChannelLost { channel, reason } if open == Some(*channel) => {
                refusal = is_refused.then_some(reason);
            }
            _ => {}
        }
        is_refused = matches!(event.kind, EventKind::ChangeAnswered { outcome: ChangeOutcome::Refused, .. });
    }
    refusal.cloned()
}

#[cfg(test)]
mod tests {
    use ferret_events::{ChangeId, ChannelId, Connection, Event, Nanos};
    use warren_platform::NodeId;

    use super::*;

    /// Returns a history in which the client has one channel for each outcome.
    fn history(outcomes: &[ChangeOutcome]) -> History {
        let mut kinds = Vec::new();
        for (number, outcome) in (0..).zip(outcomes) {
            let channel = ChannelId(number);
            kinds.extend([
                EventKind::ChannelOpened { client: ClientId(0), channel, node: NodeId(1), connection: Connection::New },
                EventKind::ChangeAnswered { id: ChangeId(0), outcome: *outcome },
                EventKind::ChannelLost { channel, reason: "406".into() },
            ]);
        }
        let events = kinds.into_iter().map(|kind| Event { at: Nanos(0), kind }).collect();
        History { clients: vec![SETUP_CLIENT.to_owned()], events, ..History::default() }
    }

    #[test]
    fn a_refusal_counts_unless_a_retry_succeeds() {
        assert!(find_refusal(&history(&[ChangeOutcome::Refused, ChangeOutcome::Refused])).is_some());
        assert!(find_refusal(&history(&[ChangeOutcome::Refused, ChangeOutcome::Done])).is_none());
    }
}
