//! Finds container images, verifies them, and unpacks them into a cache. Nothing here runs or builds an image.
//!
//! `store` chooses the source: a container `engine`, an `archive` or a `registry`. Each source yields a `manifest` and
//! the bytes of the layers. `layer` unpacks those, `flatten` joins them to a root folder, and `cache` keeps both.
//!
//! Images are untrusted. No path of a layer reaches the file system until `flatten` has resolved it in memory.

mod archive;
mod cache;
mod compression;
mod config;
mod digest;
mod engine;
mod error;
mod flatten;
mod image;
mod inventory;
mod layer;
mod limits;
mod manifest;
mod name;
mod paths;
mod probe;
mod program;
mod progress;
mod registry;
mod settings;
mod store;
#[cfg(test)]
mod tests;

pub use config::Config;
pub use error::{Error, Problem};
pub use image::{Attributes, Image, User};
pub use inventory::{Listed, Prune, Pruned};
pub(crate) use name::check_name;
pub use progress::{Progress, Step};
pub use store::{Store, Wanted};

/// Returns Ferret's folder in the user's cache, if the environment names one.
pub fn cache_root() -> Option<std::path::PathBuf> {
    settings::Settings::of_process().cache_root()
}
