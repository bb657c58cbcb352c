//! Sorts slices and builds B-trees with little generated code.
//!
//! The standard library's stable sort is compiled again for each type of item and each closure, and a copy has about
//! 7 kB of machine code. `collect` into a `BTreeMap` or a `BTreeSet` sorts its input, so it makes a copy too.
//!
//! The methods here give the same results, also in O(n log n), but they are slower by a constant factor. Use the
//! standard library's methods where a CPU profile shows the difference.

mod collect;
mod sort;

pub use self::{
    collect::{CollectTree, map_of, set_of},
    sort::SharedSort,
};
