//! Writes a scenario from a Compose file or a Procfile, for `ferret init`.
//!
//! The module reads files and returns text. It writes no file, starts no program, and does not know the scenario model,
//! so the caller validates the result. The caller also says which images are present. The data flows one way:
//!
//! 1. `project` reads and merges the Compose files, and `dockerfile` reads what their services build.
//! 2. `convert` or `procfile` turns that into a `draft`, with a note for each thing that cannot be carried over.
//! 3. `secrets` replaces literal secrets by references, and `render` writes the TOML.

mod convert;
mod dockerfile;
mod draft;
mod error;
mod files;
mod harmless;
mod images;
mod layout;
mod procfile;
mod project;
mod render;
mod request;
mod secrets;
#[cfg(test)]
mod tests;
mod url;
mod variables;
mod words;
mod yaml;

pub use crate::compose::{
    draft::Draft,
    error::{ErrorKind, InitError},
    images::{LocalImage, UseImages},
    render::Output,
    request::{Request, read},
};
