//! Plans the runs of a sweep, simulates them in parallel, checks them, and reports the results as they finish.

pub(crate) mod apart;
pub(crate) mod beat;
pub(crate) mod hold;
pub(crate) mod interrupt;
pub(crate) mod laboratory;
pub(crate) mod limits;
pub(crate) mod live;
pub(crate) mod noticed;
pub(crate) mod pool;
pub(crate) mod simulate;
pub(crate) mod simulation;
pub(crate) mod sometimes;
pub(crate) mod sweep;
pub(crate) mod twice;
