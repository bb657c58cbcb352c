//! Types, parsers and the table printer that Warren and Ferret share.
//!
//! They are apart from the broker so that a scenario can be parsed without compiling it.

pub mod codec;
mod exchange_kind;
mod pattern;
pub mod quantity;
mod refusal;
pub mod table;
pub mod text;
mod value;
pub mod vhost;

pub use exchange_kind::ExchangeKind;
pub use pattern::needs_rewriting;
pub use refusal::{Refusal, RefusalCode};
pub use value::{Arguments, Value};
pub use vhost::{FullName, Named, ROOT, full_name, split};

pub use crate::pattern::compile_pattern;
