//! Released names and signatures, so that programs written against an earlier release still compile.

use ferret_model::ClientKind;
use warren_platform::Platform;

use crate::{
    lapin_link::LapinLink,
    link::{Link, LinkSetup},
    native::NativeLink,
};

pub(crate) mod admin {
    #[deprecated = "renamed"]
    pub use crate::admin::{BindingTarget as Leads, TopologySetup as Names};
}

pub(crate) mod body {
    #[deprecated = "renamed"]
    pub use crate::body::has_expected_properties as has_its_properties;
}

pub(crate) mod drain {
    #[deprecated = "renamed"]
    pub use crate::drain::max_duration as longest;
}

pub(crate) mod root {
    #[deprecated = "renamed"]
    pub use crate::{
        ClientConfig as Role, WorkloadState as Floor, dead_letters as letters, publisher_faults as conduct,
    };
}

pub(crate) mod publisher_faults {
    #[deprecated = "renamed"]
    pub use crate::publisher_faults::PublisherFaults as Conduct;
}

impl Link {
    /// Connects to `address` and prepares the channel.
    ///
    /// # Errors
    /// Returns a description for the history if the connection is refused, times out, is reset or is closed by the
    /// broker.
    pub async fn open<P: Platform>(
        kind: ClientKind,
        platform: &P,
        address: &str,
        setup: &LinkSetup,
    ) -> Result<Self, String> {
        Self::connect(kind, platform, address, setup).await.map_err(|error| error.to_string())
    }
}

impl NativeLink {
    /// Connects and prepares the channel.
    ///
    /// # Errors
    /// Returns a description of the connection or handshake failure.
    pub async fn open<P: Platform>(platform: &P, address: &str, setup: &LinkSetup) -> Result<Self, String> {
        Self::connect(platform, address, setup).await.map_err(|error| error.to_string())
    }
}

impl LapinLink {
    /// Connects and prepares the channel.
    ///
    /// # Errors
    /// Returns the error message from lapin or the platform.
    pub async fn open<P: Platform>(platform: &P, address: &str, setup: &LinkSetup) -> Result<Self, String> {
        Self::connect(platform, address, setup).await.map_err(|error| error.to_string())
    }
}
