//! Deprecated names of renamed public items, so that programs written against an earlier release still compile.

pub(crate) mod entropy {
    #[deprecated = "renamed"]
    pub use crate::entropy::{EnterGuard as Entered, SimHandle as Ticket};
}

pub(crate) mod root {
    #[deprecated = "renamed"]
    pub use crate::{PacketKind as Word, PacketOutcome as Fate, capture_logs as listen};
}

pub(crate) mod net {
    #[deprecated = "renamed"]
    pub use crate::net::{PacketKind as Word, PacketOutcome as Fate};
}
