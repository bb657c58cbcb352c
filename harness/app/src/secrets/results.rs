//! Masks secrets in the results of a run. An application can put one wherever it supplies text: in a message's body or
//! id, in a routing key, or in the name of a queue or a connection.

use std::{collections::BTreeSet, mem};

use ferret_engine::FinishedRun;
use ferret_events::{EventKind, History};
use ferret_record::{ApplicationRecord, RunResult, traffic::Traffic};
use ferret_scenario::environment::passwords::{Origin, Secrets};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use warren_platform::Observation;

use crate::run::Observations;

/// Masks every text of `judged` that the application can influence. The scenario's text must be masked already.
pub(crate) fn mask_results(secrets: &Secrets, judged: &mut FinishedRun<Observations>) {
    let FinishedRun { record, history, packets, log, observations, .. } = judged;

    // If the password `postgres` is also the name of a process, the name must stay readable. So must that of an
    // invariant, which a variable of CI can have as its value.
    let names = BTreeSet::from_iter(record.invariants.iter().map(|result| result.name.clone()));
    let secrets = secrets
        .without_words_of(record.scenario.text.clone())
        .except(move |value, origin| origin == Origin::Phrase && names.contains(value));

    record.mask_results(&|text| secrets.mask_values(text));
    mask_fields(&secrets, &mut record.sometimes);
    mask_fields(&secrets, &mut record.thresholds);
    mask_fields(&secrets, &mut record.timeline);
    mask_fields(&secrets, &mut record.latency);
    mask_fields(&secrets, &mut record.growth);
    mask_fields(&secrets, &mut record.figures);
    mask_fields(&secrets, &mut record.cluster);
    mask_history(&secrets, history);
    super::mask_packets(&secrets, packets);
    for line in log {
        line.text = secrets.mask_values(&line.text);
    }

    mask_observations(&secrets, observations);
    observations.secrets = secrets;
}

/// Masks what the comparison with a run without faults has added. The rows are masked already, but the names of their
/// tables and columns are not.
pub(crate) fn mask_comparison(secrets: &Secrets, record: &mut RunResult, application: &mut ApplicationRecord) {
    record.mask_results(&|text| secrets.mask_values(text));
    mask_fields(secrets, &mut application.data);
    mask_fields(secrets, &mut application.notes);
}

fn mask_history(secrets: &Secrets, history: &mut History) {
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
        *text = secrets.mask_values(text);
    }
}

fn mask_observations(secrets: &Secrets, observations: &mut Observations) {
    mask_fields(secrets, &mut observations.ledger);
    // The traffic has no JSON form, so `mask_fields` would drop it.
    let mut traffic = mem::take(&mut observations.application.traffic);
    mask_fields(secrets, &mut observations.application);
    mask_traffic(secrets, &mut traffic);
    observations.application.traffic = traffic;
    mask_fields(secrets, &mut observations.stale_tag);
    // An exploration writes these names into its steps.
    observations.flow.mask(|text| secrets.mask_values(text));
    for event in &mut observations.events {
        let address = event.address.iter_mut().flat_map(|(exchange, key)| [exchange, key]);
        event.queues.iter_mut().chain(address).for_each(|name| *name = secrets.mask_values(name));
    }
}

fn mask_traffic(secrets: &Secrets, traffic: &mut Traffic) {
    let mask = |text: &mut String| *text = secrets.mask_values(text);
    for connection in &mut traffic.connections {
        connection.name.iter_mut().for_each(mask);
        connection.subscriptions.iter_mut().for_each(|subscription| mask(&mut subscription.queue));
        connection.received_from =
            connection.received_from.iter().map(|queue| secrets.mask_values(queue)).collect::<BTreeSet<_>>();
        let addresses = connection.published_to.iter();
        connection.published_to = addresses
            .map(|(exchange, key)| (secrets.mask_values(exchange), secrets.mask_values(key)))
            .collect::<BTreeSet<_>>();
    }
    for message in &mut traffic.messages {
        message.id.iter_mut().for_each(mask);
        message.deliveries.iter_mut().for_each(|delivery| mask(&mut delivery.queue));
    }
}

/// Masks the strings that `value` has in its JSON form, so that a new field is covered too.
fn mask_fields<T: Serialize + DeserializeOwned>(secrets: &Secrets, value: &mut T) {
    // A word can equal a keyword of the format. The value is then not valid with that mask, and gets the others.
    for secrets in [secrets, &secrets.without_words()] {
        let Ok(mut json) = serde_json::to_value(&*value) else { return };
        if !mask_json(secrets, &mut json) {
            return;
        }
        if let Ok(masked) = serde_json::from_slice(json.to_string().as_bytes()) {
            *value = masked;
            return;
        }
    }
}

/// Returns whether `json` had a secret.
fn mask_json(secrets: &Secrets, json: &mut Value) -> bool {
    let mut has_secret = false;
    match json {
        Value::String(text) => {
            let masked = secrets.mask_values(text);
            has_secret = masked != *text;
            *text = masked;
        }
        Value::Array(items) => items.iter_mut().for_each(|item| has_secret |= mask_json(secrets, item)),
        Value::Object(fields) => {
            for (key, mut field) in mem::take(fields) {
                has_secret |= mask_json(secrets, &mut field);

                // The ledger's counts are keyed by the names of queues, and rows by the names of columns.
                let is_of_format = !field.is_object() && key.bytes().all(|it| it.is_ascii_lowercase() || it == b'_');
                let masked = if is_of_format { key.clone() } else { secrets.mask_values(&key) };
                has_secret |= masked != key;
                fields.insert(masked, field);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    has_secret
}
