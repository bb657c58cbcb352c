//! The *outcome* of a run is the data that the system holds when it is quiet.

mod table;

pub use self::table::{Gap, Part, Row, Table, TableKind};
