//! Of a long history, what it takes to tell of a failure or of one message.

use ferret_reports::RunRecord;

use crate::{
    check::{Along, CheckConfig},
    history::{ClientId, Event, EventKind, History},
    scenario::Scenario,
};

/// So many events are passed on at once.
const BATCH: usize = 1 << 16;

/// Forgets as the run did, but nothing around the witnesses and the publishes of the message.
pub(crate) struct Excerpt {
    along: Along,
    batch: Vec<Event>,
    batch_max: usize,
    message: Option<(ClientId, u64)>,
}

impl Excerpt {
    /// `history` has no events yet. `message` is a name such as `pub-1/417`.
    pub(crate) fn new(history: History, record: &RunRecord, message: Option<&str>, hold: usize) -> Self {
        let message = message.and_then(|name| {
            let (client, sequence) = name.rsplit_once('/')?;
            let (client, _) = (0..).map(ClientId).zip(&history.clients).find(|(_, known)| *known == client)?;
            Some((client, sequence.parse().ok()?))
        });
        let scenario = Scenario::parse(&record.scenario.path, &record.scenario.text);
        let config = scenario.map(|scenario| CheckConfig { liveness_bound: scenario.run.liveness }).unwrap_or_default();
        let mut along = Along::new(history, config, hold);
        record.invariants.iter().for_each(|result| along.keep_witness(&result.witness));
        Self { along, batch: Vec::new(), batch_max: hold.min(BATCH), message }
    }

    pub(crate) fn push(&mut self, event: Event) {
        if let EventKind::Publish { message, .. } = event.kind
            && self.message == Some((message.publisher, message.sequence))
        {
            self.along.keep_around(event.at);
        }
        if self.batch.len() >= self.batch_max {
            self.along.take(std::mem::take(&mut self.batch));
        }
        self.batch.push(event);
    }

    pub(crate) fn finish(self) -> History {
        self.along.finish(self.batch)
    }
}
