//! A released method of a type that `ferret-scenario` re-exports.

use crate::Exchange;

#[doc(hidden)]
impl Exchange {
    #[deprecated = "renamed to `has_custom_routing`"]
    pub fn routes_by_more(&self) -> bool {
        self.has_custom_routing()
    }
}
