//! Parses the command-line argument that selects the broker to test.

use std::fmt;

use ferret_live::NodeEndpoint;
use ferret_scenario::Scenario;

use crate::error::argument::ArgumentError;

/// The value of `--broker`.
#[derive(Clone, Debug)]
pub(in crate::commands) enum BrokerArg {
    Warren,
    RabbitMq,
    Existing(Vec<NodeEndpoint>),
}

impl std::str::FromStr for BrokerArg {
    type Err = ArgumentError;

    fn from_str(text: &str) -> Result<Self, ArgumentError> {
        match text {
            "warren" => Ok(Self::Warren),
            "rabbitmq" => Ok(Self::RabbitMq),
            urls if urls.contains("://") => {
                Ok(Self::Existing(urls.split(',').map(NodeEndpoint::from_url).collect::<Result<_, _>>()?))
            }
            _ => Err(ArgumentError::UnknownBroker),
        }
    }
}

/// Formats the value in command-line syntax, without passwords.
impl fmt::Display for BrokerArg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Warren => f.write_str("warren"),
            Self::RabbitMq => f.write_str("rabbitmq"),
            Self::Existing(endpoints) => {
                f.write_str(&endpoints.iter().map(NodeEndpoint::shown).collect::<Vec<_>>().join(","))
            }
        }
    }
}

impl BrokerArg {
    /// Returns the broker of a live run without `--broker`.
    pub(in crate::commands) fn default_for(scenario: &Scenario) -> Self {
        if scenario.uses_rabbitmq() { Self::RabbitMq } else { Self::Warren }
    }

    pub(in crate::commands) fn is_default_for(&self, scenario: &Scenario) -> bool {
        self.label() == Self::default_for(scenario).label()
    }

    /// Returns the label that is appended to run names when several brokers are compared.
    pub(in crate::commands) fn label(&self) -> &'static str {
        match self {
            Self::Warren => "warren",
            Self::RabbitMq => "rabbitmq",
            Self::Existing(_) => "existing",
        }
    }
}
