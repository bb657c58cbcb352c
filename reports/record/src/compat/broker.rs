//! The broker of a simulated run. The released [`RunRecord`] has no field for it,
//! so it is read from the scenario's text.

use schemars::Schema;
use serde::{Deserialize, Serialize, Serializer};

use super::RunRecord;
use crate::ScenarioInfo;

const RABBITMQ: &str = "rabbitmq";

/// The keys of `[cluster]` that select the broker.
#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "kebab-case"))]
struct BrokerKeys {
    #[serde(skip_serializing_if = "Option::is_none")]
    broker: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    broker_version: Option<String>,
}

impl BrokerKeys {
    /// Returns `None` unless the scenario selects RabbitMQ.
    fn of_rabbitmq(scenario: &ScenarioInfo) -> Option<Self> {
        #[derive(Deserialize)]
        struct File {
            cluster: BrokerKeys,
        }
        // Sweeps of Warren have many records, so avoid parsing their texts.
        if !scenario.text.contains(RABBITMQ) {
            return None;
        }
        let file: File = toml::from_str(&scenario.text).ok()?;
        Some(file.cluster).filter(|keys| keys.broker.as_deref() == Some(RABBITMQ))
    }
}

#[doc(hidden)]
impl RunRecord {
    /// Returns a name such as `RabbitMQ 4.2.5` if the run had RabbitMQ nodes in virtual time.
    pub fn simulated_rabbitmq(&self) -> Option<String> {
        if self.broker.is_some() {
            return None;
        }
        self.selected_rabbitmq()
    }

    pub(super) fn selected_rabbitmq(&self) -> Option<String> {
        Some(crate::rabbitmq_name(BrokerKeys::of_rabbitmq(&self.scenario)?.broker_version.as_deref()))
    }

    /// Describes the broker for a report, such as `RabbitMQ 4.2.5, in virtual time`. `None` for simulated Warren.
    pub fn broker_label(&self) -> Option<String> {
        self.broker.clone().or_else(|| Some(format!("{}, in virtual time", self.simulated_rabbitmq()?)))
    }
}

/// Serializes a scenario, with `broker` and `broker_version` if it selects RabbitMQ.
pub(crate) fn serialize_with_broker<S: Serializer>(scenario: &ScenarioInfo, serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct WithBroker<'a> {
        #[serde(flatten)]
        scenario: &'a ScenarioInfo,
        #[serde(flatten)]
        keys: BrokerKeys,
    }
    WithBroker { scenario, keys: BrokerKeys::of_rabbitmq(scenario).unwrap_or_default() }.serialize(serializer)
}

/// Adds the fields that [`serialize_with_broker`] writes to the schema of a scenario.
pub(crate) fn describe_broker(schema: &mut Schema) {
    let Some(properties) = schema.get_mut("properties") else { return };
    for (field, description) in [
        ("broker", "`rabbitmq` if the scenario or `--broker` selects RabbitMQ for runs in virtual time."),
        ("broker_version", "The version of that RabbitMQ."),
    ] {
        properties[field] = serde_json::json!({ "description": description, "type": "string" });
    }
}
