//! Text for users: errors that point into a file, safe display of untrusted text, and variables.

mod excerpt;
pub mod invisible;
pub mod problem;
mod secret_names;
mod secrets;
pub mod tokens;
mod toml_writer;
mod variables;
pub mod visible;
mod wildcard;
mod workflow;

/// Items that only Ferret's own crates use. This module is not a stable interface.
#[doc(hidden)]
pub mod internal {
    pub use crate::workflow::{CommandFilter, WithoutCommands, write_own_commands};

    /// Patterns with `*`.
    pub mod wildcard {
        pub use crate::wildcard::{matches, matches_glob};
    }

    /// The names under which secrets appear.
    pub mod secret_names {
        pub use crate::secret_names::*;
    }

    /// The positions of secrets in values, commands and files.
    pub mod secrets {
        pub use crate::secrets::*;
    }

    /// Keys and values for generated TOML.
    pub mod toml_writer {
        pub use crate::toml_writer::*;
    }

    /// Environment files and interpolation, as the Compose specification defines them.
    pub mod variables {
        pub use crate::variables::*;
    }
}
