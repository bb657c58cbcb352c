//! Environment files (`.env`) and the interpolation of variables, as the Compose specification defines them.
//!
//! This module reads neither files nor the environment. Values may be secrets, so no error contains one.

mod env_file;
mod template;
#[cfg(test)]
mod tests;

pub use self::{
    env_file::{Entry, EnvFile, EnvFileError, EnvFileErrorKind},
    template::{Operator, Part, Reference, Template, TemplateError, interpolate},
};

/// Returns the value of a variable, or `None` if it is not set.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;
