//! The errors in the value of one option. Clap prints them after the option's name and the value.

use std::net::SocketAddr;

use ferret_live::{EndpointError, VARIABLES, load::BODY_BYTES_MIN};
use ferret_search::SeedError;

use crate::runner::hold::EVENTS_MIN;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ArgumentError {
    #[error(transparent)]
    Seeds(#[from] SeedError),
    #[error("a gate needs a finite seed range: write both ends, as in 1..20")]
    OpenSeedRange,
    #[error("write the zone's name and its nodes, as in a=rabbit1,rabbit2")]
    MalformedZone,
    #[error("write a metric and its limit, as in 'unavailable.max < 30s'")]
    UnknownMetric,
    #[error("{label}; {help}")]
    InvalidLimit { label: String, help: String },
    #[error("write slice:2/8 for the second of eight parts")]
    MalformedSlice,
    #[error("there is no part {part} of {of}: parts are numbered from 1")]
    NoSuchPart { part: u32, of: u32 },
    #[error("write a number from {EVENTS_MIN} on, or `all`")]
    EventLimit,
    #[error("{what}: {help}")]
    Budget { what: String, help: String },
    #[error("{what}; {help}")]
    VirtualTime { what: String, help: String },
    #[error("{what}: {help}")]
    Size { what: String, help: String },
    #[error("the body size must be from {BODY_BYTES_MIN} bytes to 128 MiB")]
    BodySize,
    #[error("this number would be rounded: write it as text, in the history too")]
    InexactNumber,
    #[error("write JSON, such as 0, null or '\"text\"'")]
    NotJson,
    #[error("the variable has no name")]
    UnnamedVariable,
    #[error("`{0}` is not a valid variable name: it contains a space")]
    VariableWithSpace(String),
    #[error(
        "`{value}` is not one of {}. Set other variables in the shell: {name}=… ferret live …",
        VARIABLES.join(", ")
    )]
    UnknownVariable { name: String, value: String },
    #[error("write `warren`, `rabbitmq`, or an AMQP URL for each node, with commas between them")]
    UnknownBroker,
    #[error(transparent)]
    BrokerUrl(#[from] EndpointError),
    #[error("write --compare before a second broker, and commas between the nodes of one cluster")]
    SecondBroker,
    #[error("this is a URL, not a scenario: write --broker URL,URL,URL without spaces")]
    UrlAsScenario,
    #[error("write NUMBER=HOST:PORT")]
    MalformedPeer,
    #[error("the node id must be a number")]
    PeerId,
    #[error("write an address and a port, such as 127.0.0.1:7979 or [::1]:7979")]
    MalformedAddress,
    #[error(
        "{ip} is not a loopback address: others could read the store. Use 127.0.0.1:{port}, and from another machine \
         `ssh -L {port}:127.0.0.1:{port} HOST`",
        ip = .0.ip(),
        port = .0.port()
    )]
    NotLoopback(SocketAddr),
}
