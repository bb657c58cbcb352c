//! Checkers for client-visible guarantees: delivery, ordering and acknowledgements.

pub(crate) mod changes;
pub(crate) mod closing;
pub(crate) mod commits;
pub(crate) mod confirms;
pub(crate) mod count;
pub(crate) mod delivery;
pub(crate) mod drained;
pub(crate) mod expiry;
pub(crate) mod late;
pub(crate) mod length;
pub(crate) mod letters;
pub mod linearizability;
pub(crate) mod lock;
pub mod loss;
pub(crate) mod lost;
pub(crate) mod order;
pub(crate) mod ownership;
pub(crate) mod prefetch;
pub(crate) mod ranks;
pub(crate) mod refusals;
pub(crate) mod requeue;
pub(crate) mod settles;
pub(crate) mod temporary;
pub(crate) mod unheeded;
