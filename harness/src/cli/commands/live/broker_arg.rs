//! Parses the command-line argument that selects the broker to test.

use std::fmt;

use ferret_live::NodeEndpoint;

/// The value of `--broker`.
#[derive(Clone, Debug)]
pub(in crate::cli::commands) enum BrokerArg {
    Warren,
    RabbitMq,
    Existing(Vec<NodeEndpoint>),
}

impl std::str::FromStr for BrokerArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "warren" => Ok(Self::Warren),
            "rabbitmq" => Ok(Self::RabbitMq),
            urls if urls.contains("://") => {
                urls.split(',').map(str::parse).collect::<Result<_, _>>().map(Self::Existing)
            }
            _ => Err("write `warren`, `rabbitmq`, or an AMQP URL for each node, with commas between them".to_owned()),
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
    /// Returns the label that is appended to run names when several brokers are compared.
    pub(in crate::cli::commands) fn label(&self) -> &'static str {
        match self {
            Self::Warren => "warren",
            Self::RabbitMq => "rabbitmq",
            Self::Existing(_) => "existing",
        }
    }
}
