//! Deprecated names of renamed public items, so that programs written against an earlier release still compile.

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
