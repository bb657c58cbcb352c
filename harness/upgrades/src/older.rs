//! Warren at commit 4a93df2, the oldest version that can share a cluster with later ones. The sources come from the
//! archive in this crate's root, with their tests disabled.
#![allow(warnings, clippy::all, reason = "these sources are frozen")]

include!(concat!(env!("OUT_DIR"), "/broker/src/lib.rs"));
