//! Released names and signatures that Warren no longer uses, so that programs written against them still compile.

use std::rc::Rc;

use crate::{
    management::Definitions,
    platform::Platform,
    replication::{Driver, DriverHandle, DriverInputs, Host, Links, Recovered, ReplicationConfig, Storage},
    routing::User,
    storage::{Pages, Wal},
};

pub(crate) mod operator {
    #[deprecated = "renamed"]
    pub use crate::operator::{
        OperatorTransport as Asker, RequestError as AskError, format_nodes as listed, send_request as ask,
    };
}

pub(crate) mod queue {
    #[deprecated = "renamed"]
    pub use crate::queue::{MessageAttributes as Terms, MessageLocation as Spot};
}

#[doc(hidden)]
impl User {
    #[deprecated = "renamed to `verify_password`"]
    pub fn knows(&self, password: &[u8]) -> bool {
        self.verify_password(password)
    }
}

impl Definitions {
    /// Parses a definitions file in which every entry must be valid and supported.
    ///
    /// # Errors
    /// Fails if the file is not a JSON object, or with a list of all unsupported and invalid entries.
    pub fn read(text: &[u8]) -> Result<Self, String> {
        Self::parse(text).map_err(|error| error.to_string())
    }

    /// Reads a file without its unsupported and invalid entries: see [`Self::skipped`]. Entries that name no virtual
    /// host belong to `default_vhost`.
    ///
    /// # Errors
    /// Fails if the file is not a JSON object.
    pub fn read_supported(text: &[u8], default_vhost: &str) -> Result<Self, String> {
        Self::parse_supported(text, default_vhost).map_err(|error| error.to_string())
    }

    /// Checks that no entry was skipped.
    ///
    /// # Errors
    /// Returns a message that lists all skipped entries.
    pub fn require_all(&self) -> Result<(), String> {
        self.check_none_skipped().map_err(|error| error.to_string())
    }
}

impl<P: Platform, H: Host> Driver<P, H> {
    /// A driver over the recovered groups, none of them open yet. Spawns the task that owns the log.
    pub fn new(
        platform: P,
        config: ReplicationConfig,
        host: Rc<H>,
        links: Links,
        (handle, inputs): (&DriverHandle, DriverInputs),
        (wal, recovered, pages): (Wal<P::Disk>, Recovered, Pages<P::Disk>),
    ) -> Self {
        Self::start(platform, config, host, links, handle, inputs, Storage { wal, recovered, pages })
    }
}
