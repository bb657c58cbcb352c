//! Deprecated names of renamed public items, so that programs written against an earlier release still compile.

use crate::routing::User;

pub(crate) mod operator {
    #[deprecated = "renamed"]
    pub use crate::operator::{
        OperatorTransport as Asker, RequestError as AskError, format_nodes as listed, send_request as ask,
    };
}

pub(crate) mod platform_real {
    #[deprecated = "renamed"]
    pub use crate::platform::real::RealAdminTransport as RealAsker;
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
