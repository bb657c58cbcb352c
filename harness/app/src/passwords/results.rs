//! Masks secrets in the results of a run. An application can put one wherever it supplies text: in a message's body or
//! id, in a routing key, or in the name of a queue or a connection.

use std::{fs, io, mem, path::Path};

use ferret_events::{EventKind, History};
use ferret_record::traffic::Traffic;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use warren_platform::Observation;

use super::Secrets;
use crate::run::{Judged, Observations};

impl Secrets {
    /// Masks every text of `judged` that the application can influence. The scenario's text must be masked already.
    pub fn mask_results(&self, judged: &mut Judged) {
        let record = &mut judged.output.record;
        // If the password `postgres` is also the name of a process, the name must stay readable.
        let secrets = self.without_words(|word| record.scenario.text.contains(word));
        if secrets.is_empty() {
            return;
        }
        secrets.mask_fields(&mut record.reasons);
        secrets.mask_fields(&mut record.invariants);
        secrets.mask_fields(&mut record.faults);
        secrets.mask_fields(&mut record.thresholds);
        secrets.mask_fields(&mut record.timeline);
        secrets.mask_fields(&mut record.latency);
        secrets.mask_fields(&mut record.growth);
        secrets.mask_history(&mut judged.output.history);
        secrets.mask_observations(&mut judged.observations);
    }

    /// Masks a broker's log, which has the names of queues and connections. The broker must have exited.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn mask_log(&self, log: &Path) -> io::Result<()> {
        let text = String::from_utf8_lossy(&fs::read(log)?).into_owned();
        let masked = self.mask_values(&text);
        if masked == text { Ok(()) } else { fs::write(log, masked) }
    }

    fn mask_history(&self, history: &mut History) {
        let History { clients, queues, exchanges, faults, events, .. } = history;
        let of_events = events.iter_mut().filter_map(|event| match &mut event.kind {
            EventKind::ChannelLost { reason, .. } | EventKind::DrainEnded { reason, .. } => Some(reason),
            EventKind::Observed { observation, .. } => match observation {
                Observation::GroupOpened { queue, .. } => Some(queue),
                Observation::ChannelOpened { client, .. } => Some(client),
                Observation::Fatal { reason } => Some(reason),
                _ => None,
            },
            _ => None,
        });
        for text in [clients, queues, exchanges, faults].into_iter().flatten().chain(of_events) {
            *text = self.mask_values(text);
        }
    }

    fn mask_observations(&self, observations: &mut Observations) {
        self.mask_fields(&mut observations.ledger);
        // The traffic has no JSON form, so `mask_fields` would drop it.
        let mut traffic = mem::take(&mut observations.application.traffic);
        self.mask_fields(&mut observations.application);
        self.mask_traffic(&mut traffic);
        observations.application.traffic = traffic;
        // An exploration writes these names into its steps.
        observations.flow.mask(|text| self.mask_values(text));
        for event in &mut observations.events {
            let address = event.address.iter_mut().flat_map(|(exchange, key)| [exchange, key]);
            event.queues.iter_mut().chain(address).for_each(|name| *name = self.mask_values(name));
        }
    }

    fn mask_traffic(&self, traffic: &mut Traffic) {
        let mask = |text: &mut String| *text = self.mask_values(text);
        for connection in &mut traffic.connections {
            connection.name.iter_mut().for_each(mask);
            connection.subscriptions.iter_mut().for_each(|subscription| mask(&mut subscription.queue));
            connection.received_from = connection.received_from.iter().map(|queue| self.mask_values(queue)).collect();
            let addresses = connection.published_to.iter();
            connection.published_to =
                addresses.map(|(exchange, key)| (self.mask_values(exchange), self.mask_values(key))).collect();
        }
        for message in &mut traffic.messages {
            message.id.iter_mut().for_each(mask);
            message.deliveries.iter_mut().for_each(|delivery| mask(&mut delivery.queue));
        }
    }

    /// Masks the strings that `value` has in its JSON form, so that a new field is covered too.
    fn mask_fields<T: Serialize + DeserializeOwned>(&self, value: &mut T) {
        let Ok(original) = serde_json::to_value(&*value) else { return };
        let mut json = original.clone();
        self.mask_json(&mut json);
        // This fails only if a secret equals a keyword of the format.
        if json != original
            && let Ok(masked) = serde_json::from_value(json)
        {
            *value = masked;
        }
    }

    fn mask_json(&self, json: &mut Value) {
        match json {
            Value::String(text) => *text = self.mask_values(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.mask_json(item)),
            Value::Object(fields) => {
                for (key, mut field) in mem::take(fields) {
                    self.mask_json(&mut field);
                    // The ledger's counts are keyed by the names of queues. Other keys belong to the format.
                    let is_name = field.is_object();
                    fields.insert(if is_name { self.mask_values(&key) } else { key }, field);
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}
